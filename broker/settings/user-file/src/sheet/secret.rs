//! Tells passwords from hashes.

use dunlin_auth::PasswordHash;
use dunlin_catalog::edit::{MAX_PASSWORD_BYTES, check_hash};

use crate::csv::Cell;
use crate::error::{Result, bail, format_err};

/// Beginnings of the supported hashes. A text with one of them is no password, even if the rest is damaged.
const HASH_PREFIXES: [&str; 7] = ["$2a$", "$2b$", "$2y$", "$6$", "$7$", "$argon2", "$emqx$"];

/// Password or hash of a row.
#[derive(PartialEq, Eq)]
pub enum Secret {
    Password(String),
    Hash(String),
    Missing,
    /// The password or hash is invalid. The reason is recorded in the errors of the `Sheet`.
    Invalid,
}

/// Reads a cell of the column `password`.
pub fn password(cell: &Cell, is_padded: bool) -> Result<Secret> {
    let text = if cell.is_quoted {
        &cell.text
    } else {
        cell.text.trim()
    };
    if text != cell.text && !is_padded {
        Err(format_err!(
            "the password begins or ends with a space; delete it, or put the cell in quotes"
        ))
    } else if text.contains('\n') {
        Err(format_err!("the password contains a line break; delete it"))
    } else if text.len() > MAX_PASSWORD_BYTES {
        Err(format_err!(
            "the password must have at most {MAX_PASSWORD_BYTES} bytes"
        ))
    } else if check_hash(text).is_ok() {
        Err(format_err!(
            "this is a hash; move it to a column `password_hash`"
        ))
    } else if let Some(format) = unusable_format(text) {
        Err(format_err!(
            "this is an unsupported hash: {format}; enter the password, or empty the cell and add --generate"
        ))
    } else {
        Ok(Secret::Password(text.into()))
    }
}

/// Reads a cell of the column `password_hash`.
pub fn hash(text: &str) -> Result<Secret> {
    if !text.starts_with('$') && PasswordHash::foreign_format(text).is_none() {
        bail!(
            "only hashes that begin with $argon2id$, $7$, $6$, $2b$ or $emqx$ name their algorithm; {}",
            suggest_options(text)
        );
    }
    let fix = "copy the hash again, or put the password into a column `password`";
    check_hash(text).map_err(|problem| format_err!("{problem}; {fix}"))?;
    Ok(Secret::Hash(text.into()))
}

/// Returns advice for a hash that doesn't name its algorithm.
pub fn suggest_options(hash: &str) -> String {
    let advice = "for a file from EMQX, add --hash-algorithm and the other settings of its password_hash_algorithm";
    let name = match hash.len() {
        _ if !is_hexadecimal(hash) => None,
        32 => Some("md5"),
        40 => Some("sha"),
        64 => Some("sha256"),
        128 => Some("sha512"),
        _ => {
            return format!(
                "{advice}: the length suggests pbkdf2 with --mac-fun, --iterations and --dk-length"
            );
        }
    };
    match name {
        Some(name) => format!(
            "{advice}: the length suggests {name} with --salt-position, or pbkdf2 with --mac-fun and --iterations"
        ),
        None => format!("{advice}, or else put the password into a column `password`"),
    }
}

pub fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Names the format of a text that is no valid hash, but begins like a hash.
fn unusable_format(text: &str) -> Option<&'static str> {
    let is_damaged = HASH_PREFIXES.iter().any(|prefix| text.starts_with(prefix));
    PasswordHash::foreign_format(text)
        .or(is_damaged.then_some("a known format with invalid fields"))
}

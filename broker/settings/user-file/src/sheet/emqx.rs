//! Reads the password hashes of EMQX, whose algorithm only the options of the command can name.

use dunlin_auth::{EmqxScheme, HashFunction, SaltPosition};
use dunlin_catalog::edit::check_hash;

use super::secret::{Secret, hash, is_hexadecimal, password, suggest_options};
use crate::csv::Cell;
use crate::error::{Error, Result, bail, format_err};

/// Algorithm of all hashes in a file. The position of the salt is only required if there are salts.
#[derive(Clone, Copy)]
pub enum Algorithm {
    Plain(Option<SaltPosition>),
    Digest(HashFunction, Option<SaltPosition>),
    Pbkdf2 {
        function: HashFunction,
        rounds: u32,
        key_bytes: usize,
    },
    Bcrypt,
}

impl Algorithm {
    /// Returns whether the options say that a salt is part of each hash, but not of its text.
    pub fn expects_salt(self) -> bool {
        match self {
            Algorithm::Digest(_, position) => {
                position.is_some_and(|it| it != SaltPosition::Disable)
            }
            Algorithm::Pbkdf2 { .. } => true,
            // EMQX creates no salts for `plain`.
            Algorithm::Plain(_) | Algorithm::Bcrypt => false,
        }
    }

    /// Reads the hash of a row. `is_padded` says that spaces around the cell are not part of it.
    ///
    /// # Errors
    /// The cell is no hash of this algorithm.
    pub fn read(self, cell: &Cell, is_padded: bool, salt: &str) -> Result<Secret> {
        let text = cell.text.trim();
        let (scheme, digest_bytes) = match self {
            Algorithm::Plain(position) => {
                return unsalted(
                    password(cell, is_padded)?,
                    salt,
                    known_position(position, salt)?,
                );
            }
            Algorithm::Bcrypt if text.starts_with("$2") => return hash(text),
            Algorithm::Bcrypt => bail!("this is not a bcrypt hash; {}", suggest_options(text)),
            Algorithm::Digest(function, position) => (
                EmqxScheme::Digest(function, known_position(position, salt)?),
                function.output_bytes(),
            ),
            Algorithm::Pbkdf2 {
                function,
                rounds,
                key_bytes,
            } => (EmqxScheme::Pbkdf2 { function, rounds }, key_bytes),
        };
        let digits = 2 * digest_bytes;
        if !is_hexadecimal(text) {
            bail!(
                "expected {digits} hexadecimal digits; copy the hash again, or leave out --hash-algorithm if the \
                 file has passwords or hashes that begin with $"
            );
        }
        if text.len() != digits {
            let found = text.len();
            let option = match self {
                Algorithm::Pbkdf2 { .. } => "--mac-fun and --dk-length",
                _ => "--hash-algorithm",
            };
            bail!(
                "expected {digits} hexadecimal digits, but found {found}; copy the hash again, or correct {option}"
            );
        }
        let hash = scheme.format(salt.as_bytes(), text);
        check_hash(&hash)
            .map_err(|problem| format_err!("{problem}; check the row and the options"))?;
        Ok(Secret::Hash(hash))
    }
}

fn known_position(position: Option<SaltPosition>, salt: &str) -> Result<SaltPosition> {
    let without_salt = salt.is_empty().then_some(SaltPosition::Disable);
    position.or(without_salt).ok_or_else(|| Error::new(
        "the hash has a salt; add --salt-position prefix, suffix or disable, as in EMQX's password_hash_algorithm",
    ))
}

/// Removes the salt from a password of the algorithm `plain`. The import then hashes it like any other password.
fn unsalted(secret: Secret, salt: &str, position: SaltPosition) -> Result<Secret> {
    let Secret::Password(text) = &secret else {
        return Ok(secret);
    };
    let password = match position {
        SaltPosition::Prefix => text.strip_prefix(salt),
        SaltPosition::Suffix => text.strip_suffix(salt),
        SaltPosition::Disable => Some(text.as_str()),
    };
    let password = password
        .filter(|password| !password.is_empty())
        .ok_or_else(|| {
            Error::new(
                "this is not a password with its salt; correct --hash-algorithm or --salt-position",
            )
        })?;
    Ok(Secret::Password(password.into()))
}

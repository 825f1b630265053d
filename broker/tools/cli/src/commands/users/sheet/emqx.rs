//! Reads the password hashes of EMQX, whose algorithm only the options of the command can name.

use std::str::FromStr;

use dunlin_auth::{EmqxScheme, HashFunction, SaltPosition};
use dunlin_catalog::edit::check_hash;

use super::secret::{Secret, hash, is_hexadecimal, password, suggest_options};
use crate::arguments::EmqxHashOptions;
use crate::commands::users::csv::Cell;
use crate::error::{Context, Result, bail, format_err};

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
    /// Returns the algorithm that the options name, if any.
    ///
    /// # Errors
    /// An option is missing, or doesn't belong to the algorithm.
    pub fn from_options(options: &EmqxHashOptions) -> Result<Option<Algorithm>> {
        let name = options.hash_algorithm.as_deref();
        let position =
            (options.salt_position.as_deref()).and_then(|it| SaltPosition::from_str(it).ok());
        let function = options
            .mac_fun
            .as_deref()
            .and_then(|it| HashFunction::from_str(it).ok());
        if position.is_some() && matches!(name, None | Some("pbkdf2" | "bcrypt")) {
            bail!("--salt-position needs --hash-algorithm plain, md5, sha, sha256 or sha512");
        }
        let has_pbkdf2_options =
            function.is_some() || options.iterations.is_some() || options.dk_length.is_some();
        if has_pbkdf2_options && name != Some("pbkdf2") {
            bail!("--mac-fun, --iterations and --dk-length need --hash-algorithm pbkdf2");
        }
        Ok(match name {
            None => None,
            Some("plain") => Some(Algorithm::Plain(position)),
            Some("bcrypt") => Some(Algorithm::Bcrypt),
            Some("pbkdf2") => {
                let (function, rounds) = function.zip(options.iterations).context(
                    "--hash-algorithm pbkdf2 needs --mac-fun and --iterations, as in EMQX's password_hash_algorithm",
                )?;
                let key_bytes = (options.dk_length).map_or(function.output_bytes(), usize::from);
                Some(Algorithm::Pbkdf2 {
                    function,
                    rounds,
                    key_bytes,
                })
            }
            Some(name) => {
                let function = HashFunction::from_str(name)
                    .ok()
                    .context("unknown --hash-algorithm")?;
                Some(Algorithm::Digest(function, position))
            }
        })
    }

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
    position.or(without_salt).context(
        "the hash has a salt; add --salt-position prefix, suffix or disable, as in EMQX's password_hash_algorithm",
    )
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
    let password = password.filter(|password| !password.is_empty()).context(
        "this is not a password with its salt; correct --hash-algorithm or --salt-position",
    )?;
    Ok(Secret::Password(password.into()))
}

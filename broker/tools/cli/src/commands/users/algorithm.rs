//! The options that name the algorithm of the hashes in a file from EMQX.

use std::str::FromStr;

use dunlin_auth::{HashFunction, SaltPosition};
use dunlin_text::decode::decode;
use dunlin_user_file::{Algorithm, Secret, Sheet};

use crate::arguments::EmqxHashOptions;
use crate::error::{Context, Result, bail};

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

/// Returns the name and hash of each user in a file, or `None` if the file or the options are refused as a whole. This is
/// the entry point for the fuzz target.
pub fn parse_users(
    bytes: &[u8],
    options: &EmqxHashOptions,
) -> Option<Vec<(String, Option<String>)>> {
    let text = decode(bytes).ok()?;
    let sheet = Sheet::parse(&text, from_options(options).ok()?).ok()?;
    let users = sheet.rows.into_iter().map(|row| match row.secret {
        Secret::Hash(hash) => (row.name, Some(hash)),
        _ => (row.name, None),
    });
    Some(users.collect())
}

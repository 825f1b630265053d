//! Turns the rows of a file into the records that the API imports.

use dunlin_api::user_transfer::UserRecord;
use dunlin_auth::{HashError, generate_password};

use crate::csv;
use crate::sheet::{Row, Secret};

/// Returns a record for each row. With `generates`, rows without a password get a random one, and the second value is
/// a CSV table of these.
///
/// Hashing chosen passwords is slow, so the broker checks the users first. For that check, such a row gets the hash of
/// an unknown password.
///
/// # Errors
/// The operating system provides no random bytes.
pub fn to_records<'a>(
    rows: impl Iterator<Item = &'a Row>,
    generates: bool,
) -> Result<(Vec<UserRecord>, Option<String>), HashError> {
    let mut users = Vec::new();
    let mut passwords = Vec::new();
    for row in rows {
        let password_hash = match &row.secret {
            Secret::Hash(hash) => Some(hash.clone()),
            Secret::Password(_) | Secret::Invalid => Some(generate_password()?.hash),
            Secret::Missing if generates => {
                let generated = generate_password()?;
                passwords.push((&*row.name, generated.password));
                Some(generated.hash)
            }
            Secret::Missing => None,
        };
        let profile = row.profile.as_deref().cloned().unwrap_or_default();
        users.push(UserRecord {
            name: row.name.clone(),
            password_hash,
            generate: false,
            attributes: profile.attributes,
            expires_at: profile.expires_at,
            created_at: profile.created_at,
            changed_at: profile.changed_at,
            is_superuser: row.is_superuser,
        });
    }
    let table = passwords
        .iter()
        .map(|(name, password)| [*name, password.as_str()]);
    let table = (!passwords.is_empty()).then(|| csv::format(["name", "password"], table));
    Ok((users, table))
}

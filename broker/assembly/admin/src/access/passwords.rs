//! Passwords in requests, and their hashes.

use dunlin_api::ErrorCode;
use dunlin_api::access::NewPassword;
use dunlin_api::user_transfer::{ChosenPasswords, MAX_PASSWORDS_PER_REQUEST, PasswordHashes};
use dunlin_auth::{GeneratedPassword, generate_password, hash_password};
use dunlin_catalog::edit::{MAX_HASH_BYTES, MAX_PASSWORD_BYTES, check_hash};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::tenant_checks;
use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer, Reply};

/// Allows only one password to be hashed at a time, because each hash needs 19 MiB of memory.
static HASHING: Semaphore = Semaphore::const_new(1);

/// Returns the hash to store for a request, and the password if the broker has generated it.
pub async fn new_hash(caller: &Caller, request: NewPassword) -> Answer<(String, Option<String>)> {
    let problem = match (request.password, request.password_hash, request.generate) {
        (None, None, true) => return generate().map(|new| (new.hash, Some(new.password))),
        (Some(password), None, false) => return Ok((hash(password).await?, None)),
        (None, Some(Value::String(text)), false) => match check_given_hash(caller, &text) {
            Ok(()) => return Ok((text, None)),
            Err(problem) => format!("password_hash: {problem}"),
        },
        (None, Some(_), false) => {
            format!("password_hash: must be a text of at most {MAX_HASH_BYTES} bytes")
        }
        _ => "set either `password`, `password_hash` or `generate`".into(),
    };
    Err(reply::bad_request(&problem))
}

/// Handles `access/users/hash`. Each password waits for its own turn, so other callers get theirs in between.
pub async fn hash_many(_: &Call, request: ChosenPasswords) -> Answer<PasswordHashes> {
    if request.passwords.len() > MAX_PASSWORDS_PER_REQUEST {
        let what = format!(
            "passwords: must have at most {MAX_PASSWORDS_PER_REQUEST} entries: send several requests"
        );
        return Err(reply::bad_request(&what));
    }
    let mut hashes = Vec::new();
    for password in request.passwords {
        hashes.push(hash(password).await?);
    }
    Ok(PasswordHashes { hashes })
}

/// Checks a hash that the caller has sent. The error contains no part of it.
pub fn check_given_hash(caller: &Caller, hash: &str) -> Result<(), String> {
    check_hash(hash).map_err(|error| error.to_string())?;
    tenant_checks::check_hash_cost(caller, hash)
}

pub fn generate() -> Answer<GeneratedPassword> {
    generate_password().map_err(|error| hashing_failure(&error.to_string()))
}

/// Hashes a password on another thread.
async fn hash(password: Value) -> Answer<String> {
    let password = match password {
        Value::String(text) if (1..=MAX_PASSWORD_BYTES).contains(&text.len()) => text,
        _ => {
            let what = format!("password: must be a text of 1 to {MAX_PASSWORD_BYTES} bytes");
            return Err(reply::bad_request(&what));
        }
    };
    let _permit = HASHING.acquire().await;
    let hashed = spawn_blocking(move || hash_password(password.as_bytes())).await;
    let hashed = hashed.map_err(|error| hashing_failure(&error.to_string()))?;
    hashed.map_err(|error| hashing_failure(&error.to_string()))
}

pub fn hashing_failure(error: &str) -> Reply {
    let what = format!("cannot hash the password: {error}");
    reply::error(ErrorCode::Unavailable, &what)
}

//! Random passwords for devices.
//!
//! Slow hashes protect passwords that can be guessed. A random one can't, so a single round of SHA-512 is enough, and its
//! verification bypasses the [`HashingPool`](crate::HashingPool).

use base64::{Engine, engine::general_purpose::STANDARD};

use super::hash::{HashError, salted_sha512};

/// Characters of generated passwords. They need no quotes in shells, URLs and spreadsheets, and exclude the easily
/// confused 0, 1, l and o. Their number divides 256, so a random byte selects each with equal probability.
const ALPHABET: &[u8; 32] = b"23456789abcdefghijkmnpqrstuvwxyz";
/// Number of characters of a generated password. Each character contains 5 random bits.
const PASSWORD_CHARS: usize = 28;
/// Salt length that Mosquitto expects.
const SALT_BYTES: usize = 12;

/// Password with 140 random bits, and its fast hash. Has no `Debug`, so that it cannot end up in the log.
pub struct GeneratedPassword {
    pub password: String,
    /// Hash in the format `$6$` of password files.
    pub hash: String,
}

/// Generates a password.
///
/// # Errors
/// If the operating system provides no random bytes.
pub fn generate_password() -> Result<GeneratedPassword, HashError> {
    let mut random = [0; PASSWORD_CHARS + SALT_BYTES];
    getrandom::fill(&mut random).map_err(|_| HashError::NoRandomness)?;
    let (secret, salt) = random.split_at(PASSWORD_CHARS);
    let character = |byte: &u8| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()]);
    let password: String = secret.iter().map(character).collect();
    let digest = salted_sha512(password.as_bytes(), salt);
    let hash = format!("$6${}${}", STANDARD.encode(salt), STANDARD.encode(digest));
    Ok(GeneratedPassword { password, hash })
}

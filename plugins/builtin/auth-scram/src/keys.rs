//! Stored keys of a SCRAM user (RFC 5802, section 3).

use hmac::{Hmac, KeyInit, Mac};
use pbkdf2::pbkdf2_hmac_array;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};

/// Keys derived from a password. They can verify that a client knows the password, but not impersonate the client.
#[derive(Clone)]
pub struct Keys {
    /// Number of PBKDF2 iterations.
    pub iterations: u32,
    /// Salt of the password hash.
    pub salt: Vec<u8>,
    /// Hash of the client key.
    pub stored_key: [u8; 32],
    /// Key for the server signature.
    pub server_key: [u8; 32],
}

impl Keys {
    /// Derives the keys from a plaintext password.
    pub fn derive(password: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        // `Hi` of RFC 5802, section 2.2, is PBKDF2 with a single block.
        let salted = pbkdf2_hmac_array::<Sha256, 32>(password, &salt, iterations);
        let client_key = hmac(&salted, &[b"Client Key"]);
        Keys {
            iterations,
            salt,
            stored_key: Sha256::digest(client_key).into(),
            server_key: hmac(&salted, &[b"Server Key"]),
        }
    }

    /// Verifies the client's proof that it knows the password.
    pub fn verify_proof(&self, signed: &[u8], proof: &[u8; 32]) -> Choice {
        let signature = hmac(&self.stored_key, &[signed]);
        let mut client_key = *proof;
        for (byte, mask) in client_key.iter_mut().zip(signature) {
            *byte ^= mask;
        }
        Sha256::digest(client_key)
            .as_slice()
            .ct_eq(&self.stored_key)
    }

    /// Returns the server signature.
    pub fn sign(&self, signed: &[u8]) -> [u8; 32] {
        hmac(&self.server_key, &[signed])
    }
}

/// Returns the HMAC-SHA-256 of the concatenated pieces.
pub fn hmac(key: &[u8], pieces: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for piece in pieces {
        mac.update(piece);
    }
    mac.finalize().into_bytes().into()
}

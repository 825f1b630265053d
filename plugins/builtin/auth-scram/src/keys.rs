//! Stored keys of a SCRAM user (RFC 5802, section 3).

use hmac::{Hmac, KeyInit, Mac};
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
        let salted = hi(password, &salt, iterations);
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
    let mut mac = new_hmac(key);
    for piece in pieces {
        mac.update(piece);
    }
    mac.finalize().into_bytes().into()
}

fn new_hmac(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

/// Implements `Hi` (RFC 5802, section 2.2), which is PBKDF2 with a single block.
fn hi(password: &[u8], salt: &[u8], iterations: u32) -> [u8; 32] {
    // Initializing the HMAC only once halves the work.
    let keyed = new_hmac(password);
    let mut block: [u8; 32] = hmac(password, &[salt, &1_u32.to_be_bytes()]);
    let mut sum = block;
    for _ in 1..iterations {
        let mut mac = keyed.clone();
        mac.update(&block);
        block = mac.finalize().into_bytes().into();
        for (byte, more) in sum.iter_mut().zip(block) {
            *byte ^= more;
        }
    }
    sum
}

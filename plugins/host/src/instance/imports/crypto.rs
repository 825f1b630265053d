//! Import `crypto`: password hashes, tokens and HMAC.

use std::time::Instant;

use dunlin_auth::PasswordHash;
use dunlin_plugin_services::{Pbkdf2Hash, TokenError};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::{
    bindings::dunlin::plugin::crypto::{Host, TokenError as WitTokenError},
    instance::{hashing::HashingPermit, imports::clock::unix_time, state::InstanceState},
};

impl Host for InstanceState {
    fn verify_password(
        &mut self,
        hash: String,
        password: Vec<u8>,
    ) -> wasmtime::Result<Result<bool, String>> {
        self.call.check_serving()?;
        let verified = self.matches_hash(&hash, &password);
        self.call.check_deadline()?;
        Ok(verified)
    }

    fn verify_token(
        &mut self,
        key_set: String,
        token: String,
    ) -> wasmtime::Result<Result<String, WitTokenError>> {
        self.call.check_serving()?;
        let now_seconds = unix_time().as_secs();
        let verified = self.context.key_sets.verify(&key_set, &token, now_seconds);
        self.call.check_deadline()?;
        self.token_refusal = verified.as_ref().err().cloned();
        Ok(verified.map_err(|error| match error {
            TokenError::Invalid | TokenError::TooLarge(_) => WitTokenError::Invalid,
            TokenError::Expired => WitTokenError::Expired,
            TokenError::Claims | TokenError::Audience => WitTokenError::Claims,
            TokenError::Unavailable(what) => WitTokenError::Unavailable(what),
        }))
    }

    fn hmac_sha256(&mut self, key: Vec<u8>, data: Vec<u8>) -> wasmtime::Result<Vec<u8>> {
        self.call.check_serving()?;
        let mut mac = Hmac::<Sha256>::new_from_slice(&key)?;
        mac.update(&data);
        Ok(mac.finalize().into_bytes().to_vec())
    }
}

impl InstanceState {
    fn matches_hash(&self, hash: &str, password: &[u8]) -> Result<bool, String> {
        if hash.starts_with(Pbkdf2Hash::PREFIX) {
            let hash = Pbkdf2Hash::parse(hash).map_err(|error| error.to_string())?;
            let _permit = self.slow_hash_permit()?;
            return Ok(hash.verify(password));
        }
        let hash = PasswordHash::parse(hash).map_err(|error| error.to_string())?;
        let _permit = hash
            .is_slow()
            .then(|| self.slow_hash_permit())
            .transpose()?;
        hash.verify(password).map_err(|error| error.to_string())
    }

    fn slow_hash_permit(&self) -> Result<HashingPermit<'_>, &'static str> {
        if self.call.runs_on_calling_thread() {
            return Err(
                "this hash is too slow for plugins that run inline; verify it in an auth plugin",
            );
        }
        // Stops waiting early enough to leave a quarter of the remaining time for computing the
        // hash. Otherwise calls would exceed their deadline when many clients connect at once, and
        // open the circuit breaker.
        let deadline = self.call.deadline();
        let reserve = deadline.saturating_duration_since(Instant::now()) / 4;
        let permit = self.context.hashing.acquire(deadline - reserve);
        permit.ok_or("too many concurrent password verifications")
    }
}

//! Import `crypto`: password hashes, tokens and HMAC.

use dunlin_auth::PasswordHash;
use dunlin_plugin_services::{KeySets, TokenError};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use wasmtime::component::HasData;

use crate::{
    bindings::dunlin::plugin::crypto::{Host, TokenError as WitTokenError},
    instance::{call::PluginCall, hashing::HashingSemaphore, imports::clock::unix_time},
};

pub(super) struct CryptoImport<'a> {
    pub(super) call: &'a PluginCall,
    pub(super) hashing: &'a HashingSemaphore,
    pub(super) key_sets: &'a KeySets,
}

impl HasData for CryptoImport<'static> {
    type Data<'a> = CryptoImport<'a>;
}

impl Host for CryptoImport<'_> {
    fn verify_password(
        &mut self,
        hash: String,
        password: Vec<u8>,
    ) -> wasmtime::Result<Result<bool, String>> {
        self.call.check_serving()?;
        let hash = match PasswordHash::parse(&hash) {
            Ok(hash) => hash,
            Err(error) => return Ok(Err(error.to_string())),
        };
        if hash.is_slow() && self.call.is_inline() {
            return Ok(Err(
                "this hash is too slow for plugins that run inline; verify it in an auth plugin"
                    .into(),
            ));
        }
        let _permit = if hash.is_slow() {
            match self.hashing.acquire(self.call.deadline()) {
                Some(permit) => Some(permit),
                None => return Ok(Err("too many concurrent password verifications".into())),
            }
        } else {
            None
        };
        let verified = hash.verify(&password).map_err(|error| error.to_string());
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
        let verified = self.key_sets.verify(&key_set, &token, now_seconds);
        self.call.check_deadline()?;
        Ok(verified.map_err(|error| match error {
            TokenError::Invalid => WitTokenError::Invalid,
            TokenError::Expired => WitTokenError::Expired,
            TokenError::Claims => WitTokenError::Claims,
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

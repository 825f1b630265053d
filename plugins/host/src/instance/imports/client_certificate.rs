//! Import `client-certificate`: alternative names and fingerprint of a client's certificate.

use crate::{
    bindings::dunlin::plugin::client_certificate::{Host, NameType},
    instance::state::InstanceState,
};

impl Host for InstanceState {
    fn alternative_names(&mut self, name_type: NameType) -> wasmtime::Result<Vec<String>> {
        self.call.check_serving()?;
        let names = self.certificate.as_deref().map(|details| match name_type {
            NameType::Dns => &details.dns,
            NameType::Email => &details.email,
            NameType::Uri => &details.uri,
            NameType::Ip => &details.ip,
        });
        Ok(names.cloned().unwrap_or_default())
    }

    fn fingerprint(&mut self) -> wasmtime::Result<Option<String>> {
        self.call.check_serving()?;
        let details = self.certificate.as_deref();
        Ok(details.and_then(|details| details.fingerprint.clone()))
    }
}

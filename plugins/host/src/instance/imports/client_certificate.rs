//! Import `client-certificate`: alternative names and fingerprint of a client's certificate.

use dunlin_auth::CertificateDetails;
use wasmtime::component::HasData;

use crate::{
    bindings::dunlin::plugin::client_certificate::{Host, NameType},
    instance::call::PluginCall,
};

pub(super) struct CertificateImport<'a> {
    pub(super) call: &'a PluginCall,
    pub(super) details: Option<&'a CertificateDetails>,
}

impl HasData for CertificateImport<'static> {
    type Data<'a> = CertificateImport<'a>;
}

impl Host for CertificateImport<'_> {
    fn alternative_names(&mut self, name_type: NameType) -> wasmtime::Result<Vec<String>> {
        self.call.check_serving()?;
        let names = self.details.map(|details| match name_type {
            NameType::Dns => &details.dns,
            NameType::Email => &details.email,
            NameType::Uri => &details.uri,
            NameType::Ip => &details.ip,
        });
        Ok(names.cloned().unwrap_or_default())
    }

    fn fingerprint(&mut self) -> wasmtime::Result<Option<String>> {
        self.call.check_serving()?;
        Ok(self.details.and_then(|details| details.fingerprint.clone()))
    }
}

//! TLS settings of connectors and authentication plugins.

use std::path::PathBuf;

use crate::schema::checker::Checker;
use crate::schema::declare::section;

section! {
    /// Certificates for the TLS connections of a connector or an authentication plugin.
    pub struct PluginTls {
        /// A list with one PEM file of the certificate authorities that are trusted to sign the
        /// servers' certificates. Defaults to the authorities of the operating system.
        pub authorities: Vec<PathBuf> = Vec::new(),
        /// Client certificate with its intermediate certificates, in a PEM file.
        pub certificate: Option<PathBuf> = None,
        /// Private key of the client certificate, in a separate PEM file.
        pub key: Option<PathBuf> = None,
        /// Name for which the servers' certificates must be valid, instead of their hosts. It can
        /// be the common name of a certificate without subject alternative names.
        pub server_name: Option<String> = None,
        /// PEM file with the only certificates that the servers may have, such as self-signed
        /// ones. Their issuers, names and dates are not checked.
        pub pinned_certificates: Option<PathBuf> = None,
    }
}

impl PluginTls {
    /// Returns all configured files.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let authorities = self.authorities.iter();
        let identity = self.certificate.iter().chain(&self.key);
        authorities.chain(identity).chain(&self.pinned_certificates)
    }

    /// Checks the table at `path`.
    pub(crate) fn check(&self, path: &str, checker: &mut Checker<'_>) {
        if self.authorities.len() > 1 {
            let text = "has more than one file; put all certificates into one PEM file";
            checker.report_error(&format!("{path}.authorities"), text);
        }
        if !self.authorities.is_empty() && self.pinned_certificates.is_some() {
            checker.report_error(path, "set either authorities or pinned_certificates");
        }
        if self.server_name.as_deref() == Some("") {
            checker.report_error(&format!("{path}.server_name"), "must not be empty");
        }
        let files = [
            ("pinned_certificates", self.pinned_certificates.as_ref()),
            ("authorities[0]", self.authorities.first()),
            ("certificate", self.certificate.as_ref()),
            ("key", self.key.as_ref()),
        ];
        for (name, file) in files {
            checker.check_file(&format!("{path}.{name}"), file.map(AsRef::as_ref));
        }
        if self.certificate.is_some() != self.key.is_some() {
            checker.report_error(path, "needs both certificate and key, or neither");
        }
    }
}

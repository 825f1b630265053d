//! Generates test certificates in a temporary directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_net::TlsSettings;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CustomExtension, DnType, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    SanType, SerialNumber, date_time_ymd,
};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;

/// A test CA, with a directory for the certificate and key files that it issues.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

/// Certificate and private key of a client.
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

fn parameters(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

impl Identity {
    /// Returns the client certificate in DER encoding.
    pub fn certificate(&self) -> &[u8] {
        &self.chain[0]
    }

    /// Makes the client also send the certificate of an authority.
    pub fn with_intermediate(mut self, authority: &Authority) -> Self {
        self.chain.push(authority.issuer.der().clone());
        self
    }

    /// Reads a client certificate and its private key from one PEM file.
    pub fn read(pem: &Path) -> Self {
        let chain = CertificateDer::pem_file_iter(pem).unwrap();
        Self {
            chain: chain.collect::<Result<_, _>>().unwrap(),
            key: PrivateKeyDer::from_pem_file(pem).unwrap(),
        }
    }
}

/// Serial number of each intermediate CA.
pub const INTERMEDIATE_SERIAL: u64 = 1_000;

impl Authority {
    pub fn new(name: &str) -> Self {
        Self::with_parameters(parameters(name))
    }

    /// Creates an authority that may only issue URIs with the host `example.org`.
    pub fn with_uri_constraint() -> Self {
        let constraints = b"\x30\x11\xA0\x0F\x30\x0D\x86\x0Bexample.org";
        let extension = CustomExtension::from_oid_content(&[2, 5, 29, 30], constraints.to_vec());
        let mut params = parameters("Constrained");
        params.custom_extensions.push(extension);
        Self::with_parameters(params)
    }

    fn with_parameters(params: CertificateParams) -> Self {
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let authority = Self {
            issuer,
            directory: tempfile::tempdir().unwrap(),
        };
        authority.write("ca.pem", &authority.issuer.pem());
        authority
    }

    /// Returns the certificate of the authority in PEM format.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Issues a server certificate for `localhost`. Writes it to `server.pem` and its key to `server.key`, and replaces
    /// existing files.
    pub fn issue_server(&self) -> TlsSettings {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        TlsSettings::new(
            self.write("server.pem", &certificate.pem()),
            self.write("server.key", &key.serialize_pem()),
        )
    }

    /// Issues an intermediate CA. Also returns the file of its certificate.
    pub fn issue_authority(&self, name: &str) -> (Self, PathBuf) {
        let (mut params, key) = (parameters(name), KeyPair::generate().unwrap());
        params.serial_number = Some(SerialNumber::from(INTERMEDIATE_SERIAL));
        let issuer = CertifiedIssuer::signed_by(params, key, &self.issuer).unwrap();
        let file = self.write("intermediate.pem", &issuer.pem());
        let directory = tempfile::tempdir().unwrap();
        (Self { issuer, directory }, file)
    }

    pub fn issue_client(&self, name: &str, serial: u64) -> Identity {
        self.issue_client_until(name, serial, 4000)
    }

    /// Issues a client certificate with subject alternative names.
    pub fn issue_client_with_names(&self, names: Vec<SanType>) -> Identity {
        self.issue("named", 1, |params| params.subject_alt_names = names)
    }

    /// Issues a client certificate that expires at the start of the given year.
    pub fn issue_client_until(&self, name: &str, serial: u64, year: i32) -> Identity {
        self.issue(name, serial, |params| {
            params.not_after = date_time_ymd(year, 1, 1)
        })
    }

    /// Issues a client certificate that expires less than a second after `end`.
    pub fn issue_short_lived_client(&self, name: &str, end: SystemTime) -> Identity {
        self.issue(name, 1, |params| params.not_after = end.into())
    }

    fn issue(
        &self,
        name: &str,
        serial: u64,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Identity {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        change(&mut params);
        params.serial_number = Some(SerialNumber::from(serial));
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, "Example, Inc.");
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let chain = vec![certificate.der().clone()];
        Identity {
            chain,
            key: PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        }
    }

    /// Writes a revocation list to `crl.pem`. It contains `serials` and expires at the start of the year `until`.
    pub fn revoke(&self, serials: &[u64], until: i32) -> PathBuf {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(1990, 1, 1),
            next_update: date_time_ymd(until, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        self.write(
            "crl.pem",
            &list.signed_by(&self.issuer).unwrap().pem().unwrap(),
        )
    }

    /// Writes several revocation lists to one file. Each has its issuer, and the arguments for [`revoke`](Self::revoke).
    pub fn write_lists(&self, lists: &[(&Authority, &[u64], i32)]) -> PathBuf {
        let mut text = String::new();
        for (issuer, serials, until) in lists {
            text += &std::fs::read_to_string(issuer.revoke(serials, *until)).unwrap();
        }
        self.write("lists.pem", &text)
    }

    /// Creates a TLS connector for a client that trusts this CA.
    pub fn connector(
        &self,
        version: &'static SupportedProtocolVersion,
        identity: Option<&Identity>,
    ) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(dunlin_net::crypto_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some(Identity { chain, key }) => {
                let key = ring::sign::any_supported_type(key).unwrap();
                // The certificate is not validated here, so that tests can use invalid client certificates.
                let certificate = CertifiedKey::new(chain.clone(), key);
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certificate)))
            }
        };
        TlsConnector::from(Arc::new(config))
    }
}

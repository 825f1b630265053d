//! Keys and certificates.

use std::path::Path;
use std::sync::Arc;

pub use rcgen::ExtendedKeyUsagePurpose as Purpose;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, date_time_ymd,
};
use rustls::client::WantsClientCert;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};

/// A certificate and its private key, in PEM format.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// A certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Identity {
    /// Creates a self-signed certificate for a host name or IP address.
    pub fn self_signed(host: &str) -> Identity {
        let key = new_key();
        let certificate = for_hosts(&[host]).self_signed(&key);
        Identity {
            certificate: certificate.expect("a certificate").pem(),
            key: key.serialize_pem(),
        }
    }

    /// Writes the certificate and the key to files with these names.
    pub fn write(&self, directory: impl AsRef<Path>, certificate: &str, key: &str) {
        for (name, text) in [(certificate, &self.certificate), (key, &self.key)] {
            std::fs::write(directory.as_ref().join(name), text).expect("a file");
        }
    }

    /// Returns the certificate in DER encoding.
    pub fn certificate_der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).expect("a certificate")
    }

    /// Returns the private key in DER encoding.
    pub fn key_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::from_pem_slice(self.key.as_bytes()).expect("a key")
    }

    /// Returns the configuration of a server with this certificate. With `clients`, the server requires a client
    /// certificate from that authority.
    pub fn server(&self, clients: Option<&Authority>) -> Arc<ServerConfig> {
        let provider = provider();
        let verifier = clients.map_or_else(WebPkiClientVerifier::no_client_auth, |authority| {
            let roots = authority.roots().into();
            let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
            builder.build().expect("a root")
        });
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![self.certificate_der()], self.key_der());
        Arc::new(config.expect("a matching key"))
    }
}

impl Authority {
    /// Creates an authority with this common name and a new key.
    pub fn new(name: &str) -> Authority {
        let mut params = named(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // Strict clients, such as aioquic, require this extension and the identifier in `sign`.
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Authority(CertifiedIssuer::self_signed(params, new_key()).expect("an authority"))
    }

    /// Returns the certificate of the authority in PEM format.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Returns a trust store with only this authority.
    pub fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("a certificate");
        roots
    }

    /// Issues a certificate for these host names or IP addresses.
    pub fn issue(&self, hosts: &[&str]) -> Identity {
        self.sign(&for_hosts(hosts))
    }

    /// Issues a certificate with a common name and no host names.
    pub fn issue_named(&self, name: &str) -> Identity {
        self.sign(&named(name, &[]))
    }

    /// Issues a certificate that is only valid for one purpose. `name` is its common name and its host name.
    pub fn issue_for(&self, name: &str, purpose: Purpose) -> Identity {
        let mut params = named(name, &[name]);
        params.extended_key_usages = vec![purpose];
        self.sign(&params)
    }

    /// Issues a certificate with a serial number, and with URIs as its alternative names.
    pub fn issue_uris(&self, serial: u64, uris: &[&str]) -> Identity {
        let mut params = named("device", &[]);
        let name = |uri: &&str| SanType::URI((*uri).try_into().expect("ASCII"));
        params.subject_alt_names = uris.iter().map(name).collect();
        params.serial_number = Some(serial.into());
        self.sign(&params)
    }

    /// Returns a revocation list with these serial numbers in PEM format.
    pub fn revocation_list(&self, serials: &[u64]) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = params.signed_by(&self.0).expect("a list");
        list.pem().expect("PEM")
    }

    fn sign(&self, params: &CertificateParams) -> Identity {
        let key = new_key();
        let mut params = params.clone();
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.0);
        Identity {
            certificate: certificate.expect("a certificate").pem(),
            key: key.serialize_pem(),
        }
    }
}

/// Returns the configuration of a client that trusts these roots, without its own certificate yet.
pub fn client_trusting(roots: RootCertStore) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
}

#[expect(deprecated, reason = "the broker uses this provider too")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns the parameters of a certificate with a common name and these host names.
fn named(name: &str, hosts: &[&str]) -> CertificateParams {
    let mut params = for_hosts(hosts);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn for_hosts(hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|host| (*host).to_owned()).collect();
    CertificateParams::new(hosts).expect("valid names")
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}

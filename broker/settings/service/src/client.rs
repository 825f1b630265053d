//! Description of a client that one node has authenticated and relays to another.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{Certificate, CertificateDetails, Grant, GrantedRules, Login, Permission};
use dunlin_connection::PreAuthenticated;
use dunlin_net::CertificateSerial;
use dunlin_wire::{DecodeError, Reader, Wire, put_bytes, wire_struct};

/// Form in which a [`PreAuthenticated`] client is sent to the node that has its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayedClient {
    pub(crate) listener: String,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) username: Option<String>,
    pub(crate) expires_in: Option<Duration>,
    pub(crate) attributes: Vec<(String, String)>,
    /// Number of the permission, and topic filter, of each granted rule.
    pub(crate) rules: Option<Vec<(u8, String)>>,
    pub(crate) data: Option<Vec<u8>>,
    /// Result of [`Login::encode`].
    pub(crate) login: u32,
    /// Common name and subject of the client's certificate.
    pub(crate) certificate: Option<(Option<String>, String)>,
    pub(crate) details: Option<Details>,
    pub(crate) serial: Option<Serial>,
    pub(crate) relay_id: Option<u64>,
    pub(crate) tenant: Option<String>,
}

/// Form in which [`CertificateDetails`] are sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Details {
    pub dns: Vec<String>,
    pub email: Vec<String>,
    pub uri: Vec<String>,
    pub ip: Vec<String>,
    pub fingerprint: Option<String>,
}

wire_struct! {
    RelayedClient {
        listener address username expires_in attributes rules data login certificate details serial relay_id tenant
    }
    Details { dns email uri ip fingerprint }
}

/// Serial number of a client's certificate, encoded as the list from [`CertificateSerial::to_parts`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serial(pub Arc<CertificateSerial>);

impl Serial {
    pub(crate) fn from_parts(parts: &[[Vec<u8>; 3]]) -> Option<Self> {
        CertificateSerial::from_parts(parts).map(|serial| Serial(Arc::new(serial)))
    }
}

impl Wire for Serial {
    fn put(&self, out: &mut Vec<u8>) {
        let chain = self.0.to_parts();
        (chain.len() as u64).put(out);
        for part in chain.as_flattened() {
            put_bytes(part, out);
        }
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let length: u64 = input.read()?;
        let link = |_| Ok([input.read()?, input.read()?, input.read()?]);
        let chain = (0..length).map(link).collect::<Result<Vec<_>, _>>()?;
        Serial::from_parts(&chain).ok_or(DecodeError("empty certificate chain"))
    }
}

impl RelayedClient {
    pub fn new(client: &PreAuthenticated) -> Self {
        let grant = &client.grant;
        let rule = |(permission, filter): (_, &str)| (permission_number(permission), filter.into());
        let rules = grant.rules.as_ref();
        let certificate = client.certificate.as_ref();
        let details = certificate.and_then(|certificate| certificate.details.as_deref());
        RelayedClient {
            listener: client.listener.to_string(),
            address: client.address,
            username: grant.username.clone(),
            expires_in: grant.expires_in,
            attributes: grant.attributes.clone(),
            rules: rules.map(|rules| rules.iter().map(rule).collect()),
            data: grant.data.as_ref().map(|data| data.to_vec()),
            login: grant.login.encode(),
            certificate: certificate
                .map(|certificate| (certificate.common_name.clone(), certificate.subject.clone())),
            details: details.cloned().map(|details| Details {
                dns: details.dns,
                email: details.email,
                uri: details.uri,
                ip: details.ip,
                fingerprint: details.fingerprint,
            }),
            serial: client.certificate_serial.clone().map(Serial),
            relay_id: client.relay_id,
            tenant: client.tenant.clone(),
        }
    }

    /// Reverses [`new`](Self::new). The name of the listener is a separate field of the request.
    ///
    /// # Errors
    /// An access rule is invalid.
    pub fn into_client(self, listener_name: Option<String>) -> io::Result<PreAuthenticated> {
        let grant = Grant {
            username: self.username,
            expires_in: self.expires_in,
            attributes: self.attributes,
            rules: self.rules.as_deref().map(parse_rules).transpose()?,
            data: self.data.map(Into::into),
            login: Login::decode(self.login),
            password_version: None,
        };
        let details = self.details.map(|details| CertificateDetails {
            dns: details.dns,
            email: details.email,
            uri: details.uri,
            ip: details.ip,
            fingerprint: details.fingerprint,
        });
        Ok(PreAuthenticated {
            grant,
            address: self.address,
            listener: self.listener.into(),
            listener_name: listener_name.map(Into::into),
            certificate: self.certificate.map(|(common_name, subject)| Certificate {
                common_name,
                subject,
                details: details.map(Arc::new),
            }),
            certificate_serial: self.serial.map(|serial| serial.0),
            relay_id: self.relay_id,
            tenant: self.tenant,
        })
    }
}

fn permission_number(permission: Permission) -> u8 {
    match permission {
        Permission::Deny => 0,
        Permission::Read => 1,
        Permission::Write => 2,
        Permission::ReadWrite => 3,
    }
}

fn parse_rules(rules: &[(u8, String)]) -> io::Result<GrantedRules> {
    let invalid = |text: String| io::Error::new(ErrorKind::InvalidData, text);
    let mut parsed = Vec::with_capacity(rules.len());
    for (number, filter) in rules {
        let permission = match number {
            0 => Permission::Deny,
            1 => Permission::Read,
            2 => Permission::Write,
            3 => Permission::ReadWrite,
            _ => return Err(invalid(format!("unknown permission {number}"))),
        };
        parsed.push((permission, filter.as_str()));
    }
    GrantedRules::new(parsed).map_err(|error| invalid(error.to_string()))
}

//! Requests a certificate from a member of the cluster.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, ReadToEndError};
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use crate::endpoints::addresses::{ConnectError, connect_first, local_address_for};
use crate::endpoints::close_reason::explain_end;
use crate::endpoints::connection::REGISTRATION_CONNECTION;
use crate::endpoints::members::Members;
use crate::endpoints::{connect, tls};
use crate::identity::Identity;
use crate::identity::authority::{PublicKey, new_key};
use crate::identity::certificate::cluster_of;
use crate::identity::clock::system_time;
use crate::identity::token::{JoinToken, sha256};
use crate::identity::verify::{CertificateRefusal, CertifiedNode, verify_certificate};
use crate::registration::messages::{MAX_RESPONSE_BYTES, decode_response, encode_request};

/// Time limit for a certificate request and its response. The member that handles the request may have to contact other
/// nodes first.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Reason why a member issued no certificate to this node. [`Display`](fmt::Display) names the member, the cause and,
/// where possible, what to do. `member` is the address (`host:port`) that the request was sent to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationError {
    /// This node cannot create a request, for example because it cannot generate a key.
    #[error("{0}")]
    Local(String),
    /// No node responds at the address, or it refuses connections. Check the address, the network and that node.
    #[error("{0}")]
    Unreachable(String),
    /// The certificate of the node at the address was refused. The address belongs to another cluster, or the
    /// cluster's certificate authority was replaced.
    #[error("{0}")]
    Untrusted(String),
    /// The connection ended before the response arrived. Check the member or the network.
    #[error("{member}: no response to the certificate request: {reason}")]
    Disconnected {
        /// Address of the member.
        member: String,
        /// Why the connection ended, for display.
        reason: String,
    },
    /// The member did not respond in time.
    #[error("{member}: peer did not respond to the certificate request in time")]
    TimedOut {
        /// Address of the member.
        member: String,
    },
    /// The member sent a response that this version of Dunlin cannot use.
    #[error(
        "{member}: invalid response to the certificate request ({reason}): check that both nodes run compatible versions"
    )]
    InvalidResponse {
        /// Address of the member.
        member: String,
        /// What is wrong with the response, for display.
        reason: String,
    },
    /// The cluster refused the request, for example because the join token has expired.
    // Nodes that create a cluster together parse this text, so nothing may follow the reason.
    #[error("{member}: {reason}")]
    Refused {
        /// Address of the member.
        member: String,
        /// Text from the member's [`CertificateIssuer`](crate::CertificateIssuer), which says what to do.
        reason: String,
    },
}

impl RegistrationError {
    fn local(error: impl fmt::Display) -> Self {
        Self::Local(format!("cannot request a certificate: {error}"))
    }
}

/// Joins the cluster of `token` through the member at `seed` (`host:port`). Returns the identity of this node and the
/// `answer` of the member's [`CertificateIssuer`](crate::CertificateIssuer). Requires a tokio runtime with time and I/O
/// enabled.
pub async fn join(
    seed: &str,
    token: &JoinToken,
    details: Bytes,
) -> Result<(Identity, Bytes), RegistrationError> {
    let (authority, cluster) = (token.authority_fingerprint, token.cluster);
    let check = move |certificate: &CertificateDer<'_>, others: &[CertificateDer<'_>], now| {
        let pinned = others.iter().position(|other| sha256(other) == authority);
        let pinned = pinned.map_or(&[][..], |pinned| &others[pinned..=pinned]);
        // The join token contains the fingerprint of the CA certificate, so the cluster ID in the certificate doesn't
        // have to be checked.
        let named = cluster_of(certificate).unwrap_or(cluster);
        let verified = verify_certificate(pinned, others, named, certificate, now);
        require_unexpired(verified.map_err(|refusal| match refusal {
            CertificateRefusal::OtherAuthority if named == cluster => {
                CertificateRefusal::OutdatedToken
            }
            CertificateRefusal::OtherAuthority => CertificateRefusal::OtherCluster,
            refusal => refusal,
        }))
    };
    let tls = tls::client_config(tls::REGISTRATION_ALPN, None, check);
    let tls = tls.map_err(RegistrationError::local)?;
    request_certificate(seed, tls, token.secret(), &details).await
}

/// Requests a new certificate for this node from the member at `seed` (`host:port`). The current certificate may have
/// expired. Requires a tokio runtime with time and I/O enabled.
pub async fn renew(
    seed: &str,
    identity: &Identity,
    details: Bytes,
) -> Result<(Identity, Bytes), RegistrationError> {
    let members = Members::new(identity.clone()).map_err(RegistrationError::local)?;
    let identity = identity.clone();
    let check = move |certificate: &CertificateDer<'_>, others: &[CertificateDer<'_>], now| {
        require_unexpired(identity.verify_peer(certificate, others, system_time(now)))
    };
    let tls = tls::client_config(tls::REGISTRATION_ALPN, Some(Arc::new(members)), check);
    let tls = tls.map_err(RegistrationError::local)?;
    request_certificate(seed, tls, &[], &details).await
}

fn require_unexpired(
    verified: Result<CertifiedNode, CertificateRefusal>,
) -> Result<(), CertificateRefusal> {
    if verified?.is_expired {
        Err(CertificateRefusal::ExpiredIssuer)
    } else {
        Ok(())
    }
}

async fn request_certificate(
    seed: &str,
    tls: tls::ClientTls,
    secret: &[u8],
    details: &[u8],
) -> Result<(Identity, Bytes), RegistrationError> {
    let key = new_key().map_err(RegistrationError::local)?;
    let public = PublicKey::from_key_pair(&key).map_err(RegistrationError::local)?;
    let request = encode_request(secret, &public, details);

    let seeds = [seed.to_owned()];
    let connection = connect_first(&seeds, |address| {
        let tls = tls.clone();
        async move {
            let endpoint = quinn::Endpoint::client(local_address_for(address));
            let endpoint = endpoint.map_err(ConnectError::failed)?;
            connect(&endpoint, REGISTRATION_CONNECTION, 0, address, tls).await
        }
    });
    let connection = connection.await.map_err(|unreachable| {
        let text = unreachable.to_string();
        match unreachable.error {
            ConnectError::Untrusted(_) => RegistrationError::Untrusted(text),
            ConnectError::Failed(_) => RegistrationError::Unreachable(text),
        }
    })?;

    let member = || seed.to_owned();
    let invalid = |reason| RegistrationError::InvalidResponse {
        member: member(),
        reason,
    };
    let response = exchange(seed, &connection, &request, EXCHANGE_TIMEOUT).await?;
    let response = decode_response(response).map_err(|error| invalid(error.to_string()))?;
    let issued = response.map_err(|reason| RegistrationError::Refused {
        member: member(),
        reason,
    })?;
    let identity = Identity::new(key, issued.certificate, issued.trust);
    let identity = identity
        .map_err(|error| invalid(format!("the issued certificate is unusable: {error}")))?;
    Ok((identity, issued.answer))
}

/// Sends a certificate request to `member` and returns the response.
pub(super) async fn exchange(
    member: &str,
    connection: &Connection,
    request: &[u8],
    limit: Duration,
) -> Result<Bytes, RegistrationError> {
    let member = member.to_owned();
    let exchange = timeout(limit, async {
        let (mut send, mut receive) = connection.open_bi().await.ok()?;
        // A write error is ignored, because reading from the connection then fails as well.
        let _ = send.write_all(request).await;
        let _ = send.finish();
        match receive.read_to_end(MAX_RESPONSE_BYTES).await {
            Ok(response) => Some(Ok(response)),
            Err(ReadToEndError::TooLong) => Some(Err("is too long")),
            Err(ReadToEndError::Read(_)) => None,
        }
    });
    match exchange.await {
        Ok(Some(Ok(response))) => Ok(response.into()),
        Ok(Some(Err(reason))) => Err(RegistrationError::InvalidResponse {
            member,
            reason: reason.into(),
        }),
        Ok(None) => Err(RegistrationError::Disconnected {
            member,
            reason: explain_end(connection),
        }),
        Err(_) => Err(RegistrationError::TimedOut { member }),
    }
}

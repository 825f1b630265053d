//! Reading of CONNECT, and its conversion into the request that authentication checks.

use std::sync::Arc;

use bytes::Bytes;
use dunlin_auth::{
    Certificate, CertificateDetails, ConnectRequest, EnhancedAuthentication, PeerIdentity,
};
use dunlin_codec::{Connect, Packet, ReasonCode, Version};
use dunlin_net::{ClientCertificate, ExpectedProtocol, Peer, detect_wrong_protocol};
use dunlin_router::EventDetails;
use dunlin_session::{Handshake, Negotiated};

use crate::ConnectionLimits;
use crate::close_reason::add_setting_name;
use crate::connect::connecting::{ConnectingClient, Login, Refusal};

impl ConnectingClient {
    /// Reads the first packet, which must be CONNECT. Returns the negotiated MQTT settings and the client's
    /// credentials.
    pub async fn read_connect(
        &mut self,
        limits: &ConnectionLimits,
    ) -> Result<(Negotiated, ConnectRequest), Refusal> {
        let options = self.listener.options.load_full();
        // A relayed connection gets its number when its stream arrives. The client may give up and reconnect while its
        // CONNECT is still on the way, and the newer connection must get the greater number.
        let relayed_at = self.is_relayed.then(|| self.worker.router.next_unique_id());
        self.read().await?;
        self.number = relayed_at.unwrap_or_else(|| self.worker.router.next_unique_id());
        if let Some(hint) = detect_wrong_protocol(ExpectedProtocol::Mqtt, &self.input) {
            return Err(Refusal::without_connack(ReasonCode::ProtocolError, hint));
        }
        let mut login = None;
        let mut event_properties = None;
        let received = self
            .receive(Version::Mqtt5, &options, |packet, peer| {
                let Packet::Connect(connect) = &packet else {
                    return Err(Refusal::without_connack(
                        ReasonCode::ProtocolError,
                        "the first packet is not CONNECT [MQTT-3.1.0-1]",
                    ));
                };
                login = connect.username.map(|user| Login {
                    user: user.into(),
                    has_credentials: connect
                        .password
                        .is_some_and(|password| !password.is_empty())
                        || connect.properties.authentication_method().is_some(),
                });
                let negotiated = Handshake::new(options.clone()).connect(&packet);
                let maximum_packet_size = connect.properties.maximum_packet_size();
                let negotiated = negotiated.map_err(|failure| Refusal {
                    version: Some(connect.version),
                    failure: add_setting_name(failure),
                    maximum_packet_size: maximum_packet_size.map_or(u32::MAX, |n| n.get()),
                    client_id: connect.client_id.into(),
                    details: None,
                })?;
                let names = &limits.event_content.properties;
                event_properties = EventDetails::from_properties(connect.properties, names);
                Ok((negotiated, connect_request(connect, peer)))
            })
            .await;
        self.event_properties = event_properties;
        // The request has a copy, and a relayed connection would keep the original until it ends.
        self.peer.certificate = None;
        self.login = login.filter(|login| !login.user.is_empty());
        received
    }
}

fn connect_request(connect: &Connect<'_>, peer: &Peer) -> ConnectRequest {
    let certificate = peer.certificate.as_deref().map(certificate_for_login);
    let properties = connect.properties;
    ConnectRequest {
        client_id: connect.client_id.to_owned(),
        // An empty user name counts as none, because many devices send one if they have no user name.
        username: connect
            .username
            .filter(|name| !name.is_empty())
            .map(str::to_owned),
        password: connect.password.map(Bytes::copy_from_slice),
        peer: PeerIdentity {
            address: peer.address,
            is_local: peer.is_loopback,
            is_forwarded: peer.is_forwarded,
            is_cross_origin_page: peer.is_cross_origin,
            listener: Arc::from(""),
            certificate,
        },
        authentication: properties
            .authentication_method()
            .map(|method| EnhancedAuthentication {
                method: method.to_owned(),
                data: Bytes::copy_from_slice(properties.authentication_data().unwrap_or_default()),
            }),
        user_properties: properties
            .user_properties()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    }
}

fn certificate_for_login(certificate: &ClientCertificate) -> Certificate {
    let names = &certificate.alternative_names;
    // Without a fingerprint, a proxy has only reported the common name.
    let details = certificate
        .fingerprint
        .as_ref()
        .map(|fingerprint| CertificateDetails {
            dns: names.dns.clone(),
            email: names.email.clone(),
            uri: names.uri.clone(),
            ip: names.ip.clone(),
            fingerprint: Some(fingerprint.clone()),
        });
    Certificate {
        common_name: certificate.common_name.clone(),
        subject: certificate.subject.clone(),
        details: details.map(Arc::new),
    }
}

//! JSON format of test case inputs.

use std::{net::SocketAddr, sync::Arc};

use dunlin_auth::{
    Certificate, ConnectRequest, EnhancedAuthentication, PeerIdentity, Principal, PrincipalDetails,
};
use dunlin_topic::TopicFilter;
use serde::Deserialize;

use crate::{
    bindings::{
        dunlin::plugin::types::Qos,
        exports::dunlin::plugin::{acl, filter},
    },
    cases::{
        bridge_batch::Batch,
        connector::{ConnectorCall, RecordedServer},
        values::{JsonBytes, check_topic_name},
    },
    plugin::bridge::Direction,
};

/// Request that a test case sends to a plugin.
#[derive(Clone, Debug)]
pub(crate) enum CaseInput {
    /// Authentication request, and the client's responses each time the plugin returns `continue`.
    Authenticate(Authenticate, Vec<JsonBytes>),
    Authorize(Authorize),
    Publish(Publish),
    Bridge(Direction, Batch),
    /// Call to a connector, and the server for each of its connections.
    Connector(ConnectorCall, Vec<RecordedServer>),
}

/// Authentication request in a test case, with the fields of the WIT record `auth.request`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Authenticate {
    client_id: String,
    #[serde(default)]
    username: Option<String>,
    #[serde(default)]
    password: Option<JsonBytes>,
    #[serde(default)]
    address: Option<SocketAddr>,
    #[serde(default)]
    listener: String,
    #[serde(default)]
    certificate: Option<CertificateNames>,
    #[serde(default)]
    user_properties: Vec<(String, String)>,
    #[serde(default)]
    method: Option<String>,
    #[serde(default)]
    data: JsonBytes,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CertificateNames {
    #[serde(default)]
    common_name: Option<String>,
    subject: String,
}

/// Client in a test case, with the fields of the WIT record `types.client`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientFields {
    client_id: String,
    #[serde(default)]
    username: Option<String>,
    #[serde(default)]
    attributes: Vec<(String, String)>,
    #[serde(default)]
    address: Option<SocketAddr>,
    #[serde(default)]
    listener: String,
}

/// Request of a test case to an ACL plugin.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Authorize {
    pub(crate) client: ClientFields,
    questions: Vec<QuestionFields>,
}

/// Access request in a test case, with the fields of the WIT record `acl.question`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct QuestionFields {
    action: ActionName,
    topic: String,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    #[serde(default)]
    user_properties: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ActionName {
    Publish,
    Receive,
    Subscribe,
}

/// Request of a test case to a filter plugin.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Publish {
    pub(crate) client: ClientFields,
    message: MessageFields,
}

/// Published message in a test case, with the fields of the WIT record `filter.message`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct MessageFields {
    topic: String,
    #[serde(default)]
    payload: JsonBytes,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
    #[serde(default)]
    user_properties: Vec<(String, String)>,
    #[serde(default)]
    content_type: Option<String>,
}

impl CaseInput {
    /// Checks that QoS, topics and batch size are valid.
    pub(super) fn check(&self) -> Result<(), String> {
        match self {
            Self::Authenticate(..) => Ok(()),
            Self::Authorize(input) => input.questions.iter().try_for_each(QuestionFields::check),
            Self::Publish(Publish { message, .. }) => {
                check_qos(message.qos)?;
                check_topic_name(&message.topic)
            }
            Self::Bridge(_, batch) => batch.check(),
            Self::Connector(call, _) => call.check(),
        }
    }
}

impl QuestionFields {
    fn check(&self) -> Result<(), String> {
        check_qos(self.qos)?;
        match self.action {
            ActionName::Publish | ActionName::Receive => check_topic_name(&self.topic),
            ActionName::Subscribe => TopicFilter::new(&self.topic)
                .map(drop)
                .map_err(|error| format!("{:?}: {error}", self.topic)),
        }
    }
}

fn check_qos(qos: u8) -> Result<(), String> {
    match qos {
        0..=2 => Ok(()),
        _ => Err(format!("invalid QoS: {qos}")),
    }
}

/// Converts a QoS number that `check_qos` has accepted to the type of the plugin API.
fn contract_qos(qos: u8) -> Qos {
    match qos {
        0 => Qos::AtMostOnce,
        1 => Qos::AtLeastOnce,
        _ => Qos::ExactlyOnce,
    }
}

impl Authenticate {
    pub(super) fn request(&self) -> ConnectRequest {
        let data = || self.data.0.clone().into();
        ConnectRequest {
            client_id: self.client_id.clone(),
            username: self.username.clone(),
            password: self.password.as_ref().map(|bytes| bytes.0.clone().into()),
            peer: PeerIdentity {
                address: self.address,
                is_local: self
                    .address
                    .is_none_or(|address| address.ip().is_loopback()),
                is_forwarded: false,
                is_cross_origin_page: false,
                listener: self.listener.as_str().into(),
                certificate: self.certificate.as_ref().map(|names| Certificate {
                    common_name: names.common_name.clone(),
                    subject: names.subject.clone(),
                }),
            },
            authentication: self.method.as_ref().map(|method| EnhancedAuthentication {
                method: method.clone(),
                data: data(),
            }),
            user_properties: self.user_properties.clone(),
        }
    }
}

impl ClientFields {
    pub(super) fn principal(&self) -> Principal {
        let username: Option<Arc<str>> = self.username.as_deref().map(Arc::from);
        Principal::new(self.client_id.as_str(), username).with_details(PrincipalDetails {
            attributes: self.attributes.clone(),
            rules: None,
            address: self.address,
            listener: self.listener.as_str().into(),
        })
    }
}

/// Borrows pairs of strings, as the WIT types require.
fn borrowed(pairs: &[(String, String)]) -> Vec<(&str, &str)> {
    pairs
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect()
}

impl Authorize {
    /// Converts the access requests (questions) to WIT types and passes them to `ask`.
    pub(super) fn with_questions<T>(&self, ask: impl FnOnce(&[acl::Question<'_>]) -> T) -> T {
        let fields = self.questions.iter();
        let properties: Vec<_> = fields
            .map(|input| borrowed(&input.user_properties))
            .collect();
        let fields = self.questions.iter().zip(&properties);
        let questions: Vec<_> = fields
            .map(|(input, properties)| acl::Question {
                action: match input.action {
                    ActionName::Publish => acl::Action::Publish,
                    ActionName::Receive => acl::Action::Receive,
                    ActionName::Subscribe => acl::Action::Subscribe,
                },
                topic: &input.topic,
                qos: contract_qos(input.qos),
                retain: input.retain,
                user_properties: properties,
            })
            .collect();
        ask(&questions)
    }
}

impl Publish {
    /// Converts the message to WIT types and passes it to `ask`.
    pub(super) fn with_message<T>(&self, ask: impl FnOnce(filter::Message<'_>) -> T) -> T {
        let message = &self.message;
        ask(filter::Message {
            topic: &message.topic,
            payload: &message.payload.0,
            qos: contract_qos(message.qos),
            retain: message.retain,
            user_properties: &borrowed(&message.user_properties),
            content_type: message.content_type.as_deref(),
        })
    }
}

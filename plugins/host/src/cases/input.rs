//! Conversion of the requests in test cases to the types of the broker and the plugin API.

use std::{net::SocketAddr, sync::Arc};

use dunlin_auth::{
    Certificate, CertificateDetails, ConnectRequest, EnhancedAuthentication, PeerIdentity,
    Principal, PrincipalDetails,
};
use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_sdk::{self as sdk, cases::read, certificate::NameType};
use dunlin_topic::{TopicFilter, TopicName};

use crate::{
    MappedMessage,
    bindings::exports::dunlin::plugin::{acl, filter},
    qos::contract_qos,
};

pub(super) fn connect_request(
    request: sdk::Request,
    details: read::CertificateDetails,
) -> Result<ConnectRequest, String> {
    let address = address(request.address)?;
    Ok(ConnectRequest {
        client_id: request.client_id,
        username: request.username,
        password: request.password.map(Into::into),
        peer: PeerIdentity {
            address,
            is_local: address.is_none_or(|address| address.ip().is_loopback()),
            is_forwarded: false,
            is_cross_origin_page: false,
            listener: request.listener.as_str().into(),
            certificate: request.certificate.map(|names| Certificate {
                common_name: names.common_name,
                subject: names.subject,
                details: Some(Arc::new(certificate_details(details))),
            }),
        },
        authentication: request.method.map(|method| EnhancedAuthentication {
            method,
            data: request.data.into(),
        }),
        user_properties: request.user_properties,
    })
}

fn certificate_details(input: read::CertificateDetails) -> CertificateDetails {
    let mut details = CertificateDetails {
        fingerprint: input.fingerprint,
        ..CertificateDetails::default()
    };
    for (name_type, name) in input.alternative_names {
        match name_type {
            NameType::Dns => details.dns.push(name),
            NameType::Email => details.email.push(name),
            NameType::Uri => details.uri.push(name),
            NameType::Ip => details.ip.push(name),
        }
    }
    details
}

pub(super) fn principal(client: sdk::Client) -> Result<Principal, String> {
    let principal = Principal::new(client.client_id.as_str(), client.username.map(Arc::from));
    Ok(principal.with_client_details(PrincipalDetails {
        attributes: client.attributes,
        rules: None,
        address: address(client.address)?,
        listener: client.listener.as_str().into(),
    }))
}

pub(super) fn mapped_message(message: &sdk::bridge::Message) -> Result<MappedMessage, String> {
    check_topic_name(&message.topic)?;
    let single = [
        message
            .text
            .then_some(Property::PayloadFormatIndicator(true)),
        message.content_type.as_deref().map(Property::ContentType),
        message
            .response_topic
            .as_deref()
            .map(Property::ResponseTopic),
        message
            .correlation_data
            .as_deref()
            .map(Property::CorrelationData),
    ];
    let pairs = message.user_properties.iter();
    let pairs = pairs.map(|(name, value)| Property::UserProperty(name, value));
    let mut properties = PropertiesBuf::new();
    for property in single.into_iter().flatten().chain(pairs) {
        let pushed = properties.push(property);
        pushed.map_err(|error| format!("{property:?}: {error}"))?;
    }
    Ok(MappedMessage {
        topic: message.topic.clone(),
        payload: message.payload.clone(),
        qos: qos(message.qos),
        retain: message.retain,
        properties,
        expiry: message.expires_in,
    })
}

/// Converts access requests (questions) to WIT types and passes them to `ask`.
pub(super) fn with_wit_access_requests<T>(
    inputs: &[sdk::Question],
    ask: impl FnOnce(&[acl::Question<'_>]) -> T,
) -> T {
    let properties: Vec<_> = inputs
        .iter()
        .map(|input| borrowed(&input.user_properties))
        .collect();
    let pairs = inputs.iter().zip(&properties);
    let questions: Vec<_> = pairs
        .map(|(input, properties)| acl::Question {
            action: match input.action {
                sdk::Action::Publish => acl::Action::Publish,
                sdk::Action::Receive => acl::Action::Receive,
                sdk::Action::Subscribe => acl::Action::Subscribe,
            },
            topic: &input.topic,
            qos: contract_qos(qos(input.qos)),
            retain: input.retain,
            user_properties: properties,
        })
        .collect();
    ask(&questions)
}

/// Converts a published message to WIT types and passes it to `ask`.
pub(super) fn with_message<T>(
    message: &sdk::Message,
    ask: impl FnOnce(filter::Message<'_>) -> T,
) -> T {
    ask(filter::Message {
        topic: &message.topic,
        payload: &message.payload,
        qos: contract_qos(qos(message.qos)),
        retain: message.retain,
        user_properties: &borrowed(&message.user_properties),
        content_type: message.content_type.as_deref(),
    })
}

pub(super) fn check_question(question: &sdk::Question) -> Result<(), String> {
    match question.action {
        sdk::Action::Publish | sdk::Action::Receive => check_topic_name(&question.topic),
        sdk::Action::Subscribe => TopicFilter::new(&question.topic)
            .map(drop)
            .map_err(|error| format!("{:?}: {error}", question.topic)),
    }
}

pub(super) fn check_topic_name(topic: &str) -> Result<(), String> {
    TopicName::new(topic)
        .map(drop)
        .map_err(|error| format!("{topic:?}: {error}"))
}

fn address(text: Option<String>) -> Result<Option<SocketAddr>, String> {
    let address = text.map(|text| text.parse()).transpose();
    address.map_err(|error| format!("`address`: {error}"))
}

fn qos(qos: sdk::Qos) -> Qos {
    match qos {
        sdk::Qos::AtMostOnce => Qos::AtMostOnce,
        sdk::Qos::AtLeastOnce => Qos::AtLeastOnce,
        sdk::Qos::ExactlyOnce => Qos::ExactlyOnce,
    }
}

/// Borrows pairs of strings, as the WIT types require.
fn borrowed(pairs: &[(String, String)]) -> Vec<(&str, &str)> {
    pairs
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect()
}

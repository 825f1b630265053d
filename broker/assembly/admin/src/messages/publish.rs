//! `publish`: publishes a message for an operator.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::ErrorCode;
use dunlin_api::messages::{
    MAX_REPLY_TIMEOUT_MS, MAX_USER_PROPERTIES, Publish, Published, RequestProperty,
};
use dunlin_codec::{PropertiesBuf, Property, Qos, ReasonCode};
use dunlin_config::wiring::tenant_quotas;
use dunlin_connection::PublishRefusal;
use dunlin_metrics::Counter;
use dunlin_reconciler::message_limits::{MessageLimits, refusal_on_full_disk};
use dunlin_router::Publication;
use dunlin_session::MessageParts;

use super::publisher::publish_and_count;
use super::request_reply;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::tenant_scope;

/// Limits of the request body, in which each User Property is an object with two values.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    values: BodyLimits::LARGE.values + 3 * MAX_USER_PROPERTIES,
    objects: BodyLimits::LARGE.objects + MAX_USER_PROPERTIES,
    ..BodyLimits::LARGE
};

/// Start of the names of the User Properties in which the broker records the source and the path of a message.
const RESERVED_PROPERTY_PREFIX: &str = "dunlin-";

/// Takes the payload out of a request, which may wait long for its reply.
fn take_payload(request: &mut Publish) -> Result<Vec<u8>, String> {
    match (request.payload.take(), request.payload_base64.take()) {
        (Some(_), Some(_)) => Err("use either payload or payload_base64, not both".into()),
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(text)) => BASE64_STANDARD
            .decode(text)
            .map_err(|error| format!("payload_base64: {error}")),
        (None, None) => Ok(Vec::new()),
    }
}

fn properties(request: &Publish, limits: &MessageLimits) -> Result<PropertiesBuf, String> {
    let mut properties = PropertiesBuf::new();
    if let Some(topic) = &request.response_topic {
        if topic.starts_with('$') {
            return Err("response_topic: must not start with $, not even for a tenant".into());
        }
        // The error starts with `topic:`.
        let checked = limits.check(topic, &[], Qos::AtMostOnce);
        checked.map_err(|error| format!("response_{error}"))?;
        let added = properties.push(Property::ResponseTopic(topic));
        added.map_err(|error| format!("response_topic: {error}"))?;
    }
    if let Some(data) = &request.correlation_data {
        let added = properties.push(Property::CorrelationData(data.as_bytes()));
        added.map_err(|_| "correlation_data: must have at most 65,535 bytes")?;
    }
    if let Some(kind) = &request.content_type {
        // Clients may disconnect if a string has control characters.
        if !kind.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err("content_type: must be printable ASCII".into());
        }
        let added = properties.push(Property::ContentType(kind));
        added.map_err(|error| format!("content_type: {error}"))?;
    }
    if request.user_properties.len() > MAX_USER_PROPERTIES {
        return Err(format!(
            "user_properties: must have at most {MAX_USER_PROPERTIES} entries"
        ));
    }
    for RequestProperty { name, value } in &request.user_properties {
        if name.starts_with(RESERVED_PROPERTY_PREFIX) {
            return Err(format!(
                "user_properties: names that start with {RESERVED_PROPERTY_PREFIX} are reserved"
            ));
        }
        if name.chars().chain(value.chars()).any(is_disallowed) {
            return Err(
                "user_properties: must not contain control characters or noncharacters".into(),
            );
        }
        let added = properties.push(Property::UserProperty(name, value));
        added.map_err(|_| "user_properties: names and values must have at most 65,535 bytes")?;
    }
    Ok(properties)
}

/// Returns whether a client may disconnect if a string has this character (MQTT 5, 1.5.4).
fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || code & 0xFFFE == 0xFFFE || (0xFDD0..=0xFDEF).contains(&code)
}

pub async fn publish(call: &Call, mut request: Publish) -> Answer<Published> {
    tenant_scope::check_name(&call.caller, &request.topic)?;
    // The default response topic needs no permission, because nobody else has a reason to publish there.
    let names_response_topic = request.response_topic.is_some();
    if let Some(milliseconds) = request.reply_timeout_ms {
        if !(1..=MAX_REPLY_TIMEOUT_MS).contains(&milliseconds) {
            let what = format!("reply_timeout_ms: must be from 1 to {MAX_REPLY_TIMEOUT_MS}");
            return Err(reply::bad_request(&what));
        }
        request_reply::add_defaults(&mut request)?;
    }
    let payload = take_payload(&mut request).map_err(|what| reply::bad_request(&what))?;
    let Some(qos) = Qos::from_u8(request.qos) else {
        return Err(reply::bad_request("qos: must be 0, 1 or 2"));
    };
    let limits = MessageLimits::new(&call.admin.config.running().current.config);
    let max_bytes = call
        .admin
        .config
        .running()
        .current
        .config
        .limits
        .packet_size
        .0;
    let topic = limits.check(&request.topic, &payload, qos);
    let topic = topic.map_err(|error| reply::bad_request(&error.to_string()))?;
    let properties = properties(&request, &limits).map_err(|what| reply::bad_request(&what))?;
    let forwarded = properties.as_properties().as_bytes();
    let bytes = (request.topic.len() + forwarded.len() + payload.len()) as u64;
    if !request.user_properties.is_empty() && bytes > max_bytes {
        let what = format!(
            "user_properties: the message has {bytes} bytes, but limits.packet_size allows {max_bytes}"
        );
        return Err(reply::bad_request(&what));
    }
    call.caller.check_topics(&request.topic)?;
    let mut reply_topics =
        request_reply::reply_topics(&call.admin.config.running().current.config, &request);
    if names_response_topic {
        request_reply::keep_permitted(&call.caller, &mut reply_topics)?;
    }
    let now = call.admin.router.now().wall;
    let expiry = request.expiry_seconds;
    let message = Publication {
        expires: expiry.map(|seconds| MessageParts::expires_at(seconds, now)),
        forwarded,
        ..Publication::from_server(topic, qos, request.retain, &payload)
    };
    let Some(milliseconds) = request.reply_timeout_ms else {
        return send(call, message).await;
    };
    let timeout = Duration::from_millis(milliseconds.into());
    request_reply::publish_and_wait(call, &request, reply_topics, timeout, send(call, message))
        .await
}

/// Publishes a valid message, if the broker has room for it.
async fn send(call: &Call, message: Publication<'_>) -> Answer<Published> {
    let router = &call.admin.router;
    let is_storage_low =
        router.is_storage_low_for(message.topic.as_str(), message.retain, message.payload);
    if let Some(cause) = refusal_on_full_disk(is_storage_low, message.qos, message.retain) {
        return Ok(quota_exceeded(call, Counter::PublishesStorageFull, cause));
    }
    if let Some(tenant) = &call.caller.tenant
        && let Some(refused) = apply_quotas(call, tenant, &message)?
    {
        return Ok(refused);
    }
    if message.retain
        && let Err(limit) = call.admin.router.check_retained(&message.parts())
    {
        call.admin
            .router
            .count_refusal_for_tenant(message.topic.as_str(), limit);
        let cause = limit.as_str();
        return Ok(quota_exceeded(call, Counter::RetainedRefused, cause));
    }
    publish_and_count(&call.admin, message).await
}

/// Counts a message towards the quotas of the caller's tenant. Returns the response if the tenant has no room for it.
fn apply_quotas(call: &Call, tenant: &str, message: &Publication<'_>) -> Answer<Option<Published>> {
    let admin = &call.admin;
    let account = admin.router.tenants().account(tenant);
    let bytes =
        (message.topic.as_str().len() + message.forwarded.len() + message.payload.len()) as u64;
    let quotas = tenant_quotas(&admin.config.running().current.config);
    let now = admin.router.now().monotonic;
    if let Some(quotas) = quotas.get(tenant)
        && !admin
            .admissions
            .try_charge_tenant(tenant, quotas, bytes, now)
    {
        account.throttled.add(1);
        let what = "nothing was published: the tenant has reached its messages_per_second or bytes_per_second";
        return Err(reply::error(ErrorCode::RateLimited, what));
    }
    account.received.add(1);
    account.received_bytes.add(bytes);
    // Clearing a retained message frees space.
    let may_take_space = if message.retain {
        !message.payload.is_empty()
    } else {
        message.qos != Qos::AtMostOnce
    };
    if may_take_space && account.is_full() {
        account.refused_messages.add(1);
        let refusal = PublishRefusal::TenantFull;
        let cause = refusal.cause().unwrap_or_default();
        return Ok(Some(quota_exceeded(call, refusal.counter(), cause)));
    }
    Ok(None)
}

/// Counts a message that the broker has no room for, and answers with the reason code that a client would get.
fn quota_exceeded(call: &Call, counter: Counter, cause: &str) -> Published {
    call.admin.dispatch.borrow().counters().add(counter, 1);
    Published {
        reason_code: ReasonCode::QuotaExceeded as u8,
        reason: Some(cause.into()),
        ..Published::default()
    }
}

//! `publish`: publishes a message for an operator.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_codec::{Qos, ReasonCode};
use dunlin_metrics::Counter;
use dunlin_router::Publication;
use dunlin_subsystems::message_limits::{MessageLimits, refusal_on_full_disk};
use serde::Deserialize;
use serde_json::json;

use super::publisher::publish_as_operator;
use crate::call::Call;
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::post("publish", "Publish a message", |call| {
    Box::pin(publish(call))
})
.logs_topic()];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Publish {
    topic: String,
    #[serde(default)]
    payload: Option<String>,
    #[serde(default)]
    payload_base64: Option<String>,
    #[serde(default)]
    qos: u8,
    #[serde(default)]
    retain: bool,
}

impl Publish {
    fn payload(&self) -> Result<Vec<u8>, String> {
        match (&self.payload, &self.payload_base64) {
            (Some(_), Some(_)) => Err("use either payload or payload_base64, not both".into()),
            (Some(text), None) => Ok(text.clone().into_bytes()),
            (None, Some(text)) => BASE64_STANDARD
                .decode(text)
                .map_err(|error| format!("payload_base64: {error}")),
            (None, None) => Ok(Vec::new()),
        }
    }
}

async fn publish(call: Call) -> Reply {
    let request: Publish = match call.json() {
        Ok(request) => request,
        Err(refusal) => return refusal,
    };
    let payload = match request.payload() {
        Ok(payload) => payload,
        Err(what) => return reply::bad_request(&what),
    };
    let Some(qos) = Qos::from_u8(request.qos) else {
        return reply::bad_request("qos: must be 0, 1 or 2");
    };
    let limits = MessageLimits::new(&call.admin.config.running().current.config);
    let topic = match limits.check(&request.topic, &payload, qos) {
        Ok(topic) => topic,
        Err(what) => return reply::bad_request(&what),
    };
    if call.admin.router.is_storage_low()
        && let Some(cause) = refusal_on_full_disk(qos, request.retain)
    {
        return quota_exceeded(&call, Counter::PublishesStorageFull, cause);
    }
    if request.retain {
        let publication = Publication::from_server(topic, qos, true, &payload);
        if let Err(limit) = call.admin.router.check_retained(&publication.parts()) {
            return quota_exceeded(&call, Counter::RetainedRefused, limit.as_str());
        }
    }
    let published = publish_as_operator(&call.admin, topic, qos, request.retain, &payload).await;
    let published = match published {
        Ok(published) => published,
        Err(refusal) => return refusal,
    };
    reply::json(&json!({
        "matched": published.matched,
        "dropped": published.full,
        "reason_code": published.reason() as u8,
    }))
}

/// Counts a message that the broker has no room for, and answers with the reason code that a client would get.
fn quota_exceeded(call: &Call, counter: Counter, cause: &str) -> Reply {
    call.admin.dispatch.borrow().counters().add(counter, 1);
    reply::json(&json!({
        "matched": 0,
        "dropped": 0,
        "reason_code": ReasonCode::QuotaExceeded as u8,
        "reason": cause,
    }))
}

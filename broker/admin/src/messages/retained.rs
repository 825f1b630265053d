//! `retained`: lists, returns and deletes retained messages. Every node of a cluster has all retained messages.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_codec::Qos;
use dunlin_session::Message;
use dunlin_topic::{Cursor, TopicFilter, TopicName};
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::publisher::publish_as_operator;
use crate::call::Call;
use crate::http::parameter::{LIMIT, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get("retained", "Retained messages by topic", |call| {
        Box::pin(list(call))
    })
    .with_parameters(&[
        Parameter::new(
            "filter",
            ParameterType::Filter,
            "Only topics that match this filter",
        ),
        LIMIT,
        Parameter::new(
            "after",
            ParameterType::Topic,
            "Value of `next` on the previous page",
        )
        .allow_empty(),
    ]),
    Route::get(
        "retained/{topic}",
        "A retained message with its payload",
        |call| Box::pin(async move { details(&call) }),
    ),
    Route::delete("retained/{topic}", "Delete a retained message", |call| {
        Box::pin(delete(call))
    }),
];

async fn list(call: Call) -> Reply {
    let (limit, router) = (call.limit(), &call.admin.router);
    // The parameters `filter` and `after` are valid, because the route has checked them.
    let Ok(filter) = TopicFilter::new_bounded(call.text("filter").unwrap_or("#"), usize::MAX)
    else {
        return reply::bad_request("filter: must be a topic filter");
    };
    let after = call
        .text("after")
        .and_then(|after| TopicName::new_bounded(after, usize::MAX).ok());
    let mut from = after.map(Cursor::after);
    let mut page = Vec::new();
    loop {
        let step = router.scan_retained(filter, from.as_ref());
        page.extend(step.matches);
        from = step.next;
        if from.is_none() || page.len() > limit {
            break;
        }
        yield_now().await;
    }
    let is_cut = page.len() > limit;
    page.truncate(limit);
    let next = page.last().filter(|_| is_cut).map(|(topic, _)| topic);
    let messages: Vec<_> = page.iter().map(|(_, message)| summary(message)).collect();
    reply::json(&json!({ "retained": messages, "next": next }))
}

fn summary(message: &Message) -> Value {
    json!({
        "topic": message.topic(),
        "bytes": message.payload().len(),
        "qos": message.qos() as u8,
        "expires_at": message.expires().map(|at| at.0),
    })
}

fn find(call: &Call) -> Result<Message, Reply> {
    let topic = call.text("topic").unwrap_or_default();
    let topic = TopicName::new_bounded(topic, usize::MAX);
    let topic = topic.map_err(|error| reply::bad_request(&format!("topic: {error}")))?;
    let message = call.admin.router.retained_message(topic);
    message.ok_or_else(|| reply::not_found("this topic has no retained message"))
}

fn details(call: &Call) -> Reply {
    let message = match find(call) {
        Ok(message) => message,
        Err(refusal) => return refusal,
    };
    let mut answer = summary(&message);
    match std::str::from_utf8(message.payload()) {
        Ok(text) => answer["payload"] = text.into(),
        Err(_) => answer["payload_base64"] = BASE64_STANDARD.encode(message.payload()).into(),
    }
    answer["content_type"] = message.properties().content_type().into();
    reply::json(&answer)
}

async fn delete(call: Call) -> Reply {
    let message = match find(&call) {
        Ok(message) => message,
        Err(refusal) => return refusal,
    };
    let Ok(topic) = TopicName::new_bounded(message.topic(), usize::MAX) else {
        return reply::bad_request("topic: must be a topic name");
    };
    match publish_as_operator(&call.admin, topic, Qos::AtLeastOnce, true, &[]).await {
        Ok(_) => reply::no_content(),
        Err(refusal) => refusal,
    }
}

//! `retained`: lists, returns and deletes retained messages. Every node of a cluster has all retained messages.

use dunlin_api::messages::{RetainedMessage, RetainedMessages, RetainedSummary};
use dunlin_codec::Qos;
use dunlin_router::Publication;
use dunlin_session::Message;
use dunlin_time::ClockReading;
use dunlin_topic::{Cursor, TopicFilter, TopicName};
use tokio::task::yield_now;

use super::payload::payload_excerpt;
use super::publisher::publish_as_operator;
use super::sparkplug::Decoder;
use crate::call::Call;
use crate::http::parameter::{FILTER, LIMIT, Parameter, ParameterType};
use crate::http::reply::{self, Answer};
use crate::route::{NoContent, Route};
use crate::tenant_scope;

const PARAMETERS: &[Parameter] = &[
    FILTER,
    LIMIT,
    Parameter::new(
        "after",
        ParameterType::Topic,
        "Value of `next` on the previous page",
    )
    .allow_empty(),
];

pub fn routes() -> Vec<Route> {
    vec![
        Route::get("retained", "Retained messages by topic", list)
            .with_parameters(PARAMETERS)
            .open_to_tenants(),
        Route::get(
            "retained/{topic}",
            "A retained message with its payload",
            details,
        )
        .open_to_tenants(),
        Route::delete("retained/{topic}", "Delete a retained message", delete).open_to_tenants(),
    ]
}

async fn list(call: &Call) -> Answer<RetainedMessages> {
    let (limit, router) = (call.limit(), &call.admin.router);
    let filter = tenant_scope::filter(&call.caller, call.text("filter").unwrap_or("#"))?;
    // The parameters `filter` and `after` are valid, because the route has checked them.
    let Ok(filter) = TopicFilter::new_bounded(&filter, usize::MAX) else {
        return Err(reply::bad_request("filter: must be a topic filter"));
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
    let next = page.last().filter(|_| is_cut);
    let next = next.map(|(topic, _)| topic.to_string());
    let retained = page
        .iter()
        .map(|(_, message)| summary(message, router.read_clock()))
        .collect();
    Ok(RetainedMessages { retained, next })
}

fn summary(message: &Message, now: ClockReading) -> RetainedSummary {
    RetainedSummary {
        topic: message.topic().into(),
        bytes: message.payload().len(),
        qos: message.qos() as u8,
        expires_at: message.expires().map(|at| now.date_ms(at)),
    }
}

fn find(call: &Call) -> Answer<Message> {
    let topic = call.text("topic").unwrap_or_default();
    tenant_scope::check_name(&call.caller, topic)?;
    let topic = TopicName::new_bounded(topic, usize::MAX);
    let topic = topic.map_err(|error| reply::bad_request(&format!("topic: {error}")))?;
    let message = call.admin.router.retained_message(topic);
    message.ok_or_else(|| reply::not_found("this topic has no retained message"))
}

async fn details(call: &Call) -> Answer<RetainedMessage> {
    let message = find(call)?;
    let payload = message.payload();
    let mut content = payload_excerpt(payload, payload.len());
    Decoder::new(&call.admin.router).annotate(message.topic(), &mut content, payload.len());
    Ok(RetainedMessage {
        summary: summary(&message, call.admin.router.read_clock()),
        content,
        content_type: message.properties().content_type().map(Into::into),
    })
}

async fn delete(call: &Call) -> Answer<NoContent> {
    let message = find(call)?;
    let Ok(topic) = TopicName::new_bounded(message.topic(), usize::MAX) else {
        return Err(reply::bad_request("topic: must be a topic name"));
    };
    let empty = Publication::from_server(topic, Qos::AtLeastOnce, true, &[]);
    publish_as_operator(&call.admin, empty).await?;
    Ok(NoContent)
}

//! `retained`: lists, returns and deletes retained messages. Any node of a cluster can answer for all of them.

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::messages::{RetainedMessage, RetainedMessages, RetainedSummary};
use dunlin_codec::Qos;
use dunlin_router::{Publication, Router};
use dunlin_session::Message;
use dunlin_time::WallTime;
use dunlin_topic::{Cursor, ScanPage, TopicFilter, TopicName};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::payload::payload_excerpt;
use super::publisher::publish_as_operator;
use super::sparkplug::Decoder;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::route::NoContent;
use crate::tenant_scope;

/// Maximum time for which a request waits for retained messages from another node.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until this node has the retained messages that match a topic filter or name. An invalid one matches nothing.
pub async fn fetch(router: &Router, filter: &str) -> Answer<()> {
    let filter = TopicFilter::new_bounded(filter, usize::MAX).ok();
    let Some(fetch) = filter.and_then(|filter| router.fetch_retained(filter)) else {
        return Ok(());
    };
    timeout(FETCH_TIMEOUT, fetch).await.map_err(|_| {
        reply::error(
            ErrorCode::Unavailable,
            "this node is still copying retained messages from other nodes: try again",
        )
    })
}

/// Like [`Router::scan_retained`], but without expired messages. The router removes them gradually, and in a cluster only
/// after all nodes have had them for a minute.
pub fn scan_unexpired(
    router: &Router,
    filter: TopicFilter<'_>,
    from: Option<&Cursor>,
) -> ScanPage<Message> {
    let now = router.now().wall;
    let mut page = router.scan_retained(filter, from);
    page.matches
        .retain(|(_, message)| is_unexpired(router, message, now));
    page
}

/// Returns the retained message of a topic, unless it has expired.
pub fn get_unexpired(router: &Router, topic: TopicName<'_>) -> Option<Message> {
    let message = router.retained_message(topic)?;
    is_unexpired(router, &message, router.now().wall).then_some(message)
}

fn is_unexpired(router: &Router, message: &Message, now: WallTime) -> bool {
    let now = router.time_for(message, None, now);
    message.expires().is_none_or(|at| at > now)
}

pub async fn list(call: &Call) -> Answer<RetainedMessages> {
    let (limit, router) = (call.limit(), &call.admin.router);
    let filter = tenant_scope::filter(&call.caller, call.text("filter").unwrap_or("#"))?;
    // The parameters `filter` and `after` are valid, because the route has checked them.
    let Ok(filter) = TopicFilter::new_bounded(&filter, usize::MAX) else {
        return Err(reply::bad_request("filter: must be a topic filter"));
    };
    fetch(router, filter.as_str()).await?;
    let after = call
        .text("after")
        .and_then(|after| TopicName::new_bounded(after, usize::MAX).ok());
    let mut from = after.map(Cursor::after);
    let mut page = Vec::new();
    loop {
        let step = scan_unexpired(router, filter, from.as_ref());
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
        .map(|(_, message)| summary(router, message))
        .collect();
    Ok(RetainedMessages { retained, next })
}

fn summary(router: &Router, message: &Message) -> RetainedSummary {
    let mut now = router.read_clock();
    now.wall = router.time_for(message, None, now.wall);
    RetainedSummary {
        topic: message.topic().into(),
        bytes: message.payload().len(),
        qos: message.qos() as u8,
        expires_at: message.expires().map(|at| now.date_ms(at)),
    }
}

async fn find(call: &Call) -> Answer<Message> {
    let topic = call.text("topic").unwrap_or_default();
    tenant_scope::check_name(&call.caller, topic)?;
    let topic = TopicName::new_bounded(topic, usize::MAX);
    let topic = topic.map_err(|error| reply::bad_request(&format!("topic: {error}")))?;
    fetch(&call.admin.router, topic.as_str()).await?;
    let message = get_unexpired(&call.admin.router, topic);
    message.ok_or_else(|| reply::not_found("this topic has no retained message"))
}

pub async fn details(call: &Call) -> Answer<RetainedMessage> {
    let message = find(call).await?;
    let payload = message.payload();
    let mut content = payload_excerpt(payload, payload.len());
    Decoder::new(&call.admin.router).annotate(message.topic(), &mut content, payload.len());
    Ok(RetainedMessage {
        summary: summary(&call.admin.router, &message),
        content,
        content_type: message.properties().content_type().map(Into::into),
    })
}

pub async fn delete(call: &Call) -> Answer<NoContent> {
    let message = find(call).await?;
    let Ok(topic) = TopicName::new_bounded(message.topic(), usize::MAX) else {
        return Err(reply::bad_request("topic: must be a topic name"));
    };
    let empty = Publication::from_server(topic, Qos::AtLeastOnce, true, &[]);
    let published = publish_as_operator(&call.admin, empty).await?;
    if published.is_refused {
        return Err(reply::conflict(
            "the message stays, because a full queue refuses the empty message that deletes it: `dunlin drops` names the queue",
        ));
    }
    Ok(NoContent)
}

//! `topics`: streams the latest message of each topic.

use std::collections::HashMap;
use std::time::Duration;

use dunlin_session::Message;
use dunlin_topic::SubscriptionBuf;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::payload::payload_preview;
use crate::call::Call;
use crate::http::parameter::{NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::http::stream;
use crate::route::Route;

/// Interval between events on the stream of topics.
const EVENT_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of topics in an event. Further topics are left out until they get another message.
const MAX_TOPICS_PER_EVENT: usize = 1000;
/// Maximum number of topics on a stream. Messages on further topics are ignored.
const MAX_COUNTED_TOPICS: usize = 100_000;

pub const ROUTES: &[Route] = &[Route::get(
    "topics",
    "Stream of the latest message of each topic, at most four times a second",
    |call| Box::pin(async move { stream_topics(&call) }),
)
.with_parameters(&[
    Parameter::new(
        "filter",
        ParameterType::Filter,
        "Only topics that match this filter",
    ),
    NODE,
])];

fn stream_topics(call: &Call) -> Reply {
    let filter = call.text("filter").unwrap_or("#");
    let Ok(subscription) = SubscriptionBuf::new(filter) else {
        return reply::bad_request("filter: must be a topic filter, such as sensors/%23");
    };
    if subscription.as_subscription().share.is_some() {
        return reply::bad_request(
            "filter: shared subscriptions are not allowed, because they take messages from other clients",
        );
    }
    let router = call.admin.router.clone();
    let observer = router.observe(subscription);
    stream::from_task(move |sender| async move {
        let mut counts: HashMap<Box<str>, u64> = HashMap::new();
        loop {
            sleep(EVENT_INTERVAL).await;
            let mut topics = Vec::new();
            for (topic, seen) in observer.take() {
                if counts.len() >= MAX_COUNTED_TOPICS && !counts.contains_key(&topic) {
                    continue;
                }
                let count = counts.entry(topic).or_default();
                *count += seen.count;
                if topics.len() < MAX_TOPICS_PER_EVENT {
                    topics.push(describe(&seen.message, router.now().wall.0, *count));
                }
            }
            if !topics.is_empty() {
                sender.send("topics", &Value::Array(topics)).await;
            }
        }
    })
}

fn describe(message: &Message, at: u64, count: u64) -> Value {
    let mut topic = json!({
        "topic": message.topic(),
        "bytes": message.payload().len(),
        "qos": message.qos() as u8,
        "retained": message.retain(),
        "at": at,
        "count": count,
    });
    let (key, payload) = payload_preview(message.payload());
    topic[key] = payload;
    topic
}

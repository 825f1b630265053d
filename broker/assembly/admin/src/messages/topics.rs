//! `topics`: streams the latest message of each topic.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::time::Duration;

use dunlin_api::topics::{LiveTopic, TopicEvent};
use dunlin_session::Message;
use dunlin_topic::SubscriptionBuf;
use tokio::time::sleep;

use super::numbers;
use super::payload::payload_preview;
use super::sparkplug::Decoder;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::stream::{self, Stream};
use crate::tenant_scope;

/// Interval between events on the stream of topics.
const EVENT_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of topics in an event. Further topics are left out until they get another message.
const MAX_TOPICS_PER_EVENT: usize = 1000;
/// Maximum number of different topics that one response of `GET topics`, a stream of server-sent events, reports.
/// Messages on further topics are ignored.
const MAX_COUNTED_TOPICS: usize = 100_000;

pub async fn stream_topics(call: &Call) -> Answer<Stream<TopicEvent>> {
    let filter = tenant_scope::filter(&call.caller, call.text("filter").unwrap_or("#"))?;
    let is_single_topic = !filter.contains(['+', '#']);
    let Ok(subscription) = SubscriptionBuf::new(filter) else {
        let what = "filter: must be a topic filter, such as sensors/%23";
        return Err(reply::bad_request(what));
    };
    if subscription.as_subscription().share.is_some() {
        return Err(reply::bad_request(
            "filter: shared subscriptions are not allowed, because they take messages from other clients",
        ));
    }
    let router = call.admin.router.clone();
    let observer = router.observe(subscription);
    Ok(stream::from_task(async move |sender| {
        // The keys are hashes, so that long topics need no more memory than short ones.
        let mut counts: HashMap<u64, u64> = HashMap::new();
        loop {
            sleep(EVENT_INTERVAL).await;
            let mut topics = Vec::new();
            for (topic, seen) in observer.take() {
                let key = counts.hasher().hash_one(&topic);
                if counts.len() >= MAX_COUNTED_TOPICS && !counts.contains_key(&key) {
                    continue;
                }
                let count = counts.entry(key).or_default();
                *count += seen.count;
                if topics.len() < MAX_TOPICS_PER_EVENT {
                    topics.push(describe(&seen.message, router.system_ms(), *count));
                }
            }
            let mut decoder = Decoder::new(&router);
            for it in &mut topics {
                decoder.annotate(&it.topic, &mut it.content, it.bytes);
                if is_single_topic {
                    it.numbers = numbers::list(&it.content, it.bytes);
                }
            }
            if !topics.is_empty() {
                sender.send(&TopicEvent::Topics(topics)).await;
            }
        }
    }))
}

fn describe(message: &Message, at: u64, count: u64) -> LiveTopic {
    LiveTopic {
        topic: message.topic().into(),
        bytes: message.payload().len(),
        qos: message.qos() as u8,
        retained: message.retain(),
        at,
        count,
        content: payload_preview(message.payload()),
        numbers: None,
    }
}

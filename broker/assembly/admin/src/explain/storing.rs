//! Describes which declared queues and streams store a message.

use dunlin_api::explain::{Step, Storing};
use dunlin_queues::{FeedId, FeedStatus, QueueSettings, Settings};
use dunlin_router::QueueState;
use dunlin_router::admission::{Shortage, Verdict};
use dunlin_text::display::{capitalize, format_thousands};

use crate::context::Admin;
use crate::feed_state::{self, limit_of_queue};
use crate::verdicts;

const TITLE: &str = "Queues and streams";

/// Describes what these queues and streams of this node do with a new message.
pub async fn deliveries(admin: &Admin, feeds: &[(FeedId, QueueState)]) -> Vec<Storing> {
    let hosted =
        feed_state::statuses_on_this_node(admin, |id| feeds.iter().any(|(wanted, _)| wanted == id))
            .await;
    let catalog = admin.feeds.feeds.catalog();
    let store = admin.storage.disk();
    let over_budget = store.and_then(|store| store.largest_over_budget());
    let describe = |(id, queue): &(FeedId, QueueState)| {
        let subject = format!("{} \"{}\"", capitalize(id.kind().as_str()), id.name());
        let status = hosted.iter().find(|it| it.id == *id);
        let is_over_budget = over_budget
            .as_ref()
            .is_some_and(|session| *session.client_id == id.client_id());
        let delivery = match (
            catalog.get(&id.whole()).map(|it| &it.settings),
            queue.verdict,
            status,
        ) {
            (Some(Settings::Queue(settings)), Some((verdict, shortage)), _) => {
                outcome_when_full(verdict, &limit_of_queue(settings, shortage))
            }
            (Some(Settings::Queue(settings)), None, _)
                if is_over_budget && drops_oldest(settings) =>
            {
                outcome_when_full(
                    Verdict::DropOldest,
                    &limit_of_queue(settings, Shortage::DiskBudget),
                )
            }
            (Some(Settings::Queue(_)), None, Some(status)) => outcome_when_queue_not_full(status),
            (Some(Settings::Stream(_)), verdict, _) if is_over_budget => {
                let verdict = verdict.map_or(Verdict::DropOldest, |(verdict, _)| verdict);
                outcome_when_full(verdict, "its share of limits.disk")
            }
            (_, Some((verdict, _)), _) if verdict != Verdict::DropOldest => {
                outcome_when_full(verdict, "its limit")
            }
            _ => Storing {
                text: "stores the message.".into(),
                stores: true,
                ..Storing::default()
            },
        };
        Storing {
            name: id.to_string(),
            text: format!("{subject} {}", delivery.text),
            ..delivery
        }
    };
    feeds.iter().map(describe).collect()
}

/// Returns the step that explains what the queues and streams of all nodes do with the message, or `None` if none of
/// them matches its topic.
pub fn explain_queues_and_streams(feeds: &[&Storing], reaches_others: bool) -> Option<Step> {
    let text = Vec::from_iter(feeds.iter().map(|it| it.text.as_str())).join(" ");
    if feeds.iter().all(|it| it.obstacle.is_none()) {
        return (!feeds.is_empty()).then(|| Step::new(TITLE, true, text));
    }
    let is_taken = reaches_others || feeds.iter().any(|it| it.stores);
    let is_refused = feeds.iter().any(|it| it.refuses);
    Some(Step::with_delivery_problem(
        TITLE,
        is_taken && !is_refused,
        text,
    ))
}

/// Returns whether a full queue drops its oldest messages to make room for new ones.
fn drops_oldest(settings: &QueueSettings) -> bool {
    verdicts::when_stalled(settings.when_full) == Verdict::DropOldest
}

/// Describes what a queue or stream that has reached `limit` does with a message. The result doesn't name the queue or
/// stream yet: the caller sets [`Storing::name`], and puts the name in front of [`Storing::text`].
fn outcome_when_full(verdict: Verdict, limit: &str) -> Storing {
    let effect = match verdict {
        Verdict::Accept => "stores the message beyond it",
        Verdict::Wait => "makes the publisher wait for room, or drops the message if it has QoS 0",
        Verdict::Refuse => "refuses the message (0x97), or drops it if it has QoS 0",
        Verdict::DropNew | Verdict::Disconnect => "drops the message",
        Verdict::DropOldest => "drops its oldest message to store this one",
    };
    Storing {
        name: String::new(),
        obstacle: Some("full".into()),
        stores: verdicts::is_queued(verdict),
        refuses: verdict == Verdict::Refuse,
        text: format!("has reached {limit}, and {effect}."),
    }
}

/// Describes, for the `explain` API, what a queue that is not full does with a message. The result doesn't name the
/// queue yet: the caller sets [`Storing::name`], and puts the name in front of [`Storing::text`].
fn outcome_when_queue_not_full(status: &FeedStatus) -> Storing {
    let waiting = format_thousands(status.messages);
    let (obstacle, text) = if status.consumers.is_empty() {
        let text =
            format!("stores the message until a worker connects. Messages before it: {waiting}.");
        (Some("no workers"), text)
    } else {
        let workers = status.consumers.len();
        (
            None,
            format!("stores the message. Workers: {workers}. Messages before it: {waiting}."),
        )
    };
    Storing {
        name: String::new(),
        obstacle: obstacle.map(Into::into),
        stores: true,
        refuses: false,
        text,
    }
}

//! Problems of consumers that are connected, but fall behind.

pub mod measure;

use std::collections::HashSet;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_router::shell_arguments;
use dunlin_text::display::{capitalize, format_thousands};

use crate::context::Admin;
use crate::context::lags::{Backlog, Consumer};
use crate::forecast;

/// Maximum number of lagging subscribers that are named. The others are only counted.
const MAX_NAMED: usize = 3;
/// End of the text of a problem whose queue or stream also has partitions elsewhere.
pub const PARTIAL_NOTE: &str = " The numbers are only those of the partitions on one node.";

/// Returns the problems of the consumers that were lagging when they were last measured.
pub fn find(admin: &Admin) -> Vec<Problem> {
    describe_all(&admin.live_stats.lags.borrow().lagging())
}

/// Describes lagging consumers. Earlier ones are preferred, so that each check names the same ones.
fn describe_all(lagging: &[(&Consumer, Backlog)]) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut subscribers = 0;
    for &(consumer, backlog) in lagging {
        if matches!(consumer, Consumer::Subscriber(_)) {
            subscribers += 1;
            if subscribers > MAX_NAMED {
                continue;
            }
        }
        problems.push(describe(consumer, backlog));
    }
    // The readers of a stream share one problem, and so do the partitions of a remote system.
    let mut seen = HashSet::new();
    problems.retain(|problem| seen.insert(problem.title.clone()));
    if subscribers > MAX_NAMED {
        let more = format_thousands((subscribers - MAX_NAMED) as u64);
        let title = format!("More subscribers are lagging: at least {more}");
        let text = "Look for a common cause, such as the network, a new version of the clients, or a topic with too \
                    many messages. `dunlin clients --sort queued` lists the longest queues.";
        let kind = AlarmKind::MoreSubscribersLagging;
        problems.push(Problem::new(kind, "", title, text, &["clients"]));
    }
    problems
}

fn describe(consumer: &Consumer, backlog: Backlog) -> Problem {
    let age = forecast::describe(backlog.age_seconds);
    let messages = format_thousands(backlog.messages);
    let waiting = format!("Unacknowledged messages: {messages}, the oldest waiting for {age}.");
    match consumer {
        Consumer::Queue(name) => {
            let title = format!("The workers of queue \"{name}\" are lagging");
            let note = if backlog.is_partial { PARTIAL_NOTE } else { "" };
            let text = format!(
                "{waiting} The workers are too slow or stuck, or none of them matches that message and may read it. Add \
                 workers, or restart stuck ones. `dunlin queues show {}` lists them with their filters.{note}",
                shell_arguments(&[name])
            );
            Problem::new(
                AlarmKind::WorkQueueLagging,
                name,
                title,
                text,
                &["queues", name],
            )
        }
        Consumer::Reader { stream, client_id } => {
            let title = format!("A reader of stream \"{stream}\" is lagging");
            let text = format!(
                "{client_id} is {age} behind, because it is too slow or stuck. It misses the messages that the stream \
                 deletes before it gets to them. Speed it up, or restart it. Messages that it has not acknowledged, of all \
                 its subscriptions: {}. `dunlin client {}` shows these as in flight. The LAG in `dunlin streams show {}` \
                 leaves them out.",
                format_thousands(backlog.inflight as u64),
                shell_arguments(&[client_id]),
                shell_arguments(&[stream])
            );
            Problem::new(
                AlarmKind::StreamReaderLagging,
                stream,
                title,
                text,
                &["streams", stream],
            )
        }
        Consumer::Subscriber(id) => {
            let title = format!("Subscriber {id} is lagging");
            let text = format!(
                "{waiting} The client is connected, but too slow or stuck. Speed it up, share its subscriptions among more \
                 clients, or end its connection with `dunlin disconnect {}`.",
                shell_arguments(&[id])
            );
            Problem::new(
                AlarmKind::SubscriberLagging,
                id,
                title,
                text,
                &["clients", id],
            )
        }
        Consumer::Bridge { kind, name, .. } => {
            let title = format!("{} \"{name}\" is lagging", capitalize(kind));
            let text = format!(
                "{waiting} The destination does not accept messages fast enough, or one message holds up the others, which \
                 `dunlin bridges` shows. Check the destination and the network, or forward fewer topics."
            );
            Problem::new(AlarmKind::BridgeLagging, name, title, text, &["bridges"])
        }
        Consumer::Node(name) => {
            let title = format!("Messages for {name} are delayed");
            let text = format!(
                "{waiting} The node is up, but does not take its messages fast enough. Check its disk, memory and CPUs, \
                 full queues on it, and the network between the nodes."
            );
            Problem::new(AlarmKind::NodeQueueLagging, name, title, text, &["cluster"])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_reader_has_its_unacknowledged_messages() {
        let reader = Consumer::Reader {
            stream: "log".into(),
            client_id: "a b".into(),
        };
        let backlog = Backlog {
            inflight: 20,
            ..Backlog::default()
        };
        let text = describe(&reader, backlog).text;
        assert!(text.contains(": 20. `dunlin client 'a b'`"), "{text}");
    }

    #[test]
    fn a_lagging_queue_says_if_its_numbers_are_partial() {
        for is_partial in [false, true] {
            let backlog = Backlog {
                is_partial,
                ..Backlog::default()
            };
            let text = describe(&Consumer::Queue("jobs".into()), backlog).text;
            assert_eq!(text.ends_with(PARTIAL_NOTE), is_partial, "{text}");
        }
    }

    #[test]
    fn three_subscribers_are_named_and_each_stream_once() {
        let subscribers = ["z 1", "a", "b", "c", "d"].map(|id| Consumer::Subscriber(id.into()));
        let readers = ["x", "y"].map(|id| Consumer::Reader {
            stream: "log".into(),
            client_id: id.into(),
        });
        let consumers = subscribers.iter().chain(&readers);
        let problems = describe_all(&Vec::from_iter(
            consumers.map(|it| (it, Backlog::default())),
        ));
        let titles = Vec::from_iter(problems.iter().map(|problem| problem.title.as_str()));
        let expected = [
            "Subscriber z 1 is lagging",
            "Subscriber a is lagging",
            "Subscriber b is lagging",
            "A reader of stream \"log\" is lagging",
            "More subscribers are lagging: at least 2",
        ];
        assert_eq!(titles, expected);
        assert!(problems[0].text.contains("`dunlin disconnect 'z 1'`"));
    }
}

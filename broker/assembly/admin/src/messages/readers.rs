//! Counts the subscribers on all nodes that may not read a published message.
//!
//! Each node with a matching route gets one request at a time, with all questions that have come up since the last one.
//! Subscribers that aren't counted, because of a time limit or a node that can't answer, don't count as denied.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use dunlin_api::explain::COUNT_READERS;
use dunlin_api::{Anything, ErrorCode};
use dunlin_codec::Qos;
use dunlin_router::{Publication, RemoteReaders};
use dunlin_topic::TopicName;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, timeout, timeout_at};

use crate::call::Call;
use crate::context::Admin;
use crate::context::reader_counts::{Count, Question, Waiting};
use crate::explain::recipients::PLACEHOLDER_PAYLOAD;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::peers::request::NodeRequest;

/// Time limit for all counts of one message.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for one request to another node.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a node returns long counts incomplete, so that the next questions needn't wait for them.
const ANSWER_TIME: Duration = Duration::from_millis(50);
/// Time after which a node lets other tasks run while it answers many questions.
const YIELD_AFTER: Duration = Duration::from_millis(2);
/// Maximum number of questions in a request.
const MAX_QUESTIONS: usize = 1024;
/// Total length of topics after which a request gets no further question. JSON may need six times as much.
const MAX_TOPIC_BYTES: usize = 128 << 10;

pub const BODY_LIMITS: BodyLimits = BodyLimits {
    values: 16 * MAX_QUESTIONS,
    objects: 2 * MAX_QUESTIONS,
    ..BodyLimits::LARGE
};

/// Corrections of the numbers of subscribers in the result of publishing a message.
#[derive(Default)]
pub(super) struct Unreported {
    /// Number of subscribers on other nodes, apart from the first of each node.
    matched: usize,
    /// Number of other nodes that have a matching route, but no subscriber. Routes outlast their last subscriber.
    stale: usize,
    /// Number of subscribers that may not read the message. A shared subscription counts once, if no member may.
    denied: usize,
}

impl Unreported {
    /// Returns the numbers of all subscribers and of those that don't get the message, given `matched` and `full` of the
    /// result of publishing it.
    pub fn add_to(&self, matched: usize, full: usize) -> (usize, usize) {
        let mut matched = matched + self.matched;
        // A node with a stale route may be among the full ones, and would then seem to be a real subscriber.
        if full == 0 && matched > 0 {
            // A subscriber may get the message and leave before its node counts. One remains, so that callers don't repeat
            // a delivered message, and still wait for its reply.
            matched = matched.saturating_sub(self.stale).max(1);
        }
        (matched, matched.min(full + self.denied))
    }
}

#[derive(Serialize, Deserialize)]
struct Questions {
    questions: Vec<Question>,
}

#[derive(Serialize, Deserialize)]
struct Counts {
    /// One count for each question.
    counts: Vec<Count>,
}

/// Counts the subscribers of a message on all nodes.
pub(super) async fn count(admin: &Rc<Admin>, message: &Publication<'_>) -> Unreported {
    let deadline = Instant::now() + COUNT_TIMEOUT;
    let remote = admin.dispatch.borrow_mut().remote_readers(message);
    let others = remote.responsive.iter().map(|&store_id| async move {
        let count = count_in_store(admin, store_id, message, deadline).await?;
        Some((store_id, count))
    });
    let (own, others) = join(count_here(admin, message, None, deadline), join_all(others)).await;
    add_up(&remote, own, &others.into_iter().flatten().collect())
}

/// Handles `POST recipients`.
pub async fn respond(call: &Call, body: Anything) -> Answer<Anything> {
    if !call.caller.is_node {
        let what = "only nodes use this route; use GET recipients";
        return Err(reply::error(ErrorCode::Forbidden, what));
    }
    let body = Questions::deserialize(body.0);
    let body = body.map_err(|error| reply::bad_request(&error.to_string()))?;
    let mut last_pause = Instant::now();
    let deadline = last_pause + ANSWER_TIME;
    let mut counts = Vec::new();
    for question in &body.questions {
        let topic = TopicName::new_bounded(&question.topic, usize::MAX);
        let (Ok(topic), Some(qos)) = (topic, Qos::from_u8(question.qos)) else {
            return Err(reply::bad_request("a question has an invalid topic or QoS"));
        };
        let message = Publication::from_server(topic, qos, question.retain, PLACEHOLDER_PAYLOAD);
        counts.push(count_here(&call.admin, &message, question.after, deadline).await);
        if last_pause.elapsed() >= YIELD_AFTER {
            yield_now().await;
            last_pause = Instant::now();
        }
    }
    Ok(Anything(json!(Counts { counts })))
}

/// Combines the count of this node with those of the session stores on other nodes that have answered.
fn add_up(remote: &RemoteReaders, mut own: Count, others: &BTreeMap<u16, Count>) -> Unreported {
    let mut sum = Unreported {
        denied: own.denied,
        ..Unreported::default()
    };
    for count in remote.stores.iter().filter_map(|store| others.get(store)) {
        // One subscriber stands for those that weren't counted.
        let subscribers = count.allowed + count.denied + usize::from(count.next.is_some());
        sum.matched += subscribers.saturating_sub(1);
        sum.stale += usize::from(subscribers == 0);
        sum.denied += count.denied;
    }
    for group in &remote.groups {
        let name = &*group.subscription;
        let is_denied_here = own.denied_groups.remove(name) || !group.has_local_members;
        let is_denied_elsewhere = group.stores.iter().all(|store| {
            let count = others.get(store);
            count.is_some_and(|count| count.denied_groups.contains(name))
        });
        sum.denied += usize::from(is_denied_here && is_denied_elsewhere);
    }
    sum.denied += own.denied_groups.len();
    sum
}

/// Counts subscribers on this node until the deadline. The first step always runs, and doesn't wait.
async fn count_here(
    admin: &Admin,
    message: &Publication<'_>,
    after: Option<u64>,
    deadline: Instant,
) -> Count {
    let mut count = Count::from(admin.router.count_readers(message, after));
    while count.next.is_some()
        && Instant::now() < deadline
        && let Ok(_turn) = timeout_at(deadline, admin.reader_counts.turn.lock()).await
    {
        yield_now().await;
        count.add_next(admin.router.count_readers(message, count.next).into());
    }
    count
}

/// Counts the subscribers in a session store of another node, until the deadline or the first missing answer. Returns `None`
/// without any answer.
async fn count_in_store(
    admin: &Rc<Admin>,
    store_id: u16,
    message: &Publication<'_>,
    deadline: Instant,
) -> Option<Count> {
    let mut count = Count::default();
    loop {
        let question = Question {
            topic: message.topic.as_str().into(),
            qos: message.qos as u8,
            retain: message.retain,
            after: count.next,
        };
        let Ok(Ok(answer)) = timeout_at(deadline, enqueue(admin, store_id, question)).await else {
            return count.next.is_some().then_some(count);
        };
        count.add_next(answer);
        if count.next.is_none() {
            return Some(count);
        }
    }
}

/// Adds a question to the next request for a session store.
fn enqueue(admin: &Rc<Admin>, store_id: u16, question: Question) -> oneshot::Receiver<Count> {
    let (sender, receiver) = oneshot::channel();
    let mut waiting = admin.reader_counts.waiting.borrow_mut();
    let queue = waiting.entry(store_id).or_insert_with(|| {
        spawn_local(send_questions(admin.clone(), store_id));
        VecDeque::new()
    });
    queue.push_back((question, sender));
    receiver
}

/// Sends the questions for a session store until none is left. A failed request also ends the waiting ones.
async fn send_questions(admin: Rc<Admin>, store_id: u16) {
    loop {
        let (questions, senders): (Vec<_>, Vec<_>) =
            take_batch(&admin, store_id).into_iter().unzip();
        if questions.is_empty() {
            break;
        }
        let Ok(Some(counts)) = timeout(NODE_TIMEOUT, ask(&admin, store_id, questions)).await else {
            break;
        };
        for (sender, count) in senders.into_iter().zip(counts) {
            // The request may have reached its time limit.
            let _ = sender.send(count);
        }
    }
    admin.reader_counts.waiting.borrow_mut().remove(&store_id);
}

/// Removes the questions for one request from the queue of a session store.
fn take_batch(admin: &Admin, store_id: u16) -> Vec<Waiting> {
    let mut waiting = admin.reader_counts.waiting.borrow_mut();
    let queue = waiting.entry(store_id).or_default();
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < MAX_QUESTIONS
        && bytes < MAX_TOPIC_BYTES
        && let Some((question, sender)) = queue.pop_front()
    {
        if !sender.is_closed() {
            bytes += question.topic.len();
            batch.push((question, sender));
        }
    }
    batch
}

/// Sends questions to the process that serves a session store. A node of release 0.5.0 answers with an error.
async fn ask(admin: &Admin, store_id: u16, questions: Vec<Question>) -> Option<Vec<Count>> {
    let body = json!(Questions { questions });
    let request = NodeRequest::from_this_node(COUNT_READERS.request().untyped_body(body));
    let reply = request.send_to_store(&admin.cluster, store_id).await?;
    let answer: Counts = reply.parse()?;
    Some(answer.counts)
}

#[cfg(test)]
mod tests {
    use dunlin_router::GroupStores;

    use super::*;

    #[test]
    fn subscribers_without_an_answer_do_not_count_as_denied() {
        const GROUP: &str = "$share/g/t";
        let remote = RemoteReaders {
            stores: vec![2, 3],
            groups: vec![GroupStores {
                subscription: GROUP.into(),
                has_local_members: true,
                stores: vec![3],
            }],
            ..RemoteReaders::default()
        };
        let denying = |denied| Count {
            denied,
            denied_groups: [GROUP.to_owned()].into(),
            ..Count::default()
        };
        let incomplete = Count {
            denied: 2,
            next: Some(7),
            ..Count::default()
        };
        for (third, matched, denied) in [
            (Some(denying(2)), 3, 7),
            (None, 2, 4),
            (Some(incomplete), 4, 6),
        ] {
            let mut others = BTreeMap::from([(2, denying(3))]);
            others.extend(third.map(|count| (3, count)));
            let sum = add_up(&remote, denying(1), &others);
            assert_eq!((sum.matched, sum.stale, sum.denied), (matched, 0, denied));
        }
    }

    #[test]
    fn the_stale_route_of_a_device_that_has_changed_nodes_does_not_count() {
        let remote = RemoteReaders {
            stores: vec![2, 3],
            ..RemoteReaders::default()
        };
        let count = |allowed, denied, next| Count {
            allowed,
            denied,
            next,
            ..Count::default()
        };
        for (old_node, new_node, full, expected) in [
            (Some(count(0, 0, None)), count(1, 0, None), 0, (1, 0)),
            (Some(count(0, 0, None)), count(0, 1, None), 0, (1, 1)),
            // The device may have left after it got the message.
            (Some(count(0, 0, None)), count(0, 0, None), 0, (1, 0)),
            // The old node may be the one that didn't get the message.
            (Some(count(0, 0, None)), count(1, 0, None), 1, (2, 1)),
            (Some(count(0, 0, Some(7))), count(0, 1, None), 0, (2, 1)),
            (None, count(0, 1, None), 0, (2, 1)),
        ] {
            let mut others = BTreeMap::from([(3, new_node)]);
            others.extend(old_node.map(|count| (2, count)));
            let sum = add_up(&remote, Count::default(), &others);
            assert_eq!(sum.add_to(2, full), expected, "{others:?}");
        }
        assert_eq!(Unreported::default().add_to(0, 0), (0, 0));
    }
}

//! Requests of `publish` that wait for replies.
//!
//! They have no sessions. Each response topic has one receiver in the router, whose route is announced to other nodes like
//! a subscription. The thread that routes a reply passes it straight to the requests with its correlation data.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Included, Unbounded};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use dunlin_connection::Admissions;
use dunlin_router::{ObserverHandle, Router};
use dunlin_session::Message;
use dunlin_topic::SubscriptionBuf;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::http::budget::{Budget, Reservation, Shortage};
use crate::http::guard::Caller;
use crate::http::places::Place;

/// Maximum size of the topic, properties and payload of a reply.
const MAX_REPLY_BYTES: usize = 1 << 20;
/// Maximum number of User Properties of a reply. Each takes hundreds of bytes while the response is built.
const MAX_REPLY_PROPERTIES: usize = 1000;
/// Memory for a reply that the reservation of its request includes.
const INCLUDED_REPLY_BYTES: u64 = 4 << 10;

/// Requests that wait for replies on this node. The [`Budget`] bounds all tables.
pub struct WaitingRequests {
    router: Arc<Router>,
    pub(crate) budget: Arc<Budget>,
    topics: RefCell<HashMap<Arc<str>, Weak<ResponseTopic>>>,
    /// Channel for each token with waiting requests, which is closed when the token is revoked.
    pub(crate) revocations: RefCell<HashMap<String, watch::Sender<()>>>,
}

/// Description of the reply to a request.
pub(crate) struct ExpectedReply<'a> {
    /// Response topic, with the prefix of its tenant or mount point.
    pub topic: SubscriptionBuf,
    pub correlation_data: &'a [u8],
    /// Whether the request is published on its own response topic.
    pub gets_own_request: bool,
    /// Tenant that pays for the memory of the reply.
    pub tenant: Option<String>,
}

/// Subscription of one request to its reply. Dropping it ends the subscription.
pub(crate) struct ReplySubscription<'a> {
    requests: &'a WaitingRequests,
    topic: Rc<ResponseTopic>,
    key: WaiterKey,
    reply: oneshot::Receiver<Result<ReceivedReply, ReplyError>>,
}

/// Reply to a request.
pub(crate) struct ReceivedReply {
    pub message: Message,
    /// Memory for the message and its HTTP response; `None` for a small reply.
    pub reservation: Option<Reservation>,
}

/// Reason why a request doesn't get its reply.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum ReplyError {
    #[error("the reply exceeds {MAX_REPLY_BYTES} bytes or {MAX_REPLY_PROPERTIES} user properties")]
    TooLarge,
    #[error("{0} has no room for the reply")]
    NoRoom(Shortage),
    #[error("the node is stopping")]
    Stopping,
}

struct ResponseTopic {
    name: Arc<str>,
    receiver: ObserverHandle,
    waiters: Arc<Waiters>,
}

/// Requests that wait on one topic. Locked to add and remove a request, and for each message on the topic.
type Waiters = Mutex<BTreeMap<WaiterKey, Waiter>>;
/// Correlation data of a request, and a unique number.
type WaiterKey = (Arc<[u8]>, u64);

struct Waiter {
    gets_own_request: bool,
    tenant: Option<String>,
    reply: oneshot::Sender<Result<ReceivedReply, ReplyError>>,
}

impl WaitingRequests {
    /// Creates the empty tables.
    pub fn new(router: &Arc<Router>, admissions: &Arc<Admissions>) -> Self {
        WaitingRequests {
            router: router.clone(),
            budget: Budget::new(router.large_packets().clone(), admissions.clone()),
            topics: RefCell::default(),
            revocations: RefCell::default(),
        }
    }

    /// Returns the number of publish requests that are not answered yet.
    pub fn count(&self) -> u32 {
        self.budget.requests()
    }

    /// Gives the publish request on a connection a reservation, unless it has one.
    pub(crate) fn reserve(
        &self,
        place: &Place,
        caller: &Caller,
        body_bytes: usize,
    ) -> Result<(), Shortage> {
        if !place.is_reserved() {
            let tenant = caller.tenant.as_deref();
            let bytes = place.head_bytes() + body_bytes;
            place.hold(self.budget.reserve_request(tenant, bytes)?);
        }
        Ok(())
    }

    /// Subscribes to the new messages on a response topic.
    pub(crate) fn subscribe(&self, expected: ExpectedReply<'_>) -> ReplySubscription<'_> {
        let topic = self.find_or_add(expected.topic);
        let key: WaiterKey = (
            expected.correlation_data.into(),
            self.router.next_unique_id(),
        );
        let (sender, reply) = oneshot::channel();
        let waiter = Waiter {
            gets_own_request: expected.gets_own_request,
            tenant: expected.tenant,
            reply: sender,
        };
        topic.waiters.lock().insert(key.clone(), waiter);
        ReplySubscription {
            requests: self,
            topic,
            key,
            reply,
        }
    }

    fn find_or_add(&self, subscription: SubscriptionBuf) -> Rc<ResponseTopic> {
        let mut topics = self.topics.borrow_mut();
        let name = subscription.shared_text().clone();
        if let Some(topic) = topics.get(&name).and_then(Weak::upgrade) {
            return topic;
        }
        let waiters = Arc::<Waiters>::default();
        let receive = {
            let waiters = waiters.clone();
            let budget = self.budget.clone();
            move |message: &Message| deliver(&waiters, &budget, message)
        };
        let topic = Rc::new(ResponseTopic {
            name: name.clone(),
            receiver: self.router.receive(subscription, receive),
            waiters,
        });
        topics.insert(name, Rc::downgrade(&topic));
        topic
    }
}

impl ReplySubscription<'_> {
    /// Waits until a reply reaches this request from any node, as a client waits for SUBACK.
    pub async fn wait_until_announced(&self) {
        self.topic.receiver.wait_until_announced().await;
    }

    /// Waits for the reply.
    pub async fn receive(&mut self) -> Result<ReceivedReply, ReplyError> {
        tokio::select! {
            biased;
            Ok(reply) = &mut self.reply => reply,
            () = self.requests.router.wait_for_shutdown() => Err(ReplyError::Stopping),
        }
    }
}

impl Drop for ReplySubscription<'_> {
    fn drop(&mut self) {
        self.topic.waiters.lock().remove(&self.key);
        if Rc::strong_count(&self.topic) == 1 {
            self.requests.topics.borrow_mut().remove(&self.topic.name);
        }
    }
}

/// Passes a message to the requests that it answers, and returns whether there are any. Runs on any thread.
fn deliver(waiters: &Waiters, budget: &Arc<Budget>, message: &Message) -> bool {
    let properties = message.properties();
    // A message without correlation data, as from an MQTT 3 client, answers all requests.
    let keys = match properties.correlation_data().map(Arc::<[u8]>::from) {
        Some(data) => (Included((data.clone(), 0)), Included((data, u64::MAX))),
        None => (Unbounded, Unbounded),
    };
    let may_be_request = properties.response_topic().is_some();
    let answered: Vec<_> = waiters
        .lock()
        .extract_if(keys, |_, waiter| {
            !(may_be_request && waiter.gets_own_request)
        })
        .collect();
    if answered.is_empty() {
        return false;
    }
    let bytes = memory_bytes(message);
    for (_, waiter) in answered {
        let reply = bytes.and_then(|bytes| {
            let tenant = waiter.tenant.as_deref();
            let reserved =
                (bytes > INCLUDED_REPLY_BYTES).then(|| budget.reserve_reply(tenant, bytes));
            Ok(ReceivedReply {
                message: message.clone(),
                reservation: reserved.transpose().map_err(ReplyError::NoRoom)?,
            })
        });
        // The request may just have ended.
        let _ = waiter.reply.send(reply);
    }
    true
}

/// Returns the memory that a reply and its HTTP response need.
fn memory_bytes(message: &Message) -> Result<u64, ReplyError> {
    let bytes = message.content_bytes();
    if bytes > MAX_REPLY_BYTES || message.visible_user_properties().count() > MAX_REPLY_PROPERTIES {
        return Err(ReplyError::TooLarge);
    }
    // JSON needs six bytes for a control character, and at most two for any other byte.
    let properties = message.encoded_forwarded_properties();
    let content = message.payload().iter().chain(properties);
    let controls = content.filter(|byte| byte.is_ascii_control()).count();
    Ok((3 * bytes + 4 * controls) as u64)
}

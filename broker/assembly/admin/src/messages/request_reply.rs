//! Requests of `publish` that wait for a reply (MQTT 5, 4.10).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::messages::{Publish, Published, ReplyMessage, UserProperty};
use dunlin_auth::generate_password;
use dunlin_config::Config;
use dunlin_metrics::Counter;
use dunlin_router::{NODE_ISOLATED, ServiceState};
use dunlin_session::Message;
use dunlin_topic::{SubscriptionBuf, tenant};
use futures_util::future::{join_all, select_all};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until, timeout};

use super::payload::payload_excerpt;
use crate::call::Call;
use crate::context::Admin;
use crate::context::waiting_requests::{
    ExpectedReply, ReceivedReply, ReplyError, ReplySubscription,
};
use crate::http::budget::Shortage;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer, Reply};

/// Time limit for the subscription to a response topic.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a reply if all counted subscribers have dropped the request. A device on another node may have replied
/// and left before that node counted, and its reply may still be on the way.
const UNCOUNTED_REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Gives a request a random response topic and correlation data, unless it has its own.
pub fn add_defaults(request: &mut Publish) -> Answer<()> {
    // An ID that is as hard to guess as a password keeps other devices from forging the reply.
    let generated = generate_password().map_err(|error| not_published(&error.to_string()))?;
    let id = generated.password;
    request
        .response_topic
        .get_or_insert_with(|| format!("replies/{id}"));
    request.correlation_data.get_or_insert(id);
    Ok(())
}

/// Returns the topics on which a message to the Response Topic of a request can arrive: with the prefix of the tenant that
/// gets the request, or else unchanged and behind each mount point that contains the request's topic.
pub fn reply_topics(config: &Config, request: &Publish) -> BTreeSet<String> {
    let Some(topic) = &request.response_topic else {
        return BTreeSet::new();
    };
    if let Some(name) = tenant::of(&request.topic) {
        return BTreeSet::from([tenant::topic(name, topic)]);
    }
    // Clients without a mount point may get the request too, so the Response Topic itself can't be adapted.
    let mut topics = BTreeSet::from([topic.clone()]);
    for listener in &config.listeners {
        if request.topic.starts_with(listener.mount_point.as_str()) {
            topics.insert(format!("{}{topic}", listener.mount_point));
        }
    }
    topics
}

/// Removes the topics that the caller may not read.
///
/// # Errors
/// An error response, if the caller may read none of them.
pub fn keep_permitted(caller: &Caller, topics: &mut BTreeSet<String>) -> Answer<()> {
    let mut refusal = Ok(());
    topics.retain(|topic| {
        refusal = caller.check_topics(topic);
        refusal.is_ok()
    });
    if topics.is_empty() { refusal } else { Ok(()) }
}

/// Subscribes to `reply_topics`, which must not be empty, runs `publish`, and waits for the first reply.
pub async fn publish_and_wait(
    call: &Call,
    request: &Publish,
    reply_topics: BTreeSet<String>,
    reply_timeout: Duration,
    publish: impl Future<Output = Answer<Published>>,
) -> Answer<Published> {
    let Call { admin, caller, .. } = call;
    let Some(place) = &call.place else {
        return Err(not_published("other nodes cannot wait for replies here"));
    };
    let requests = &admin.waiting_requests;
    if let Err(shortage) = requests.reserve(place, caller, call.body.len()) {
        count_shortage(admin, shortage);
        let what = format!(
            "nothing was published: {shortage} has no room for more requests that wait for replies on this node"
        );
        return Err(reply::error(ErrorCode::RateLimited, &what));
    }
    if admin.router.is_shutting_down() {
        return Err(not_published(&ReplyError::Stopping.to_string()));
    }
    if admin.router.service_state(admin.router.now().monotonic) == ServiceState::Expired {
        return Err(not_published(NODE_ISOLATED));
    }
    let correlation_data = request.correlation_data.as_deref().unwrap_or_default();
    let mut subscriptions = Vec::new();
    for topic in reply_topics {
        subscriptions.push(
            requests.subscribe(ExpectedReply {
                gets_own_request: topic == request.topic,
                topic: SubscriptionBuf::new(topic)
                    .map_err(|error| reply::bad_request(&format!("response_topic: {error}")))?,
                correlation_data: correlation_data.as_bytes(),
                tenant: caller.tenant.clone(),
            }),
        );
    }
    let announcements = subscriptions.iter().map(|one| one.wait_until_announced());
    let announced = timeout(SUBSCRIBE_TIMEOUT, join_all(announcements)).await;
    announced.map_err(|_| not_published("timeout while subscribing to the reply"))?;
    admin.tokens.check(caller)?;

    let mut published = publish.await?;
    published.reply = Some(None);
    let wait = if published.matched > published.dropped {
        reply_timeout
    } else if published.matched > 0 && admin.router.cluster().is_some() {
        reply_timeout.min(UNCOUNTED_REPLY_TIMEOUT)
    } else {
        return Ok(published);
    };

    let deadline = Instant::now() + wait;
    place.set_reply_deadline(deadline);
    let received = tokio::select! {
        biased;
        received = first_reply(&mut subscriptions) => Some(received),
        () = sleep_until(deadline) => None,
        () = place.wait_until_closed() => None,
        () = wait_for_revocation(admin, caller) => None,
    };
    admin.tokens.check(caller)?;
    let received = received.transpose().map_err(|error| {
        if let ReplyError::NoRoom(shortage) = error {
            count_shortage(admin, shortage);
        }
        let what = format!("the message was published, but its reply cannot be received: {error}");
        reply::error(ErrorCode::NoAnswer, &what)
    })?;
    if let Some(received) = received {
        published.reply = Some(Some(describe(&received.message)));
        if let Some(reservation) = received.reservation {
            place.hold(reservation);
        }
    }
    Ok(published)
}

async fn first_reply(
    subscriptions: &mut [ReplySubscription<'_>],
) -> Result<ReceivedReply, ReplyError> {
    let replies = subscriptions.iter_mut().map(|one| Box::pin(one.receive()));
    let (first, ..) = select_all(replies).await;
    first
}

/// Waits until the caller loses its access. All requests with the same token share one task that checks it.
async fn wait_for_revocation(admin: &Rc<Admin>, caller: &Caller) {
    // The task may have been started for an earlier role of the token, so its end is only a hint.
    while admin.tokens.still_admit(caller) {
        let _ = watch_token(admin, caller).changed().await;
    }
}

/// Returns a channel that is closed when the caller's token is revoked.
fn watch_token(admin: &Rc<Admin>, caller: &Caller) -> watch::Receiver<()> {
    let token = caller.token.as_ref().map_or("", |token| token.reveal());
    let mut revocations = admin.waiting_requests.revocations.borrow_mut();
    if let Some(sender) = revocations.get(token) {
        return sender.subscribe();
    }
    let (sender, receiver) = watch::channel(());
    let token = token.to_owned();
    revocations.insert(token.clone(), sender.clone());
    let admin = admin.clone();
    let caller = caller.clone();
    spawn_local(async move {
        tokio::select! {
            () = admin.tokens.wait_for_revocation(&caller) => {}
            () = sender.closed() => {}
        }
        let revocations = &admin.waiting_requests.revocations;
        revocations.borrow_mut().remove(&token);
    });
    receiver
}

fn describe(message: &Message) -> ReplyMessage {
    let payload = message.payload();
    let user_properties = message
        .visible_user_properties()
        .map(|(name, value)| UserProperty {
            name: name.into(),
            value: value.into(),
        });
    ReplyMessage {
        topic: message.topic().into(),
        content: payload_excerpt(payload, payload.len()),
        content_type: message.properties().content_type().map(Into::into),
        user_properties: user_properties.collect(),
    }
}

/// Counts a request or reply for which the node has no room, and logs a decreasing part of them.
fn count_shortage(admin: &Admin, shortage: Shortage) {
    let dispatch = admin.dispatch.borrow();
    let counters = dispatch.counters();
    counters.add(Counter::HttpRequestsOverLimit, 1);
    let total = counters.get(Counter::HttpRequestsOverLimit);
    if total.is_power_of_two() {
        tracing::warn!(
            limit = %shortage,
            total,
            waiting = admin.waiting_requests.count(),
            "no room for an HTTP request that waits for a reply, or for its reply; refusing it"
        );
    }
}

fn not_published(cause: &str) -> Reply {
    let what = format!("nothing was published: {cause}");
    reply::error(ErrorCode::Unavailable, &what)
}

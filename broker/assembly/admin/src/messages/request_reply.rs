//! Requests of `publish` that wait for a reply (MQTT 5, 4.10).

use std::rc::Rc;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::messages::{Publish, Published, ReplyMessage, UserProperty};
use dunlin_auth::generate_password;
use dunlin_metrics::Counter;
use dunlin_router::{NODE_ISOLATED, ServiceState};
use dunlin_session::Message;
use dunlin_topic::{SubscriptionBuf, tenant};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until, timeout};

use super::payload::payload_excerpt;
use crate::call::Call;
use crate::context::Admin;
use crate::context::waiting_requests::{ExpectedReply, ReplyError};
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

/// Subscribes to the response topic, runs `publish`, and waits for the reply.
pub async fn publish_and_wait(
    call: &Call,
    request: &Publish,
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
    let topic = full_response_topic(request);
    let correlation_data = request.correlation_data.as_deref().unwrap_or_default();
    let mut subscription = requests.subscribe(ExpectedReply {
        gets_own_request: topic == request.topic,
        topic: SubscriptionBuf::new(topic)
            .map_err(|error| reply::bad_request(&format!("response_topic: {error}")))?,
        correlation_data: correlation_data.as_bytes(),
        tenant: caller.tenant.clone(),
    });
    let announced = timeout(SUBSCRIBE_TIMEOUT, subscription.wait_until_announced()).await;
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
        received = subscription.receive() => Some(received),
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

/// Returns the response topic with the prefix of the tenant that gets the request.
pub fn full_response_topic(request: &Publish) -> String {
    let topic = request.response_topic.as_deref().unwrap_or_default();
    match tenant::of(&request.topic) {
        Some(name) => tenant::topic(name, topic),
        None => topic.into(),
    }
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

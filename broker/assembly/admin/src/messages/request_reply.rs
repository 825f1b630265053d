//! Requests of `publish` that wait for a reply (MQTT 5, 4.10).

use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::messages::{Publish, Published, ReplyMessage};
use dunlin_auth::generate_password;
use dunlin_codec::{Properties, ReasonCode};
use dunlin_topic::tenant;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::payload::payload_excerpt;
use super::reply_subscriber::ReplySubscriber;
use crate::call::Call;
use crate::http::reply::{self, Answer, Reply};
use crate::tenant_scope::shares::Slots;

/// Time limit for the subscription to a response topic.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of waiting requests. Each one occupies a connection to the admin address, and health checks need some
/// of those that event streams leave.
const MAX_WAITING: usize = 32;

static WAITING: Semaphore = Semaphore::const_new(MAX_WAITING);
static TENANT_WAITING: Slots = Slots::new("requests that wait for replies", MAX_WAITING);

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
    let _slot = TENANT_WAITING.take(call.caller.tenant.as_deref())?;
    let Ok(_permit) = WAITING.try_acquire() else {
        let what = format!(
            "nothing was published: {MAX_WAITING} requests already wait for replies on this node"
        );
        return Err(reply::error(ErrorCode::RateLimited, &what));
    };
    let topic = full_response_topic(request);
    let subscribed = ReplySubscriber::subscribe(&call.admin.mqtt_endpoint, &topic);
    let mut subscriber = match timeout(SUBSCRIBE_TIMEOUT, subscribed).await {
        Ok(Ok(subscriber)) => subscriber,
        Ok(Err(error)) => return Err(not_published(&error.to_string())),
        Err(_) => return Err(not_published("timeout while subscribing to the reply")),
    };
    call.admin.tokens.check(&call.caller)?;

    let mut published = publish.await?;
    published.reply = Some(None);
    let gets_own_request = topic == request.topic;
    if gets_own_request && published.matched > 0 {
        published.matched -= 1;
        if published.matched == 0 {
            published.reason_code = ReasonCode::NoMatchingSubscribers as u8;
        }
    }
    if published.matched <= published.dropped {
        return Ok(published);
    }

    let found = subscriber.find_message(|message| {
        let is_request = gets_own_request && message.properties.response_topic().is_some();
        let is_reply = !is_request && correlates(request, message.properties);
        is_reply.then(|| ReplyMessage {
            topic: message.topic.into(),
            content: payload_excerpt(message.payload, message.payload.len()),
            content_type: message.properties.content_type().map(Into::into),
        })
    });
    let found = timeout(reply_timeout, found).await.ok().transpose();
    call.admin.tokens.check(&call.caller)?;
    published.reply = Some(found.map_err(|error| {
        let what = format!("the message was published, but its reply cannot be received: {error}");
        reply::error(ErrorCode::NoAnswer, &what)
    })?);
    Ok(published)
}

/// Returns the response topic with the prefix of the tenant that gets the request.
fn full_response_topic(request: &Publish) -> String {
    let topic = request.response_topic.as_deref().unwrap_or_default();
    match tenant::of(&request.topic) {
        Some(name) => tenant::topic(name, topic),
        None => topic.into(),
    }
}

/// Returns whether a message has the correlation data of the request, or none, as all messages of MQTT 3 clients.
fn correlates(request: &Publish, message: Properties<'_>) -> bool {
    let expected = request.correlation_data.as_deref().unwrap_or_default();
    let actual = message.correlation_data();
    actual.is_none_or(|data| data == expected.as_bytes())
}

fn not_published(cause: &str) -> Reply {
    let what = format!("nothing was published: {cause}");
    reply::error(ErrorCode::Unavailable, &what)
}

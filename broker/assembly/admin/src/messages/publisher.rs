//! Publishes messages on behalf of the broker.

use std::rc::Rc;
use std::time::Duration;

use dunlin_api::{ErrorCode, messages};
use dunlin_connection::{SampleBatch, TopicSample};
use dunlin_router::{Publication, Published};
use futures_util::future::try_join;
use tokio::time::timeout;

use super::readers::{self, Unreported};
use crate::context::Admin;
use crate::http::reply::{self, Reply};

/// Time limit for storing a message that an operator publishes.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Publishes a message like [`publish_as_operator`], and returns the numbers of its subscribers on all nodes.
///
/// # Errors
/// An error response, if the disk is too slow or fails.
pub async fn publish_and_count(
    admin: &Rc<Admin>,
    message: Publication<'_>,
) -> Result<messages::Published, Reply> {
    // The count starts first, because a subscriber may leave when it gets the message.
    let count = async { Ok(readers::count(admin, &message).await) };
    // Boxed, so that requests stay small while they wait for replies.
    let both = Box::pin(try_join(count, publish_as_operator(admin, message)));
    let (mut unreported, published) = both.await?;
    if published.is_refused {
        unreported = Unreported::default();
    }
    let (matched, dropped) = unreported.add_to(published.matched, published.full);
    Ok(messages::Published {
        matched,
        dropped,
        reason_code: published.reason() as u8,
        ..messages::Published::default()
    })
}

/// Publishes a message on behalf of the broker and waits until it is stored.
///
/// # Errors
/// An error response, if the disk is too slow or fails.
pub async fn publish_as_operator(
    admin: &Admin,
    message: Publication<'_>,
) -> Result<Published, Reply> {
    let unavailable = |what| Err(reply::error(ErrorCode::Unavailable, what));
    let published = {
        let mut dispatch = admin.dispatch.borrow_mut();
        let published = dispatch.publish(message);
        dispatch.flush();
        published
    };
    let Ok(published) = published else {
        return unavailable("too many changes are waiting to be written to disk: try again later");
    };
    let published = published.wait_until_queued_for_all().await;
    let mut batch = SampleBatch::default();
    batch.push(TopicSample {
        topic: message.topic.as_str(),
        client_id: "",
        payload: message.payload,
        payload_bytes: message.payload.len(),
        qos: message.qos,
        retain: message.retain,
        at: admin.router.now().wall,
        weight: 1,
    });
    admin.topic_history.add(&batch);
    let committed = admin.router.wait_for_commit(published.commit);
    match timeout(COMMIT_TIMEOUT, committed).await {
        Ok(()) => Ok(published),
        Err(_) => unavailable(
            "timeout while storing the message: subscribers may have received it, but a restart may lose it",
        ),
    }
}

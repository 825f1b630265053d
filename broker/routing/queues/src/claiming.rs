//! Claims the session of a queue, stream or partition for this node, and runs its host while the session is here.

use std::rc::Rc;

use dunlin_router::Router;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep};

use crate::definition::FeedId;
use crate::feeds::Feeds;
use crate::host::{CHECK_INTERVAL, HostContext};
use crate::link::{FrameToConsumer, Peer};
use crate::management::Reply;
use crate::placement::Placement;
use crate::threads::StopReason;

/// Backoff factor for moving a queue or stream to another node. If a failed attempt has interrupted the service for a
/// time T, the next attempt starts no earlier than T times this factor later.
const FAILED_MOVE_BACKOFF_FACTOR: u32 = 4;

/// Address for the new requests that consumers and operators send to one queue or stream. While this value exists,
/// [`Feeds::hosted`] lists the queue or stream as served by this node.
struct Inbox<'a> {
    feeds: &'a Feeds,
    id: &'a FeedId,
}

impl<'a> Inbox<'a> {
    fn open(feeds: &'a Feeds, id: &'a FeedId) -> (Self, UnboundedReceiver<Peer>) {
        let (sender, links) = unbounded_channel();
        feeds.0.hosts.lock().insert(id.clone(), sender);
        (Inbox { feeds, id }, links)
    }
}

impl Drop for Inbox<'_> {
    fn drop(&mut self) {
        self.feeds.0.hosts.lock().remove(self.id);
    }
}

/// Serves a queue or stream whenever the session that stores its messages is on this node. Returns when the queue or
/// stream is no longer declared and no node has its session.
pub(crate) async fn run<P: Placement>(context: Rc<HostContext<P>>, id: FeedId) {
    let client_id = id.client_id();
    let dead_letters = id.dead_letters_client_id();
    let HostContext {
        feeds,
        router,
        placement,
        ..
    } = &*context;
    feeds.0.followed.lock().insert(id.clone());
    let mut stopped_at = None::<Instant>;
    let mut inbox = None;
    let is_wanted = || feeds.definition_of(&id).is_some() || router.session(&client_id).is_some();
    // A session on another node may be moving here, although it has lost its definition.
    while placement.is_session_on_other_node(&client_id) || is_wanted() {
        let mut is_claimed = false;
        let may_claim = placement.is_session_on_other_node(&client_id)
            || !would_change_partitioning(router, &id);
        if router.supports_feeds() && may_claim && is_wanted() {
            is_claimed =
                try_claim_sessions_for_this_node(placement, &client_id, dead_letters.as_deref())
                    .await;
        }
        if !is_claimed {
            inbox = None;
            if stopped_at.is_some() && placement.is_session_on_other_node(&client_id) {
                stopped_at = None;
            }
            sleep(CHECK_INTERVAL).await;
            continue;
        }
        let (address, links) = inbox.take().unwrap_or_else(|| Inbox::open(feeds, &id));
        let lost = stopped_at.take().map(|at| at.elapsed()).unwrap_or_default();
        let hosting = feeds
            .0
            .threads
            .host(id.clone(), links, FAILED_MOVE_BACKOFF_FACTOR * lost);
        let Some((ending, links)) = hosting.await else {
            return;
        };
        // The next host takes over the inbox, so that the feed doesn't vanish for operators while its definition changes.
        inbox = matches!(ending, StopReason::Outdated).then_some((address, links));
        placement.unclaim(&client_id);
        match ending {
            StopReason::Outdated => {}
            StopReason::Wanted => {
                stopped_at = Some(Instant::now());
                placement.wait_until_session_moved_away(&client_id).await;
            }
            StopReason::Deleted(requester) => {
                let mut is_deleted = true;
                for client_id in dead_letters.iter().chain([&client_id]) {
                    is_deleted = end_session(&context, client_id).await;
                    if !is_deleted {
                        break;
                    }
                }
                if is_deleted && let Some((peer, count)) = requester {
                    peer.offer(FrameToConsumer::Reply(Reply::Count(count)));
                }
            }
        }
    }
    feeds.0.followed.lock().remove(&id);
}

/// Returns whether a claim would create a session next to those of another partitioning. The definitions can lag behind
/// the stored partitions, for example while this node starts.
fn would_change_partitioning(router: &Router, id: &FeedId) -> bool {
    let stored = router.stored_partitioning(&id.whole().client_id());
    stored.is_some_and(|stored| stored != *id.partitioning())
        && router.session(&id.client_id()).is_none()
}

/// Claims the sessions of a queue or stream for this node, and returns whether it got all of them. The session with a
/// queue's dead letters always moves with the queue.
async fn try_claim_sessions_for_this_node(
    placement: &impl Placement,
    client_id: &str,
    dead_letters: Option<&str>,
) -> bool {
    let mut is_here = placement.claim(client_id).await;
    if is_here && let Some(dead_letters) = dead_letters {
        is_here = placement.claim(dead_letters).await;
        placement.unclaim(dead_letters);
    }
    if !is_here {
        placement.unclaim(client_id);
    }
    is_here
}

pub(crate) async fn end_session(context: &HostContext<impl Placement>, client_id: &str) -> bool {
    if let Err(error) = context
        .router
        .evict(&client_id.into(), &context.dispatch)
        .await
    {
        tracing::warn!(
            client_id,
            %error,
            "cannot delete the session that stores a queue or stream, so it still exists; an empty one is retried \
             automatically, otherwise repeat the delete command"
        );
        sleep(CHECK_INTERVAL).await;
        return false;
    }
    context
        .router
        .commit_now(context.router.last_recorded_log_position())
        .await;
    context.placement.release(client_id).await;
    true
}

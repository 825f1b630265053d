//! Back-pressure between nodes: requests to pause the publishers whose messages fill a queue on this node.
//!
//! Withholding confirmations would delay all publishers on the other node. A pause only affects the publishers whose
//! messages have reached a full queue. A pause expires unless this node renews it, so a lost frame or a failed node
//! blocks no publisher for long.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_peer::{Channel, Transport};
use dunlin_router::{FullQueue, QueueFillLevel, Router, Session};
use dunlin_session::SessionId;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until};

use crate::frames::messages::encode_pause;

/// Time for which a publisher waits after a request to pause.
pub(crate) const PAUSE_DURATION: Duration = Duration::from_secs(1);
/// Interval at which requests to pause publishers are sent to their nodes again, before the pauses expire. Stalled
/// subscribers are detected at the same interval.
pub(crate) const PAUSE_RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of publishers in one frame.
const MAX_PUBLISHERS_PER_FRAME: usize = 4096;

/// Report that a message from another node has filled a queue.
pub(super) struct QueueFilledByRemotePublisher {
    pub session: Arc<Session>,
    pub node: NodeId,
    /// Number of the publisher's session on its node.
    pub publisher: u64,
}

/// Full queue, and the publishers that are paused for it.
struct QueueWithPausedPublishers {
    session: Arc<Session>,
    /// Fill level that was last reported to the nodes of the publishers.
    level: QueueFillLevel,
    publishers: BTreeMap<NodeId, BTreeSet<u64>>,
}

struct RemotePublisherPauses {
    router: Arc<Router>,
    transport: Arc<dyn Transport>,
    // Full session queues with paused publishers. The number of entries is bounded, because each paused publisher has
    // added a message beyond a queue's normal limit, and the number of such messages is limited.
    queues: BTreeMap<SessionId, QueueWithPausedPublishers>,
}

/// Pauses the publishers in `filled` until their queues have space again. Returns when the channel is closed.
pub(super) async fn pause_publishers(
    router: Arc<Router>,
    transport: Arc<dyn Transport>,
    mut filled: UnboundedReceiver<QueueFilledByRemotePublisher>,
) {
    let queues = BTreeMap::new();
    let mut pauses = RemotePublisherPauses {
        router,
        transport,
        queues,
    };
    let mut renew_at = Instant::now();
    loop {
        let has_pauses = !pauses.queues.is_empty();
        tokio::select! {
            biased;
            () = sleep_until(renew_at), if has_pauses => {
                renew_at = Instant::now() + PAUSE_RENEWAL_INTERVAL;
                pauses.renew();
            }
            next = filled.recv() => match next {
                Some(queue) => pauses.add(queue),
                None => return,
            },
            () = poll_fn(|context| pauses.poll_changes(context)) => {}
        }
    }
}

impl RemotePublisherPauses {
    fn add(
        &mut self,
        QueueFilledByRemotePublisher {
            session,
            node,
            publisher,
        }: QueueFilledByRemotePublisher,
    ) {
        let paused = self
            .queues
            .entry(session.id)
            .or_insert_with(|| QueueWithPausedPublishers {
                session,
                level: QueueFillLevel::Full,
                publishers: BTreeMap::new(),
            });
        if paused.publishers.entry(node).or_default().insert(publisher) {
            send(&*self.transport, node, Some(paused.level), &[publisher]);
        }
    }

    fn renew(&self) {
        for paused in self.queues.values() {
            paused.announce(&*self.transport, Some(paused.level));
        }
    }

    /// Announces the changed fill levels of queues, and forgets those with space. Ready if there was a change.
    fn poll_changes(&mut self, context: &Context<'_>) -> Poll<()> {
        let mut poll = Poll::Pending;
        self.queues.retain(|_, paused| {
            let queue = FullQueue::Local(paused.session.clone());
            let has_reached = |level, waker| queue.wait_until(&self.router, level, waker).is_some();
            let level = if !has_reached(QueueFillLevel::Full, Some(context.waker())) {
                None
            } else if has_reached(QueueFillLevel::Overflowing, None) {
                Some(QueueFillLevel::Overflowing)
            } else {
                Some(QueueFillLevel::Full)
            };
            if level != Some(paused.level) {
                paused.announce(&*self.transport, level);
                poll = Poll::Ready(());
            }
            level.map(|level| paused.level = level).is_some()
        });
        poll
    }
}

impl QueueWithPausedPublishers {
    fn announce(&self, transport: &dyn Transport, level: Option<QueueFillLevel>) {
        for (node, publishers) in &self.publishers {
            let publishers = Vec::from_iter(publishers.iter().copied());
            for part in publishers.chunks(MAX_PUBLISHERS_PER_FRAME) {
                send(transport, *node, level, part);
            }
        }
    }
}

fn send(transport: &dyn Transport, to: NodeId, level: Option<QueueFillLevel>, publishers: &[u64]) {
    // Errors are ignored: requests to pause are repeated every `PAUSE_RENEWAL_INTERVAL`, and if the request to end a
    // pause is lost, the pause expires.
    let _ = transport.send(
        to,
        Channel::Messages,
        1,
        encode_pause(level, publishers).into(),
    );
}

//! Handover of a session store when its owner stops on purpose.
//!
//! ```text
//!  owner                                        follower
//!  serves clients ────────── Prepare ─────────▶ starts a failover instance, which loads and follows the replica
//!                 ◀───────── Prepared ─────────
//!  detaches its clients, is marked as down,
//!  commits its log ───────── TakeOver ────────▶ proposes `StartFailover`: the instance owns the store
//!  disconnects clients ◀──── Moved ────────────
//! ```
//!
//! To the metadata log, a handover is a stop followed by an immediate failover. If any step fails, the owner has simply
//! stopped, and its sessions wait until it returns or a follower takes them over.

use std::io;
use std::time::Duration;

use dunlin_framing::{Frame, FrameStream};
use dunlin_meta::{Incarnation, Member, MemberStatus, NodeId, StoreId, wire_enum};
use dunlin_node::{ClusterView, FailoverRecord, Node};
use dunlin_peer::LinkStream;
use dunlin_router::Router;
use dunlin_service::Request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};

/// Maximum time for the last changes of the owner to reach the replica.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for the follower to make its failover instance the owner.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which the owner checks whether it has been marked as down.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Frame from the stopping owner of a session store to its follower.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HandoverRequest {
    /// Requests a failover instance that loads the replica of the store.
    Prepare { store: StoreId },
    /// Asks the follower to take over the store now. The stopping owner sends this once it is marked as down and the
    /// replica is complete.
    TakeOver {},
}

/// Frame from the follower to the stopping owner.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HandoverResponse {
    /// The failover instance has loaded the replica.
    Prepared {},
    /// The follower's failover instance now owns the store. `incarnation` is the store's new incarnation, a number that
    /// increases when its owner changes.
    Moved { incarnation: Incarnation },
    /// The follower has given up the handover.
    Refused { reason: String },
}

wire_enum! {
    HandoverRequest {
        1 Prepare { store }
        2 TakeOver {}
    }
    HandoverResponse {
        1 Prepared {}
        2 Moved { incarnation }
        3 Refused { reason }
    }
}

impl Frame for HandoverRequest {
    const MAX_BYTES: u32 = 64;
    const TIMEOUT: Duration = Duration::from_secs(5);
}

impl Frame for HandoverResponse {
    const MAX_BYTES: u32 = 64 << 10;
    const TIMEOUT: Duration = HandoverRequest::TIMEOUT;
}

/// Reason why a node cannot hand over its session store now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandoverObstacle {
    /// The store has no persistent sessions.
    NoSessions,
    /// The store has no complete replica. A new one may be complete within moments.
    NoReplica,
    /// Too few other nodes are ready, but one is starting.
    NodeStarting,
    /// A handover is impossible for this reason.
    Impossible(&'static str),
}

/// Returns the session store of the node `me` and the follower that can take the store over. `is_connected` returns
/// whether there is a link to a node.
///
/// # Errors
/// The handover is unnecessary, or the cluster could not serve and replicate the sessions without this machine.
pub(crate) fn handover_target(
    view: &ClusterView,
    me: NodeId,
    is_connected: impl Fn(NodeId) -> bool,
) -> Result<(StoreId, NodeId), HandoverObstacle> {
    use HandoverObstacle::{Impossible, NoReplica, NoSessions, NodeStarting};
    let state = &view.state;
    let is_ready = |member: &&Member| member.status == MemberStatus::Ready;
    let own = state.member(me).ok().filter(is_ready);
    let own = own.filter(|_| view.is_up);
    let store = own.ok_or(Impossible("this node is not ready"))?.store;
    if state.session_count(store) == 0 {
        return Err(NoSessions);
    }
    let machine = state.machine_of(me);
    let is_other = |node| node != machine && state.failover_parent(node).is_none();
    let others = state.members();
    let others = others.filter(|member| is_other(member.node.id) && is_connected(member.node.id));
    let (ready, starting): (Vec<_>, Vec<_>) = others.partition(is_ready);
    let are_enough = |members: &[&Member]| {
        let voters = members
            .iter()
            .filter(|member| view.voters.contains(&member.node.id));
        members.len() >= 2 && 2 * voters.count() > view.voters.len()
    };
    if !are_enough(&ready) {
        return Err(if are_enough(&[ready, starting].concat()) {
            NodeStarting
        } else {
            Impossible("too few other nodes are up")
        });
    }
    let mut followers = state
        .store(store)
        .into_iter()
        .flat_map(|store| store.followers.iter().copied());
    let follower =
        followers.find(|follower| ready.iter().any(|member| member.node.id == *follower));
    debug_assert_ne!(
        follower,
        Some(machine),
        "a store is handed to another machine"
    );
    Ok((store, follower.ok_or(NoReplica)?))
}

/// Handover as seen by the stopping owner of the store, after the follower has loaded the replica.
pub struct OutgoingHandover {
    store: StoreId,
    stream: FrameStream<LinkStream>,
}

impl OutgoingHandover {
    /// Asks the follower to load the replica of this node's store, and waits until it has done so. Dropping the future
    /// or its result cancels the handover.
    ///
    /// # Errors
    /// The follower refuses, or the link to it fails.
    pub(crate) async fn prepare(node: &Node, store: StoreId, follower: NodeId) -> io::Result<Self> {
        let call = node.call(follower, &Request::Handover {}).await?;
        let stream = FrameStream(call.into_stream());
        let mut handover = OutgoingHandover { store, stream };
        match handover
            .request(&HandoverRequest::Prepare { store })
            .await?
        {
            HandoverResponse::Prepared {} => Ok(handover),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Marks this node as down and moves its store to the follower's failover instance. No client may be attached to
    /// a session any more. Takes at most five seconds.
    ///
    /// # Errors
    /// The store has not moved, or the result is unknown. This node is stopping in any case.
    pub(crate) async fn complete(
        mut self,
        node: &Node,
        router: &Router,
    ) -> io::Result<FailoverRecord> {
        node.start_shutdown();
        while node.view().await.is_some() {
            sleep(POLL_INTERVAL).await;
        }
        // Acknowledgements on listeners with a lower durability have not waited for the replica.
        let committed = router.wait_for_commit(router.last_recorded_log_position());
        let timed_out = |_| io::Error::other("the node with the replica did not respond in time");
        timeout(COMMIT_TIMEOUT, committed)
            .await
            .map_err(timed_out)?;
        let moved = timeout(MOVE_TIMEOUT, self.request(&HandoverRequest::TakeOver {})).await;
        match moved.map_err(timed_out)?? {
            HandoverResponse::Moved { incarnation } => Ok(FailoverRecord {
                store: self.store,
                since: incarnation,
            }),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    async fn request(&mut self, request: &HandoverRequest) -> io::Result<HandoverResponse> {
        self.stream.send(request).await?;
        // The callers limit the time. Loading a replica may take most of `drain_timeout`.
        match self.stream.receive_within(None).await? {
            HandoverResponse::Refused { reason } => Err(io::Error::other(reason)),
            response => Ok(response),
        }
    }
}

/// Handover as seen by the follower. `S` is the stream from the stopping owner.
pub(crate) struct IncomingHandover<S>(pub FrameStream<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> IncomingHandover<S> {
    /// Reads the owner's request, and returns the store to take over.
    ///
    /// # Errors
    /// The stream has ended, or this node is not a follower of the store.
    pub async fn receive(&mut self, node: &Node) -> io::Result<StoreId> {
        let HandoverRequest::Prepare { store } = self.0.receive().await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let view = node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        let record = view.state.store(store);
        if !record.is_some_and(|record| record.followers.contains(&node.id())) {
            return Err(io::Error::other("this node has no complete replica"));
        }
        Ok(store)
    }

    /// Awaits `loaded`, reports to the owner that the replica is loaded, and waits until the owner has stopped serving.
    ///
    /// # Errors
    /// Loading has failed, or the owner has cancelled the handover.
    pub async fn stand_by(
        &mut self,
        loaded: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let cancelled = || io::Error::other("the stopping node has cancelled the handover");
        tokio::select! {
            biased;
            _ = self.0.receive_within::<HandoverRequest>(None) => return Err(cancelled()),
            loaded = loaded => loaded?,
        }
        self.respond(&HandoverResponse::Prepared {}).await;
        match self.0.receive_within(None).await {
            Ok(HandoverRequest::TakeOver {}) => Ok(()),
            _ => Err(cancelled()),
        }
    }

    /// Tells the owner that its store has moved.
    pub async fn notify_owner_that_store_moved(&mut self, node: &Node, store: StoreId) {
        // If another node has proposed the failover, this node may not have applied the entry yet.
        let moved = async {
            loop {
                let state = node.view().await?.state;
                let record = state.store(store)?;
                if state.failover_parent(record.owner) == Some(node.id()) {
                    return Some(record.incarnation);
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        if let Ok(Some(incarnation)) = timeout(MOVE_TIMEOUT, moved).await {
            self.respond(&HandoverResponse::Moved { incarnation }).await;
        }
    }

    /// Tells the owner why this node gives up the handover.
    pub async fn refuse(&mut self, reason: String) {
        self.respond(&HandoverResponse::Refused { reason }).await;
    }

    async fn respond(&mut self, response: &HandoverResponse) {
        // If the stream has ended, the owner stops without the response.
        let _ = self.0.send(response).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::expect_kinds;

    #[test]
    fn handover_frames_have_the_bytes_of_version_2() {
        let store = StoreId::new(2).expect("not 0");
        expect_kinds(&[
            (HandoverRequest::Prepare { store }, "01 02"),
            (HandoverRequest::TakeOver {}, "02"),
        ]);
        let (incarnation, reason) = (Incarnation(200), "no".to_owned());
        expect_kinds(&[
            (HandoverResponse::Prepared {}, "01"),
            (HandoverResponse::Moved { incarnation }, "02 c8 01"),
            (HandoverResponse::Refused { reason }, "03 'no'"),
        ]);
    }
}

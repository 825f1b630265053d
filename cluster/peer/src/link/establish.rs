//! Establishes a link between two nodes. Both nodes may try at the same time, but only one attempt is kept.
//!
//! The initiator opens the control connection first, then the other connections with the same link ID. If two attempts
//! collide, the one of the node with the lower ID wins: after sending its hello, that node refuses the peer's attempt,
//! and the peer abandons its own. If the node with the lower ID hasn't sent a hello yet, it accepts the peer's attempt
//! instead.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::endpoints::close_reason::{CloseReason, LinkError};
use crate::endpoints::connection::{COMPLETION_TIMEOUT, CONNECTION_COUNT, CONTROL_CONNECTION};
use crate::link::dial::dial;
use crate::link::link_connection::{LinkConnection, LinkConnections};
use crate::link::local::{LocalNode, random_u64};
use crate::link::peer::Peer;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Delay before an attempt to connect to a peer: none at first, then 100 ms, doubled after each failed attempt and each
/// short link, up to 2 s.
#[derive(Clone, Copy, Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    pub fn increase(&mut self) {
        self.0 = (self.0 * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
    }

    /// Returns 50 to 150 % of the delay, depending on `random`, so that two nodes don't keep connecting to each other
    /// at the same time.
    fn with_jitter(self, random: u64) -> Duration {
        let part = f64::from(random as u32) / f64::from(u32::MAX);
        self.0.mul_f64(0.5 + part)
    }
}

/// Waits until there is a link to `peer`, whichever node initiates it.
pub(crate) async fn establish_link(
    local: &LocalNode,
    peer: &Peer,
    incoming: &mut mpsc::Receiver<LinkConnection>,
    mut incoming_control: Option<LinkConnection>,
    backoff: &mut Backoff,
) -> LinkConnections {
    loop {
        let outcome = match incoming_control.take() {
            Some(control) => accept_link(local, control, incoming).await,
            None => attempt(local, peer, incoming, *backoff).await,
        };
        let link = match outcome {
            Attempt::Finished(link) => link,
            Attempt::Arrived(control) => {
                incoming_control = Some(control);
                continue;
            }
        };
        match link {
            Ok(link) => return link,
            // The peer refused the attempt of this node, normally because the peer's own attempt is kept and about to
            // arrive.
            Err(LinkError::Duplicate) => {}
            Err(LinkError::Refused(refusal)) => {
                peer.record_failure(refusal.to_string(), Some(refusal))
            }
            Err(LinkError::Other(reason)) => peer.record_failure(reason, None),
        }
        backoff.increase();
    }
}

enum Attempt {
    Finished(Result<LinkConnections, LinkError>),
    /// The peer connected to this node, and its attempt is kept instead of the current one. Contains the peer's control
    /// connection.
    Arrived(LinkConnection),
}

async fn attempt(
    local: &LocalNode,
    peer: &Peer,
    incoming: &mut mpsc::Receiver<LinkConnection>,
    backoff: Backoff,
) -> Attempt {
    let sent_hello = AtomicBool::new(false);
    let mut dial = pin!(async {
        tokio::select! {
            () = sleep(backoff.with_jitter(random_u64())) => {}
            () = peer.addresses_changed.notified() => {}
        }
        dial(local, peer, &sent_hello).await
    });
    loop {
        tokio::select! {
            link = &mut dial => return Attempt::Finished(link),
            Some(part) = incoming.recv() => {
                if part.hello.connection != CONTROL_CONNECTION {
                    // This connection belongs to an attempt that the peer has abandoned, so drop the connection.
                } else if local.node() < peer.node && sent_hello.load(Relaxed) {
                    CloseReason::Duplicate.close(&part.connection);
                } else {
                    return Attempt::Arrived(part);
                }
            }
        }
    }
}

/// Accepts a link that the peer initiates: waits until all connections of the link have arrived.
async fn accept_link(
    local: &LocalNode,
    control: LinkConnection,
    incoming: &mut mpsc::Receiver<LinkConnection>,
) -> Attempt {
    let control_connection = control.connection.clone();
    let collect = async {
        let mut parts: [Option<LinkConnection>; CONNECTION_COUNT] = Default::default();
        let link = control.hello.link;
        let mut next = Some(control);
        while parts.iter().any(Option::is_none) {
            let part = match next.take() {
                Some(part) => Some(part),
                None => incoming.recv().await,
            };
            let mut part = part.ok_or("peer was removed from the cluster")?;
            let number = part.hello.connection;
            if part.hello.link != link {
                if number != CONTROL_CONNECTION {
                    continue;
                }
                // The peer abandoned its attempt to establish a link and started another. The time limit and the
                // control connection of the abandoned attempt must not end the new one.
                return Ok(Attempt::Arrived(part));
            }
            if let Some(place) = parts.get_mut(usize::from(number)) {
                part.reply(&local.hello(link, number)).await?;
                *place = Some(part);
            }
        }
        let connections = parts.into_iter().flatten().collect();
        Ok::<_, LinkError>(Attempt::Finished(Ok(connections)))
    };
    let collected = tokio::select! {
        collected = timeout(COMPLETION_TIMEOUT, collect) => {
            collected.unwrap_or_else(|_| Err("peer did not open all connections of the link in time".into()))
        }
        _ = control_connection.closed() => Err(LinkError::from_connection(&control_connection)),
    };
    collected.unwrap_or_else(|error| Attempt::Finished(Err(error)))
}

//! Connections between nodes for delivering queued messages, see `queues.rs`.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{NodeId, StoreId};
use dunlin_router::{Router, Session};
use dunlin_service::Request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::messages::link::{Link, Stage};
use crate::node::Node;
use crate::serving::queues::connect_servers;

/// Name of the internal MQTT listener at which other nodes deliver and fetch queued messages.
pub const NODE_LISTENER: &str = "$node";
/// Interval between checks which nodes are up and whether the queues for them are empty.
const TICK: Duration = Duration::from_millis(100);
/// Pause before connecting to a node again after the connection for queued messages has closed.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Delivers the messages that this node has queued for other nodes, and receives theirs. Never returns.
///
/// Each queue is an MQTT session, so this joins the local MQTT server, which `connect` connects to, with the server of
/// every node that is up. Once a node has received its queue, new messages are sent to it without queueing.
pub async fn exchange_queues<S>(
    node: Arc<Node>,
    router: Arc<Router>,
    connect: impl Fn() -> io::Result<S> + 'static,
) where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let connect = Rc::new(connect);
    let connected: Rc<RefCell<HashSet<NodeId>>> = Rc::default();
    loop {
        router.ticks().next_poll(TICK).await;
        let Some(own) = node.store_id() else {
            continue;
        };
        for (other, store) in node.live_peers() {
            if let Some(link) = node.link(other) {
                resume_direct_delivery(&link, &router).await;
            }
            // Without a lease, this node doesn't connect. A failover instance may be serving this node's store, and
            // each attempt would end the instance's connection.
            if !router.may_serve(router.now().monotonic) {
                // The return of the lease causes no event.
                router.ticks().note_activity();
                continue;
            }
            // Of two nodes, only the one with the lower store ID connects, because a newer
            // connection would end the older one.
            if own < store && connected.borrow_mut().insert(other) {
                let (node, connect, connected) = (node.clone(), connect.clone(), connected.clone());
                spawn_local(async move {
                    if let Err(error) = exchange_with(&node, &*connect, (own, other, store)).await {
                        tracing::debug!(node = %other, %error, "connection for queued messages closed, reconnecting");
                    }
                    sleep(RECONNECT_INTERVAL).await;
                    connected.borrow_mut().remove(&other);
                    node.ticks().note_activity();
                });
            }
        }
    }
}

/// Switches a link back from queued to direct delivery in two steps. Once the queue for its node is short, new messages
/// are held in memory instead of queued. Once no QoS 1 message is left in the queue, they are sent directly.
async fn resume_direct_delivery(link: &Link, router: &Router) {
    // Credit keeps the queue below this size under any load. New messages then wait on the link, within its window,
    // until the queue is empty, and so short a queue only delays them for a moment.
    let max_bytes = 2 * router.settings().windows.queue_bytes;
    let queue = || router.node_queue(link.store.get());
    match link.stage() {
        Stage::Down | Stage::Silent | Stage::Direct => {}
        Stage::Queued => {
            let is_short =
                |queue: Arc<Session>| queue.is_connected() && queue.usage().total.bytes < max_bytes;
            if !link.is_unresponsive() && queue().is_none_or(is_short) {
                link.start_draining();
                // Messages now take the link, so the queue may run empty before all its publishers have had a turn.
                if let Some(queue) = queue() {
                    queue.end_credit_waits();
                }
            }
        }
        Stage::Draining => {
            let queued = link.queued_count();
            let is_drained = match queue() {
                Some(queue) => queue.query_all_qos_1_messages_acknowledged().await,
                None => true,
            };
            if is_drained {
                link.finish_draining(queued);
            }
        }
    }
}

async fn exchange_with<S: AsyncRead + AsyncWrite + Unpin>(
    node: &Node,
    connect: &impl Fn() -> io::Result<S>,
    (own, other, store): (StoreId, NodeId, StoreId),
) -> io::Result<()> {
    let call = node.call(other, &Request::QueuedMessages {}).await?;
    connect_servers(connect()?, own, call.into_stream(), store).await
}

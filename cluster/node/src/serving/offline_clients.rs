//! Release of the IDs of offline clients with a persistent session, so that their coordinators keep nothing for them.
//!
//! The metadata log leads to such a session, so its ID needs no owner. The release waits until all nodes that are up
//! have applied the session's log entry: a node that hasn't would accept a clean start without ending the session. A
//! client with a delayed will, or with messages in the queues for other nodes, keeps its ID.

use std::sync::Arc;
use std::time::Duration;

use dunlin_router::Router;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::node::Node;

/// Minimum time between a disconnect and the release of its client ID. The client's last messages and its disconnect
/// event have usually reached the other nodes by then.
const DELAY: Duration = Duration::from_secs(1);
/// Number of client IDs that are released before other tasks of the thread can run.
const IDS_PER_STEP: usize = 256;

/// Action for the ID of a client that has disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Release,
    Keep,
    CheckAgain,
}

/// Gives up this node's ownership of the IDs of clients that have disconnected from a persistent session. Never returns.
pub(super) async fn release_ids_of_offline_clients(node: Arc<Node>, router: Arc<Router>) {
    let claims = node.claims();
    loop {
        let client_ids = claims.offline.take().await;
        sleep(DELAY).await;
        for step in client_ids.chunks(IDS_PER_STEP) {
            for client_id in step {
                let mut action = Action::Keep;
                // The session is examined inside `release`, which first rules out a connection that is about to attach.
                claims.release(client_id, || {
                    action = choose_action(&node, &router, client_id);
                    action != Action::Release
                });
                if action == Action::CheckAgain {
                    claims.offline.add(client_id);
                }
            }
            yield_now().await;
        }
    }
}

fn choose_action(node: &Node, router: &Router, client_id: &str) -> Action {
    // The end of a session releases its client ID.
    let Some(session) = router.session(client_id) else {
        return Action::Keep;
    };
    if !session.is_stored() || session.is_connected() {
        return Action::Keep;
    }
    // If a clean start ends the session, connections on all nodes must wait for its will and its queued messages.
    let claims = node.claims();
    if session.has_will() || claims.queued.has_messages_of(session.id) {
        return Action::Keep;
    }
    let directory = node.directory();
    let client = directory.client_hash(client_id);
    let logged = client.and_then(|client| directory.session(client));
    let Some(logged) = logged.filter(|logged| Some(logged.store) == directory.own_store()) else {
        return Action::Keep;
    };
    // A node that doesn't know the session yet only learns of it by taking the client ID from this node.
    if claims.offline.is_known_to_all_nodes(logged.generation) {
        Action::Release
    } else {
        Action::CheckAgain
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;
    use dunlin_meta::{ClusterIdentity, Generation, PersistentSession, StoreId};
    use dunlin_router::Session;
    use dunlin_session::Will;

    use super::*;
    use crate::testing::Broker;

    const OWN_STORE: u16 = 1;
    const OTHER_STORE: u16 = 2;
    const GENERATION: u64 = 7;

    /// Returns a broker with a connected client whose persistent session all nodes know.
    async fn start() -> (Broker, Arc<Session>) {
        let broker = Broker::start();
        let session = broker.connect(&"client".into()).await;
        let directory = broker.node.directory();
        directory.set_cluster(ClusterIdentity {
            id: 1,
            client_id_key: [1; 16],
        });
        directory.set_own_store(StoreId::new(OWN_STORE).unwrap());
        log_session(&broker, OWN_STORE);
        broker.node.claims().offline.set_applied_by_all(GENERATION);
        (broker, session)
    }

    fn log_session(broker: &Broker, store: u16) {
        let directory = broker.node.directory();
        let session = PersistentSession {
            store: StoreId::new(store).unwrap(),
            generation: Generation(GENERATION),
        };
        directory.insert(directory.client_hash("client").unwrap(), session);
    }

    fn action(broker: &Broker) -> Action {
        choose_action(&broker.node, &broker.router, "client")
    }

    #[tokio::test]
    async fn an_id_is_released_once_its_client_is_offline_and_all_nodes_know_the_session() {
        assert_eq!(action(&Broker::start()), Action::Keep);
        let (broker, session) = start().await;
        assert_eq!(action(&broker), Action::Keep);
        broker.disconnect(&session);
        assert_eq!(action(&broker), Action::Release);
        let offline = &broker.node.claims().offline;
        offline.set_applied_by_all(GENERATION - 1);
        assert_eq!(action(&broker), Action::CheckAgain);
    }

    #[tokio::test]
    async fn an_id_is_kept_for_a_delayed_will() {
        let (broker, session) = start().await;
        let will = Will {
            delay: Duration::from_secs(30),
            expiry: None,
            qos: Qos::AtLeastOnce,
            retain: false,
            topic: "status".into(),
            forwarded: Box::default(),
            payload: Box::default(),
        };
        broker.disconnect_with_will(&session, Some(will));
        assert_eq!(action(&broker), Action::Keep);
    }

    #[tokio::test]
    async fn an_id_is_kept_while_its_messages_are_queued_for_another_node() {
        let (broker, session) = start().await;
        broker.disconnect(&session);
        let queued = &broker.node.claims().queued;
        queued.message_queued(OTHER_STORE, session.id);
        assert_eq!(action(&broker), Action::Keep);
    }

    #[tokio::test]
    async fn an_id_is_kept_unless_the_log_has_its_session_in_this_store() {
        let (broker, session) = start().await;
        broker.disconnect(&session);
        log_session(&broker, OTHER_STORE);
        assert_eq!(action(&broker), Action::Keep);
        let other = StoreId::new(OTHER_STORE).unwrap();
        broker.node.directory().remove_store(other);
        assert_eq!(action(&broker), Action::Keep);
    }
}

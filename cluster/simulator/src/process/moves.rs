//! Moves of persistent sessions to a simulated node.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::move_sessions_here;
use dunlin_router::{Session, is_feed_client_id};

use super::broker::Broker;
use crate::bug::Bug;

/// Values of `cluster.move_after`, of which each process picks one. Most are shorter than a connection usually lasts.
const MOVE_AFTER_CHOICES_MS: [u64; 4] = [0, 300, 2_000, 60_000];

/// Moves sessions to this node for as long as it runs.
pub async fn take_sessions(broker: Rc<Broker>) {
    let pick = broker.machine.environment.random() as usize % MOVE_AFTER_CHOICES_MS.len();
    let (node, dispatch) = (broker.node.clone(), broker.dispatch.clone());
    let environment = broker.machine.environment.clone();
    let stay = move || {
        environment
            .moves_sessions
            .get()
            .then(|| Duration::from_millis(MOVE_AFTER_CHOICES_MS[pick]))
    };
    move_sessions_here(node, dispatch, stay, move |session| {
        broker.arriving.add(session);
        broker.access.apply_read_permissions(session);
        record_move_step_and_inject_bug(&broker, session)
    })
    .await;
}

/// Runs after the copy of a moving session was created. Records this step for the fault injection, and injects a bug if the
/// run has it.
fn record_move_step_and_inject_bug(broker: &Broker, session: &Arc<Session>) {
    if let Some(store) = broker.node.store_id() {
        let step = if is_feed_client_id(&session.client_id) {
            "copies a moving queue or stream"
        } else {
            "copies a moving session"
        };
        broker.machine.begin_step(step, store);
    }
    if broker.has_bug(Bug::MovedSubscriptionLost)
        && let Some(filter) = broker.router.subscriptions_of(session).pop()
    {
        broker
            .router
            .unsubscribe(session, &filter, broker.dispatch.borrow().counters());
    }
}

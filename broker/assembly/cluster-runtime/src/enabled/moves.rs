//! Moves of persistent sessions between the nodes of a cluster.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_config::Config;
use dunlin_node::{expedite_session_moves, move_sessions_here};
use dunlin_router::{Dispatch, Session};
use tokio::task::spawn_local;

use super::membership::Cluster;

impl Cluster {
    /// Starts to move persistent sessions to this node. `prepare` must apply the node's access rules to a new session.
    pub fn move_sessions_here(
        &self,
        config: &Config,
        dispatch: &Rc<RefCell<Dispatch>>,
        prepare: impl Fn(&Arc<Session>) + 'static,
    ) {
        if let Some(node) = self.node() {
            let stay = Some(config.cluster.move_after).filter(|time| !time.is_zero());
            spawn_local(move_sessions_here(
                node.clone(),
                dispatch.clone(),
                move || stay,
                prepare,
            ));
        }
    }

    /// For one minute, makes all nodes move sessions to the node of their client without the usual delay. Returns
    /// `false` if sessions cannot move.
    pub async fn expedite_session_moves(&self) -> bool {
        match self.node() {
            Some(node) => expedite_session_moves(node).await,
            None => false,
        }
    }
}

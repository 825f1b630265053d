//! Fourth stage of a start: serves the other nodes of the cluster.

use std::cell::RefCell;
use std::rc::Rc;

use dunlin_admin::Startup;
use dunlin_config::LoadedConfig;
use dunlin_connection::PreAuthenticated;
use dunlin_membership::Failover;
use dunlin_net::{AcceptedConnection, ByteStream};
use dunlin_queues::{FEED_LISTENER, Feeds};
use dunlin_subsystems::backup::{LocalStore, is_backup_request};
use dunlin_subsystems::listeners::{AcceptError, Listeners};
use tokio::task::spawn_local;

use super::core::Core;
use super::parts::Parts;

/// Starts to accept streams from other nodes, and sessions that move to this node. Does nothing if the broker belongs
/// to no cluster.
pub fn serve_nodes(parts: &Parts, loaded: &LoadedConfig, startup: &Rc<Startup>) {
    let config = &loaded.config;
    let Core {
        cluster,
        router,
        dispatch,
        ..
    } = &parts.core;
    let store = LocalStore {
        storage: parts.core.storage.clone(),
        router: router.clone(),
    };
    let accept = handler_for_connections_from_nodes(
        parts.listeners.clone(),
        startup.clone(),
        parts.failover.clone(),
        store,
        parts.core.feeds.feeds.clone(),
    );
    cluster.serve_nodes(router, dispatch, &parts.node_connectors, config, accept);
    cluster.move_sessions_here(config, dispatch, {
        let router = router.clone();
        let listeners = parts.listeners.clone();
        move |session| listeners.borrow().apply_read_permissions(&router, session)
    });
    cluster.publish_file_digests(loaded);
}

/// Returns a function that serves the API requests, backups, consumers, relayed clients and handovers of other nodes.
fn handler_for_connections_from_nodes(
    listeners: Rc<RefCell<Listeners>>,
    startup: Rc<Startup>,
    failover: Option<Rc<Failover>>,
    store: LocalStore,
    feeds: Feeds,
) -> impl Fn(Box<dyn ByteStream>, PreAuthenticated) -> Result<(), AcceptError> + 'static {
    move |stream, client| {
        if dunlin_admin::is_api_request(&client) {
            spawn_local(dunlin_admin::serve_node(stream, client, startup.clone()));
            return Ok(());
        }
        if &*client.listener == FEED_LISTENER {
            let feeds = feeds.clone();
            let router = store.router.clone();
            spawn_local(async move { feeds.serve(&router, stream).await });
            return Ok(());
        }
        if is_backup_request(&client) {
            spawn_local(store.clone().serve(stream));
            return Ok(());
        }
        if let Some(failover) = &failover
            && failover.is_handover(&client)
        {
            spawn_local(failover.clone().take_over(stream));
            return Ok(());
        }
        let accepted = AcceptedConnection::from_stream(stream);
        listeners.borrow().accept_forwarded(accepted, client)
    }
}

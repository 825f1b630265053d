//! Last step of a start: serves the other nodes of the cluster.

use std::io;
use std::rc::Rc;

use dunlin_admin::Startup;
use dunlin_config::LoadedConfig;
use dunlin_data_dir::backup::LocalStore;
use dunlin_net::AcceptedConnection;
use dunlin_service::Dispatcher;

use super::core::Core;
use super::parts::Parts;

/// Starts to serve the calls of other nodes, and to accept sessions that move to this node. Does nothing if
/// the broker belongs to no cluster.
pub fn serve_nodes(parts: &Parts, loaded: &LoadedConfig, startup: &Rc<Startup>) {
    let config = &loaded.config;
    let Core {
        cluster,
        router,
        dispatch,
        ..
    } = &parts.core;
    cluster.serve_nodes(router, dispatch, &parts.node_connectors);
    if let Some(dispatcher) = cluster.dispatcher() {
        register_handlers(dispatcher, parts, startup.clone());
        dispatcher.close_unserved();
    }
    cluster.move_sessions_here(config, dispatch, {
        let router = router.clone();
        let listeners = parts.listeners.clone();
        move |session| listeners.borrow().apply_read_permissions(&router, session)
    });
    cluster.publish_file_digests(loaded);
}

/// Serves the relayed clients, API requests, consumers, backups and handovers of other nodes.
fn register_handlers(dispatcher: &Dispatcher, parts: &Parts, startup: Rc<Startup>) {
    let listeners = parts.listeners.clone();
    dispatcher.serve_relayed_clients(move |stream, client| {
        let accepted = AcceptedConnection::from_stream(stream);
        let forwarded = listeners.borrow().accept_forwarded(accepted, client);
        forwarded.map_err(io::Error::other)
    });
    dispatcher.api.serve(async move |call, caller| {
        dunlin_admin::serve_node(call.into_stream(), caller, startup.clone()).await;
        Ok(())
    });
    let feeds = parts.core.feeds.feeds.clone();
    let router = parts.core.router.clone();
    dispatcher.feed.serve(async move |call, ()| {
        feeds.serve(&router, call.into_stream()).await;
        Ok(())
    });
    let store = LocalStore {
        storage: parts.core.storage.clone(),
        router: parts.core.router.clone(),
    };
    dispatcher.backup.serve(async move |call, ()| {
        store.clone().serve(call).await;
        Ok(())
    });
    if let Some(failover) = parts.failover.clone() {
        dispatcher.handover.serve(async move |call, ()| {
            failover.take_over(call.into_stream()).await;
            Ok(())
        });
    }
}

//! Serves the calls of other nodes in a simulated process that has started.

use std::io;
use std::rc::Rc;

use dunlin_connection::serve;
use dunlin_node::{exchange_queues, serve_moves, serve_peers};
use tokio::task::spawn_local;

use super::broker::Broker;
use super::moves::take_sessions;
use super::recalls::RecallCounter;
use super::server::PIPE_BYTES;

/// Starts the tasks that serve requests of other nodes, and that exchange queued MQTT messages with them.
pub fn serve_other_nodes(broker: &Rc<Broker>) {
    let Broker {
        node,
        router,
        dispatch,
        ..
    } = &**broker;
    serve_peers(node, router, dispatch);
    serve_moves(node, dispatch.clone());
    register_handlers(broker);
    node.dispatcher().close_unserved();
    let own = broker.clone();
    let connect = move || {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let connection = own.server.new_connection_from_peer_node(Box::new(near));
        spawn_local(serve(own.server.worker.clone(), connection));
        Ok(far)
    };
    spawn_local(exchange_queues(node.clone(), router.clone(), connect));
    spawn_local(take_sessions(broker.clone()));
    let dispatch = dispatch.clone();
    spawn_local(async move { dunlin_router::balance_groups(&dispatch).await });
}

/// Serves the calls of other nodes that need the simulated listeners, disks or processes.
fn register_handlers(broker: &Rc<Broker>) {
    let dispatcher = broker.node.dispatcher();
    let own = broker.clone();
    dispatcher.serve_relayed_clients(move |stream, client| {
        if own.is_stopping() {
            return Err(io::Error::other("the listener is closed"));
        }
        let connection = own.server.connection(stream, Some(Box::new(client)));
        spawn_local(serve(own.server.worker.clone(), connection));
        Ok(())
    });
    let own = broker.clone();
    dispatcher.queued_messages.serve(async move |call, ()| {
        let connection = own.server.new_connection_from_peer_node(call.into_stream());
        spawn_local(serve(own.server.worker.clone(), connection));
        Ok(())
    });
    let own = broker.clone();
    dispatcher.feed.serve(async move |call, ()| {
        let stream = RecallCounter::new(call.into_stream(), own.machine.environment.clone());
        own.feeds.serve(&own.router, stream).await;
        Ok(())
    });
    let own = broker.clone();
    dispatcher.handover.serve(async move |call, ()| {
        own.coordinator.serve_handover(call.into_stream()).await;
        Ok(())
    });
}

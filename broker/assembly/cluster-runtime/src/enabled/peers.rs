//! Serves the calls that keep a cluster running.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_bridge_runner::internal_connections::ConnectorFactory;
use dunlin_config::Config;
use dunlin_net::AcceptedConnection;
use dunlin_node::{
    NODE_LISTENER, Node, PEER_RECEIVE_MAXIMUM, exchange_queues, serve_moves, serve_peers,
};
use dunlin_router::{Dispatch, Router};
use tokio::net::UnixStream;
use tokio::task::spawn_local;

use super::{problems, replication};

/// Serves the messages, moves and revocations of other nodes.
pub fn serve(
    node: &Arc<Node>,
    router: &Arc<Router>,
    dispatch: &Rc<RefCell<Dispatch>>,
    connectors: &ConnectorFactory,
) {
    let nodes = connectors.create_for_nodes(NODE_LISTENER, PEER_RECEIVE_MAXIMUM.get());
    let connector = nodes.clone();
    let connect = move || {
        let stream = connector.open()?;
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream)
    };
    spawn_local(exchange_queues(node.clone(), router.clone(), connect));
    spawn_local(problems::log_problems(node.clone()));
    serve_peers(node, router, dispatch);
    serve_moves(node, dispatch.clone());
    let dispatcher = node.dispatcher();
    dispatcher.queued_messages.serve(async move |call, ()| {
        nodes.accept(AcceptedConnection::from_stream(call.into_stream()))
    });
}

/// Stores the replicas that other nodes send.
pub fn serve_replicas(node: &Arc<Node>, config: &Config) {
    let own = node.clone();
    let config = config.clone();
    node.dispatcher().replica.serve(async move |call, ()| {
        replication::receive_replica(&own, call.into_stream(), &config, false)
    });
}

//! Tasks on behalf of other nodes: relayed clients, evictions, wills, and clients with queued messages.

use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_connection::PreAuthenticated;
use dunlin_net::ByteStream;
use dunlin_router::{Dispatch, Router};
use tokio::io::{join, split};
use tokio::task::spawn_local;

use crate::node::Node;
use crate::serving::evictions::run_evictions;
use crate::serving::orphans::end_orphans;
use crate::serving::queued_clients::release_delivered_clients;
use crate::serving::refusals::announce_refusals;
use crate::serving::relay::read_description;
use crate::serving::tenants::report_usage;
use crate::serving::wills::publish_wills;

/// Starts tasks on this thread that serve other nodes while the node is running. `accept` receives
/// each stream that another node has opened, with the description of its client. A stream can carry
/// a relayed client, for example. Errors of `accept` are logged.
pub fn serve_peers<E: Display + 'static>(
    node: &Arc<Node>,
    router: &Arc<Router>,
    dispatch: &Rc<RefCell<Dispatch>>,
    accept: impl Fn(Box<dyn ByteStream>, PreAuthenticated) -> Result<(), E> + 'static,
) {
    spawn_local(accept_relayed_clients(node.clone(), Rc::new(accept)));
    spawn_local(publish_wills(
        node.clone(),
        router.clone(),
        dispatch.clone(),
    ));
    spawn_local(release_delivered_clients(node.clone(), router.clone()));
    spawn_local(announce_refusals(node.clone(), router.clone()));
    spawn_local(report_usage(node.clone(), router.clone()));
    spawn_local(end_orphans(node.clone(), router.clone(), dispatch.clone()));
    spawn_local(run_evictions(
        node.clone(),
        router.clone(),
        dispatch.clone(),
    ));
}

/// Passes each stream that another node has opened to `accept`, with the description of its client.
/// Only the first call of this function has an effect.
pub async fn accept_relayed_clients<E: Display + 'static>(
    node: Arc<Node>,
    accept: Rc<impl Fn(Box<dyn ByteStream>, PreAuthenticated) -> Result<(), E> + 'static>,
) {
    let Some(mut streams) = node.take_relay_streams() else {
        return;
    };
    while let Some(stream) = streams.recv().await {
        let (reader, writer) = split(stream);
        let (mut stream, accept) = (join(reader, writer), accept.clone());
        spawn_local(async move {
            let client = read_description(&mut stream).await;
            let accept =
                |client| accept(Box::new(stream), client).map_err(|error| error.to_string());
            if let Err(cause) = client.and_then(accept) {
                tracing::warn!(
                    error = cause,
                    "cannot accept a stream from another node, which carries a relayed client, queued messages, a replica or an API request"
                );
            }
        });
    }
}

//! Connects `dunlin-service` to the links of a node.

use std::io;
use std::sync::Arc;

use dunlin_meta::{NodeId, Versions};
use dunlin_peer::LinkStream;
use dunlin_service::{Call, Dispatcher, Request};
use tokio::task::spawn_local;

use super::Node;

impl Node {
    /// Opens a stream to another node, and sends a request.
    ///
    /// # Errors
    /// There is no link to the node, or it doesn't take the request within five seconds.
    pub async fn call(&self, to: NodeId, request: &Request) -> io::Result<Call<LinkStream>> {
        let stream = if request.is_bulk() {
            self.transport.open_bulk(to)
        } else {
            self.transport.open(to)
        };
        // A starting process may have applied only old entries, but every node with a link supports this version.
        let version = self.cluster_version().max(Versions::SUPPORTED.oldest);
        Call::open(stream, request, version).await
    }

    /// Returns the dispatcher with which this process registers its handlers for the calls of other nodes.
    pub fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    /// Passes each stream that another node opens to the [dispatcher](Self::dispatcher), until the node stops. Only the
    /// first call of this function has an effect.
    pub async fn accept_calls(self: Arc<Self>) {
        let Some(mut streams) = self.opened_streams.lock().take() else {
            return;
        };
        while let Some(stream) = streams.recv().await {
            let node = self.clone();
            spawn_local(async move { node.dispatcher.dispatch(stream).await });
        }
    }
}

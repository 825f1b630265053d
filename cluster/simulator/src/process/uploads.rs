//! Connects the real distribution of uploaded files to a simulated machine.

use std::io;

use dunlin_config::Sha256Digest;
use dunlin_config::managed::ManagedSettings;
use dunlin_meta::NodeId;
use dunlin_reconciler::{Peers, UploadStore, fetch_uploads, serve_uploads};
use dunlin_service::{Call, Request};

use super::broker::{Broker, Role};
use crate::machine::Machine;
use crate::plugin::digest_of;

/// Lets other nodes fetch the files of the broker's machine. As in the server, a process that repairs a store doesn't.
pub fn serve(broker: &Broker) {
    if broker.role != Role::Copier(None) {
        serve_uploads(broker.node.dispatcher(), broker.machine.clone());
    }
}

/// Fetches the files of `settings` that the broker's machine lacks.
pub async fn fetch(broker: &Broker, settings: &ManagedSettings) -> Result<(), String> {
    fetch_uploads(&broker.machine, broker, settings).await
}

impl UploadStore for Machine {
    type Error = String;

    async fn load(&self, digest: Sha256Digest) -> Result<Vec<u8>, String> {
        let content = self.data.borrow().uploads.get(&digest).cloned();
        content.ok_or_else(|| format!("the uploaded file {digest} is missing"))
    }

    async fn save(&self, content: Vec<u8>) -> Result<(), String> {
        self.data.borrow_mut().add_upload(content);
        Ok(())
    }

    async fn verify(content: Vec<u8>, digest: Sha256Digest) -> Option<Vec<u8>> {
        (digest_of(&content) == digest).then_some(content)
    }
}

impl Peers for Broker {
    type Peer = NodeId;

    async fn list(&self) -> Vec<(String, NodeId)> {
        let Some(view) = self.node.view().await else {
            return Vec::new();
        };
        let members = view.state.members().map(|member| &member.node);
        let others = members.filter(|node| node.id != view.me);
        others.map(|node| (node.name.clone(), node.id)).collect()
    }

    async fn open(&self, peer: &NodeId, request: &Request) -> io::Result<Call> {
        Ok(self.node.call(*peer, request).await?.boxed())
    }
}

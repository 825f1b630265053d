//! Exchanges uploaded files with other nodes.

use std::io;

use dunlin_config::managed::ManagedSettings;
use dunlin_managed::uploads::{UploadError, Uploads};
use dunlin_reconciler::{Peers, fetch_uploads, serve_uploads};
use dunlin_service::{Call, Request};

use crate::{Cluster, Member};

impl Cluster {
    /// Lets other nodes fetch this node's files from now on.
    pub fn serve_uploads(&self, uploads: Uploads) {
        if let Some(dispatcher) = self.dispatcher() {
            serve_uploads(dispatcher, uploads);
        }
    }

    /// Fetches those files of `settings` that are missing or damaged on this node.
    ///
    /// # Errors
    /// No reachable node has a file, in which case the other files are still fetched. Or a file cannot be stored.
    pub async fn fetch_uploads(
        &self,
        uploads: &Uploads,
        settings: &ManagedSettings,
    ) -> Result<(), UploadError> {
        fetch_uploads(uploads, self, settings).await
    }
}

impl Peers for Cluster {
    type Peer = Member;

    async fn list(&self) -> Vec<(String, Member)> {
        let members = self.other_members().await.into_iter();
        members
            .map(|member| (member.name.clone(), member))
            .collect()
    }

    async fn open(&self, member: &Member, request: &Request) -> io::Result<Call> {
        self.call(member, request).await
    }
}

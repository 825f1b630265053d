//! Fetches uploaded files from other nodes.
//!
//! Each file has its own call. The API has no such route, because files can be private keys.

use std::io;
use std::time::Duration;

use dunlin_config::Sha256Digest;
use dunlin_config::managed::ManagedSettings;
use dunlin_service::{Call, FilePiece, Request};
use dunlin_subsystems::process::blocking::in_background;
use dunlin_subsystems::uploads::{MAX_UPLOAD_BYTES, UploadError, Uploads, digest_of};
use tokio::time::timeout;

use super::members::Member;
use super::membership::Cluster;

/// Time limit for sending a file.
const SEND_TIMEOUT: Duration = Duration::from_secs(300);

impl Cluster {
    /// Lets other nodes fetch this node's files from now on.
    pub fn serve_uploads(&self, uploads: Uploads) {
        let Some(node) = self.node() else { return };
        node.dispatcher().upload.serve(async move |call, digest| {
            let sent = send_upload(call, uploads.clone(), Sha256Digest(digest));
            // The other node notices a failure, and asks the next one.
            let _ = timeout(SEND_TIMEOUT, sent).await;
            Ok(())
        });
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
        let fetch = async |digest| fetch_from_any(self, digest).await;
        uploads.complete(settings, fetch).await
    }
}

/// Sends a file to the calling node, or no content if the file is missing or damaged.
async fn send_upload(mut call: Call, uploads: Uploads, digest: Sha256Digest) -> io::Result<()> {
    if let Ok(content) = in_background(move || uploads.read(digest)).await {
        for piece in content.chunks(FilePiece::MAX_LENGTH) {
            call.send(&FilePiece(piece.into())).await?;
        }
    }
    call.send(&FilePiece(Vec::new())).await
}

async fn fetch_from_any(cluster: &Cluster, digest: Sha256Digest) -> Option<Vec<u8>> {
    for member in cluster.other_members().await {
        match fetch(cluster, &member, digest).await {
            Ok(content) => return Some(content),
            Err(error) => {
                tracing::debug!(node = member.name, %digest, %error, "cannot fetch an uploaded file")
            }
        }
    }
    None
}

async fn fetch(cluster: &Cluster, member: &Member, digest: Sha256Digest) -> io::Result<Vec<u8>> {
    let request = Request::Upload { digest: digest.0 };
    let mut call = cluster.call(member, &request).await?;
    let mut content = Vec::new();
    while let FilePiece(piece) = call.receive().await?
        && !piece.is_empty()
    {
        if content.len() + piece.len() > MAX_UPLOAD_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        content.extend(piece);
    }
    let verified = in_background(move || (digest_of(&content) == digest).then_some(content));
    verified.await.ok_or(io::ErrorKind::NotFound.into())
}

//! Distributes uploaded files between the nodes of a cluster.
//!
//! Each file has its own call. The API has no such route, because files can be private keys.

use std::io;
use std::time::Duration;

use dunlin_config::Sha256Digest;
use dunlin_config::managed::ManagedSettings;
use dunlin_service::{Call, Dispatcher, FilePiece, Request};
use tokio::time::timeout;

/// Maximum size of one file.
pub const MAX_UPLOAD_BYTES: usize = 32 << 20;
/// Time without a further piece after which the next node is asked.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Time limit for sending a file.
const SEND_TIMEOUT: Duration = Duration::from_secs(300);

/// The uploaded files of a node. No method blocks.
pub trait UploadStore {
    type Error;

    /// Returns the content of a file, unless it is missing or damaged.
    async fn load(&self, digest: Sha256Digest) -> Result<Vec<u8>, Self::Error>;

    /// Makes a file durable.
    async fn save(&self, content: Vec<u8>) -> Result<(), Self::Error>;

    /// Returns `content` if it has this digest.
    async fn verify(content: Vec<u8>, digest: Sha256Digest) -> Option<Vec<u8>>;
}

/// The other nodes of a cluster.
pub trait Peers {
    type Peer;

    /// Returns all other nodes, with their names.
    async fn list(&self) -> Vec<(String, Self::Peer)>;

    /// Sends a request to a node.
    async fn open(&self, peer: &Self::Peer, request: &Request) -> io::Result<Call>;
}

/// Returns whether a change of the settings has new files, and too few nodes respond to fetch them. Like the change itself,
/// its files must survive the loss of a minority.
pub fn files_lack_majority(
    current: &ManagedSettings,
    next: &ManagedSettings,
    reachable_nodes: usize,
    all_nodes: usize,
) -> bool {
    reachable_nodes * 2 <= all_nodes && !next.uploads().is_subset(&current.uploads())
}

/// Lets other nodes fetch this node's files from now on.
pub fn serve_uploads(dispatcher: &Dispatcher, store: impl UploadStore + 'static) {
    dispatcher.upload.serve(async move |call, digest| {
        let sent = send(call, &store, Sha256Digest(digest));
        // The other node notices a failure, and asks the next one.
        let _ = timeout(SEND_TIMEOUT, sent).await;
        Ok(())
    });
}

/// Fetches those files of `settings` that are missing or damaged on this node.
///
/// # Errors
/// No reachable node has a file, in which case the other files are still fetched. Or a file cannot be stored.
pub async fn fetch_uploads<S: UploadStore>(
    store: &S,
    peers: &impl Peers,
    settings: &ManagedSettings,
) -> Result<(), S::Error> {
    let mut result = Ok(());
    for digest in settings.uploads() {
        let Some(missing) = store.load(digest).await.err() else {
            continue;
        };
        match fetch_from_any::<S>(peers, digest).await {
            Some(content) => store.save(content).await?,
            None => result = result.and(Err(missing)),
        }
    }
    result
}

/// Sends a file to the calling node, or no content if the file is missing or damaged.
async fn send(mut call: Call, store: &impl UploadStore, digest: Sha256Digest) -> io::Result<()> {
    if let Ok(content) = store.load(digest).await {
        for piece in content.chunks(FilePiece::MAX_LENGTH) {
            call.send(&FilePiece(piece.into())).await?;
        }
    }
    call.send(&FilePiece(Vec::new())).await
}

async fn fetch_from_any<S: UploadStore>(
    peers: &impl Peers,
    digest: Sha256Digest,
) -> Option<Vec<u8>> {
    let request = Request::Upload { digest: digest.0 };
    for (node, peer) in peers.list().await {
        let fetched = async { receive::<S>(peers.open(&peer, &request).await?, digest).await };
        match fetched.await {
            Ok(content) => return Some(content),
            Err(error) => tracing::debug!(node, %digest, %error, "cannot fetch an uploaded file"),
        }
    }
    None
}

async fn receive<S: UploadStore>(mut call: Call, digest: Sha256Digest) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    while let FilePiece(piece) = timeout(STALL_TIMEOUT, call.receive()).await??
        && !piece.is_empty()
    {
        if content.len() + piece.len() > MAX_UPLOAD_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        content.extend(piece);
    }
    S::verify(content, digest)
        .await
        .ok_or(io::ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::{Instant, sleep};

    use super::*;

    const DIGEST: Sha256Digest = Sha256Digest([0; 32]);
    const FILE_BYTES: usize = 3 * FilePiece::MAX_LENGTH;

    struct OneFile;

    impl UploadStore for OneFile {
        type Error = ();

        async fn load(&self, _: Sha256Digest) -> Result<Vec<u8>, ()> {
            Ok(vec![7; FILE_BYTES])
        }

        async fn save(&self, _: Vec<u8>) -> Result<(), ()> {
            Ok(())
        }

        async fn verify(content: Vec<u8>, _: Sha256Digest) -> Option<Vec<u8>> {
            Some(content)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_sender_waits_for_a_busy_receiver() {
        let (near, far) = duplex(1024);
        let late = async {
            sleep(SEND_TIMEOUT / 2).await;
            receive::<OneFile>(Call::local(near), DIGEST).await
        };
        let (sent, received) = tokio::join!(send(Call::local(far), &OneFile, DIGEST), late);
        sent.unwrap();
        assert_eq!(received.unwrap().len(), FILE_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_soon_gives_up_a_silent_sender() {
        let (near, _far) = duplex(1024);
        let start = Instant::now();
        let received = receive::<OneFile>(Call::local(near), DIGEST).await;
        assert_eq!(received.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(start.elapsed(), STALL_TIMEOUT);
    }
}

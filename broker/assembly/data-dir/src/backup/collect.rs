//! Collects the stores of all nodes, and encodes them as a backup file.

use std::io::{self, ErrorKind};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_backup::{CHUNK_BYTES, Encoder, Entry, LOCATIONS_ENTRY, Manifest, SavedStore, chunks};
use dunlin_framing::{Frame, with_timeout};
use dunlin_process::version;
use dunlin_service::{BackupReply, BackupRequest, Call};
use dunlin_text::timestamps::unix_millis;
use tokio::io::{AsyncReadExt, duplex};
use tokio::sync::mpsc::Sender;
use tokio::task::spawn_local;

use super::catalog::CatalogEntry;
use super::error::BackupError;
use super::store::LocalStore;
use crate::ports::{ClusterStores, ServedStore};

/// Time for which the reader of a backup may pause. The stores cannot reclaim disk space meanwhile.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

/// A backup whose list of files is decided, but whose data is not copied yet. While it exists, each session store keeps
/// these log segments on disk (pins them). Dropping it lets the stores delete them again.
pub struct Backup {
    manifest: Manifest,
    /// First entry of the backup file.
    catalog: CatalogEntry,
    /// Content of the other entries that belong to no store, such as the bans.
    files: Vec<Vec<u8>>,
    stores: Vec<StoreStream>,
}

/// Stream to the process that serves a store.
struct StoreStream {
    saved: SavedStore,
    call: Call,
    /// Number and length of the segments in the backup.
    segments: Vec<(u64, u64)>,
}

impl Backup {
    /// Starts a backup of all session stores: decides which log segments it contains, but copies no data yet. `name` is
    /// the name of this node, and `files` are the entries for the bans and the uploaded files.
    ///
    /// # Errors
    /// A store is unavailable, is only in memory, or changes its owner meanwhile.
    pub async fn begin(
        name: &str,
        cluster: &impl ClusterStores,
        local: &LocalStore,
        catalog: CatalogEntry,
        mut files: Vec<(String, Vec<u8>)>,
    ) -> Result<Self, BackupError> {
        let began_at = unix_millis(SystemTime::now());
        let served = cluster.served_stores().await;
        let served = served.map_err(BackupError::cluster)?;
        let alone = [ServedStore {
            node: name.into(),
            ..ServedStore::default()
        }];
        let mut stores = Vec::new();
        // The store of this process comes first. After a restore, the broker's clock resumes from the time that is
        // saved in the first store, and the expiry times of the bans in the backup are only valid on this process's
        // clock.
        let mut ordered = Vec::from_iter(served.as_deref().unwrap_or(&alone));
        ordered.sort_by_key(|store| store.other_node.is_some());
        for store in ordered {
            stores.push(StoreStream::open(store, cluster, local).await?);
        }
        for store in &mut stores {
            store.wait_until_segments_are_protected().await?;
        }
        // The locations are read after all stores have pinned their logs, and before any store notes the end of its log. So
        // the store that a location names has a copy of that session in the backup.
        let locations = cluster.session_locations().await;
        let locations = locations.map_err(BackupError::cluster)?;
        for store in &mut stores {
            store.request(BackupRequest::EndHere {}).await?;
        }
        for store in &mut stores {
            store.receive_segment_list().await?;
        }
        let still_served = cluster.served_stores().await;
        if still_served.map_err(BackupError::cluster)? != served {
            return Err(BackupError::StoresChanged);
        }
        files.extend(locations.map(|encoded| (LOCATIONS_ENTRY.to_owned(), encoded)));
        let entries = files.iter().map(|(name, content)| Entry {
            name: name.clone(),
            bytes: content.len() as u64,
        });
        let entries = std::iter::once(catalog.entry()).chain(entries);
        let segments = stores.iter().flat_map(|store| {
            let segments = store.segments.iter();
            segments.map(|&(number, bytes)| store.saved.segment(number, bytes))
        });
        let manifest = Manifest {
            began_at,
            software: version::TEXT.into(),
            stores: stores.iter().map(|store| store.saved.clone()).collect(),
            entries: entries.chain(segments).collect(),
        };
        Ok(Backup {
            manifest,
            catalog,
            files: files.into_iter().map(|(_, content)| content).collect(),
            stores,
        })
    }

    /// Sends the backup file to `output`. If a store fails, the file ends with the reason.
    pub async fn write(self, output: Sender<Bytes>) {
        let (stores, bytes) = (self.stores.len(), self.manifest.bytes());
        match self.send(output).await {
            Ok(()) => tracing::info!(stores, bytes, "backup sent"),
            Err(error) => tracing::warn!(%error, "cannot complete a backup"),
        }
    }

    /// Returns the size of the backup's data. The file is slightly larger.
    pub(super) fn bytes(&self) -> u64 {
        self.manifest.bytes()
    }

    /// Like [`Backup::write`], but returns the result instead of logging it.
    pub(super) async fn send(self, output: Sender<Bytes>) -> Result<(), BackupError> {
        let (mut encoder, start) = Encoder::start(&self.manifest);
        match self.copy(start, &mut encoder, &output).await {
            Ok(()) => emit(&output, encoder.end()).await,
            Err(error) => {
                // If this fails too, the reader finds that the file is incomplete.
                let _ = emit(&output, encoder.fail(&error.to_string())).await;
                Err(error)
            }
        }
    }

    async fn copy(
        self,
        start: Vec<u8>,
        encoder: &mut Encoder,
        output: &Sender<Bytes>,
    ) -> Result<(), BackupError> {
        emit(output, start).await?;
        let mut catalog = self.catalog.into_chunks();
        while let Some(chunk) = catalog.recv().await {
            emit(output, encoder.data(&chunk)).await?;
        }
        for chunk in self.files.iter().flat_map(|it| it.chunks(CHUNK_BYTES)) {
            emit(output, encoder.data(chunk)).await?;
        }
        let mut buffer = vec![0; CHUNK_BYTES];
        for mut store in self.stores {
            store.request(BackupRequest::Send {}).await?;
            for (_, length) in store.segments.iter().flat_map(|it| chunks(it.1)) {
                let read = store.call.stream().read_exact(&mut buffer[..length]);
                let read = with_timeout(Some(BackupReply::TIMEOUT), read).await;
                read.map_err(transfer_error(&store.saved.node))?;
                emit(output, encoder.data(&buffer[..length])).await?;
            }
        }
        Ok(())
    }
}

impl StoreStream {
    async fn open(
        store: &ServedStore,
        cluster: &impl ClusterStores,
        local: &LocalStore,
    ) -> Result<Self, BackupError> {
        let call = if let Some(id) = &store.other_node {
            let member = cluster.find_member(id).await;
            let member = member.ok_or(BackupError::StoresChanged)?;
            let call = cluster.request_backup(&member).await;
            call.map_err(transfer_error(&store.node))?
        } else {
            let (near, far) = duplex(CHUNK_BYTES);
            spawn_local(local.clone().serve(Call::local(far)));
            Call::local(near)
        };
        let saved = SavedStore {
            id: store.id,
            node: store.node.clone(),
            begin: None,
        };
        Ok(StoreStream {
            saved,
            call,
            segments: Vec::new(),
        })
    }

    async fn wait_until_segments_are_protected(&mut self) -> Result<(), BackupError> {
        match self.receive().await? {
            BackupReply::Pinned { newest } => self.saved.begin = Some(newest),
            other => return Err(self.unexpected(other)),
        }
        Ok(())
    }

    async fn receive_segment_list(&mut self) -> Result<(), BackupError> {
        match self.receive().await? {
            BackupReply::Cut { segments } => self.segments = segments,
            other => return Err(self.unexpected(other)),
        }
        Ok(())
    }

    async fn request(&mut self, request: BackupRequest) -> Result<(), BackupError> {
        let sent = self.call.send(&request).await;
        sent.map_err(transfer_error(&self.saved.node))
    }

    async fn receive(&mut self) -> Result<BackupReply, BackupError> {
        let reply = self.call.receive().await;
        reply.map_err(transfer_error(&self.saved.node))
    }

    fn unexpected(&self, reply: BackupReply) -> BackupError {
        let node = self.saved.node.clone();
        match reply {
            BackupReply::Refused { reason } => BackupError::Refused(node, reason),
            BackupReply::Pinned { .. } | BackupReply::Cut { .. } => {
                BackupError::Transfer(node, ErrorKind::InvalidData.into())
            }
        }
    }
}

fn transfer_error(node: &str) -> impl FnOnce(io::Error) -> BackupError {
    move |error| BackupError::Transfer(node.into(), error)
}

async fn emit(output: &Sender<Bytes>, bytes: Vec<u8>) -> Result<(), BackupError> {
    let sent = output.send_timeout(bytes.into(), READER_TIMEOUT).await;
    sent.map_err(|_| BackupError::Abandoned)
}

//! Reads the store and the metadata log of a returning node while its copier writes them, and a failover instance still
//! serves the clients.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::Builder;
use std::time::Duration;

use dunlin_data_dir::storage::standby;
use dunlin_node::MetadataPreload;
use dunlin_process::instance_channel::LOADED;
use dunlin_store::Preload;
use tokio::sync::oneshot;

/// Interval at which new entries are read from the metadata log.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(50);

/// Data that a [`Loader`] has read. A part is `None` if reading has failed.
#[derive(Default)]
pub struct Preloaded {
    pub store: Option<Preload>,
    pub metadata: Option<MetadataPreload>,
}

/// Threads that load the replica and the metadata log, and follow them. Dropping this value stops the threads.
pub struct Loader {
    // Dropped before `stop_store`, so that the thread doesn't report its stop as a failure.
    store: oneshot::Receiver<Preload>,
    stop_store: mpsc::Sender<PathBuf>,
    metadata: oneshot::Receiver<MetadataPreload>,
    stop_metadata: mpsc::Sender<()>,
}

impl Loader {
    /// Starts the threads. They send [`LOADED`] exactly once to `copier`, the child process that fetches the replica.
    /// They do so even if loading fails, because the failback waits for that byte.
    pub fn start(
        replica: PathBuf,
        node_directory: PathBuf,
        mut copier: UnixStream,
    ) -> io::Result<Self> {
        let (stop_metadata, stopped) = mpsc::channel();
        let (loading, metadata_loaded) = mpsc::channel();
        let metadata = load_metadata(node_directory, loading, stopped)?;
        let report = move || {
            // Nothing is sent, so this returns when the sender is dropped.
            let _ = metadata_loaded.recv();
            // Writing fails if the copier has exited.
            let _ = copier.write_all(&[LOADED]);
        };
        let (stop_store, stopped) = mpsc::channel();
        let store = load_store(replica, report, stopped)?;
        Ok(Loader {
            store,
            stop_store,
            metadata,
            stop_metadata,
        })
    }

    /// Stops following, and returns what was read.
    pub async fn finish(self) -> Preloaded {
        // The errors are ignored, because sending only fails if a thread has already ended.
        let _ = self.stop_store.send(PathBuf::new());
        let _ = self.stop_metadata.send(());
        Preloaded {
            store: self.store.await.ok(),
            metadata: self.metadata.await.ok(),
        }
    }
}

/// Starts the thread for the store, which calls `report` when it has first reached the end of the replica, or has failed.
fn load_store(
    replica: PathBuf,
    report: impl FnOnce() + Send + 'static,
    stopped: mpsc::Receiver<PathBuf>,
) -> io::Result<oneshot::Receiver<Preload>> {
    let (done, result) = oneshot::channel();
    let load = move || {
        let mut report = Some(report);
        let mut report_once = || {
            if let Some(report) = report.take() {
                report();
            }
        };
        let followed = standby::preload_replica_until_takeover(&replica, &stopped, || {
            tracing::info!(
                "loaded this node's sessions into memory while another node still serves them; that node sends \
                 its changes, and this node keeps following them until the failback"
            );
            report_once();
        });
        report_once();
        match followed {
            Ok((preload, _)) => drop(done.send(preload)),
            Err(_) if done.is_closed() => {}
            Err(error) => tracing::warn!(
                error = error.to_string(),
                "cannot load this node's sessions into memory while another node still serves them; they are \
                 loaded after the failback instead, so their clients cannot connect for longer"
            ),
        }
    };
    Builder::new().name("preload".into()).spawn(load)?;
    Ok(result)
}

/// Starts the thread for the metadata log, which drops `loading` when it has first reached the end of the log, or has failed.
fn load_metadata(
    node_directory: PathBuf,
    loading: mpsc::Sender<()>,
    stopped: mpsc::Receiver<()>,
) -> io::Result<oneshot::Receiver<MetadataPreload>> {
    let (done, result) = oneshot::channel();
    let load = move || {
        let mut loading = Some(loading);
        let followed = MetadataPreload::follow(&node_directory, || {
            drop(loading.take());
            stopped.recv_timeout(FOLLOW_INTERVAL) == Err(RecvTimeoutError::Timeout)
        });
        match followed {
            Ok(preload) => drop(done.send(preload)),
            Err(error) => tracing::info!(
                %error,
                "cannot read the metadata log while another node still serves this node's sessions; it is read after \
                 the failback instead, so their clients cannot connect for longer"
            ),
        }
    };
    Builder::new().name("preload-meta".into()).spawn(load)?;
    Ok(result)
}

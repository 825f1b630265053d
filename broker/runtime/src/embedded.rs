//! A broker inside another program.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use dunlin_config::{ConfigRequest, ConfigSource, LoadedConfig, StoreKind};
use dunlin_data_dir::storage::restore::wait_until_unlocked;
use dunlin_listeners::InheritedSockets;
use dunlin_process::node_identity;
use dunlin_process::signals::Signals;
use dunlin_router::Router;
use dunlin_store::Preload;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::Notify;

use crate::broker::Broker;
use crate::error::Error;
use crate::fallback::InitialConfig;
use crate::file_watch::FileWatch;
use crate::{main_loop, start};

/// Maximum time for the threads of a stopped broker to release its sessions and its data directory.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// A broker that runs on threads of its own, inside this process. Dropping it stops the broker.
///
/// Signal handlers, the `tracing` subscriber and the limits of the process stay with your program.
#[derive(Debug)]
pub struct EmbeddedBroker {
    started: Started,
    stop: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

/// Report of the broker's thread, sent once clients can connect.
#[derive(Debug)]
struct Started {
    addresses: Vec<SocketAddr>,
    admin_address: Option<SocketAddr>,
    router: Weak<Router>,
    /// Data directory of the broker; `None` if the store is in memory.
    data_dir: Option<PathBuf>,
}

impl EmbeddedBroker {
    /// Starts a broker with the text of a `dunlin.toml`, and returns when clients can connect.
    ///
    /// Three defaults differ from those of the `dunlin` program, so that brokers can run side by side: without
    /// `listeners`, the broker listens on a free port of 127.0.0.1; without `admin.address`, it has no admin server;
    /// and without `data_dir` or `store`, it keeps everything in memory. Environment variables don't apply.
    ///
    /// # Errors
    /// The configuration is invalid or belongs to a cluster, or the system refused a resource.
    pub fn start(config: &str) -> Result<Self, Error> {
        let request = ConfigRequest {
            source: ConfigSource::Embedded(config.into()),
            ..ConfigRequest::default()
        };
        let loaded = dunlin_config::load(&request)?;
        if !loaded.config.cluster.join.is_empty() || node_identity::is_clustered(&loaded.config) {
            return Err(Error::EmbeddedInCluster);
        }
        let stop = Arc::new(Notify::new());
        let signals = Signals::Embedded(stop.clone());
        let (sender, report) = mpsc::channel();
        let thread = thread::Builder::new().name("dunlin".into());
        let thread = thread.spawn(move || {
            // The receiver is waiting for the first report, so sending can't fail.
            let report = |outcome| drop(sender.send(outcome));
            if let Err(error) = run(&request, loaded, signals, |started| report(Ok(started))) {
                report(Err(error));
            }
        });
        let thread = thread.map_err(Error::Runtime)?;
        let panicked = |_| Error::Runtime(io::Error::other("the thread of the broker panicked"));
        Ok(EmbeddedBroker {
            started: report.recv().map_err(panicked)??,
            stop,
            thread: Some(thread),
        })
    }

    /// Returns the address of the first listener, with the port that the system chose.
    ///
    /// # Panics
    /// No listener has an IP address.
    pub fn address(&self) -> SocketAddr {
        *self.addresses().first().expect("no listener has a port")
    }

    /// Returns the addresses of all listeners except unix sockets, in the order of the configuration.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.started.addresses
    }

    /// Returns the address of the dashboard, metrics and HTTP API, if `admin.address` is set. To call the API from your
    /// program, set `admin.token` too.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.started.admin_address
    }

    /// Disconnects all clients within `drain_timeout` and writes pending changes. Blocks until another broker can use
    /// the same ports and data directory.
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for EmbeddedBroker {
    fn drop(&mut self) {
        self.stop.notify_one();
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
        // Workers end on their own after the main thread, and then drop the router.
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while self.started.router.strong_count() > 0 {
            if Instant::now() > deadline {
                tracing::warn!(
                    "threads of the stopped broker did not end in time, no longer waiting for them"
                );
                return;
            }
            thread::sleep(Duration::from_millis(1));
        }
        // The store is closed only after the router's last reference is gone.
        if let Some(data_dir) = &self.started.data_dir {
            wait_until_unlocked(data_dir);
        }
    }
}

/// Runs a broker on this thread until `signals` stops it. Calls `on_start` once clients can connect.
fn run(
    request: &ConfigRequest,
    loaded: LoadedConfig,
    mut signals: Signals,
    on_start: impl FnOnce(Started),
) -> Result<(), Error> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
        .map_err(Error::Runtime)?;
    let read = FileWatch::new(&loaded);
    let initial = InitialConfig::from(loaded);
    initial.log_problems();
    runtime.block_on(async {
        let (supervisor, sockets) = (Rc::default(), InheritedSockets::default());
        let broker = start::start(
            request,
            initial,
            None,
            supervisor,
            sockets,
            Preload::default(),
        );
        let broker = broker.await?;
        on_start(describe(&broker));
        main_loop::run(broker, request, &read, &mut signals, None).await
    })
}

fn describe(broker: &Broker) -> Started {
    let listeners = broker.admin.listeners.borrow().open_listeners();
    let config = &broker.loaded.config;
    Started {
        data_dir: (config.store == StoreKind::Disk).then(|| config.data_dir.clone()),
        addresses: listeners.iter().filter_map(|open| open.socket).collect(),
        admin_address: broker.admin_address,
        router: Arc::downgrade(&broker.admin.router),
    }
}

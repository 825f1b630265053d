//! Declared queues and streams: their definitions, and the threads that run them.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{Config, LoadedConfig, QueueConfig, StreamConfig};
use dunlin_queues::{Catalog, FeedId, Feeds, MAX_READS};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum time for which a starting broker waits for its queues and streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Definitions of queues and streams from two sources: the configuration, and operators. If both sources define the same
/// name, the configuration applies.
#[derive(Default)]
pub struct Declarations {
    pub feeds: Feeds,
    configured: RefCell<Catalog>,
    managed: RefCell<Catalog>,
    /// Ends the threads when it is dropped, so that a stopped broker releases its store.
    alive: watch::Sender<()>,
}

impl Declarations {
    /// Applies the queues and streams of a configuration that has passed its checks.
    pub fn set_configured(&self, config: &Config) {
        let queues = config.queues.iter().map(QueueConfig::definition);
        let all = queues
            .chain(config.streams.iter().map(StreamConfig::definition))
            .flatten();
        self.configured
            .replace(all.map(|it| (it.id.clone(), Arc::new(it))).collect());
        self.apply_queue_and_stream_definitions();
    }

    /// Applies the queues and streams that operators have declared while the broker runs.
    pub fn set_managed(&self, managed: Catalog) {
        self.managed.replace(managed);
        self.apply_queue_and_stream_definitions();
    }

    /// Returns whether the configuration declares a queue or stream.
    pub fn is_configured(&self, id: &FeedId) -> bool {
        self.configured.borrow().contains_key(id)
    }

    /// Starts a thread that runs queues and streams until `self` is dropped. Call this after both the configured and
    /// the managed definitions are set. The thread calls `supervise`, which decides on which node each queue and stream
    /// runs.
    ///
    /// # Errors
    /// The thread or its runtime cannot be started.
    pub fn start(&self, supervise: impl AsyncFnOnce(Feeds) + Send + 'static) -> io::Result<()> {
        let feeds = self.feeds.clone();
        let (sender, started) = std::sync::mpsc::channel();
        let mut alive = self.alive.subscribe();
        std::thread::Builder::new()
            .name("feeds".into())
            .spawn(move || {
                // Sending can't fail, because the caller waits for the result.
                match Builder::new_current_thread()
                    .enable_all()
                    // Limit the blocking threads, because each one that has read pages keeps several MiB in the
                    // allocator.
                    .max_blocking_threads(MAX_READS)
                    .build_local(LocalOptions::default())
                {
                    Ok(runtime) => {
                        let _ = sender.send(Ok(()));
                        runtime.block_on(async {
                            tokio::select! {
                                () = supervise(feeds) => {}
                                _ = alive.changed() => {}
                            }
                        });
                    }
                    Err(error) => drop(sender.send(Err(error))),
                }
            })?;
        started.recv().map_err(io::Error::other)?
    }

    fn apply_queue_and_stream_definitions(&self) {
        let mut all = self.managed.borrow().clone();
        all.extend(self.configured.borrow().clone());
        self.feeds.declare(all);
    }
}

/// Delays startup, at most for [`OPEN_TIMEOUT`], until no declared queue or stream can miss a message. That is the case
/// when each has subscribed to its topics or, if the node that stores it is down, when this node buffers its messages.
pub async fn wait_for_feeds(declarations: &Declarations, loaded: &LoadedConfig) {
    // A failover instance doesn't wait: its store already has the subscriptions, and the failed node's clients are
    // waiting for it.
    if loaded.is_failover {
        return;
    }
    let opened = declarations.feeds.wait_until_open(|_| true);
    if timeout(OPEN_TIMEOUT, opened).await.is_err() {
        tracing::warn!(
            timeout = ?OPEN_TIMEOUT,
            "a queue or stream has not subscribed to its topics within the timeout, accepting clients anyway; it \
             misses messages until it has subscribed: check that the node that stores it is up, and update any nodes \
             whose release has no queues and streams"
        );
    }
}

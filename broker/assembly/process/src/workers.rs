//! Worker threads, each with its own tokio runtime. A worker owns the connections assigned to it, and in a
//! cluster its own connections to the other nodes.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_connection::topic_history::SampleSender;
use dunlin_connection::{
    NewConnection, SessionLocator, SpanBuffer, Traces, Worker, WorkerSettings, serve,
};
use dunlin_metrics::Registry;
use dunlin_queues::Feeds;
use dunlin_router::{MemoryPressure, Router, Ticks};
use dunlin_time::Clock;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of new connections queued for a worker thread.
const MAX_QUEUED_CONNECTIONS: usize = 1024;

/// Maximum number of new connections that a worker thread starts between two polls of its sockets.
const CONNECTIONS_PER_POLL: usize = 32;

/// Number of task polls between two polls of the sockets. With a high value, more data arrives in between, which makes
/// batches larger and saves system calls.
const POLLS_BETWEEN_EVENTS: u32 = 1024;

/// Assigns connections to the worker threads.
#[derive(Clone)]
pub struct Workers {
    senders: Vec<mpsc::Sender<NewConnection>>,
    next: usize,
}

/// Counter that advances while a worker thread makes progress. Clones share the counter.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat(Arc<AtomicU64>);

impl Heartbeat {
    /// Reports that the worker thread makes progress.
    pub(crate) fn report_progress(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how often the worker thread has reported progress.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Workers {
    /// Starts the worker threads. They stop when all clones of the result are dropped and all connections are closed,
    /// including those to other nodes.
    ///
    /// # Errors
    /// A thread or its runtime cannot be started.
    pub async fn start(
        router: &Arc<Router>,
        clock: Clock,
        metrics: &Registry,
        (sessions, feeds): (Option<Arc<dyn SessionLocator>>, &Feeds),
        traces: &Arc<Traces>,
        spans: Option<&Arc<SpanBuffer>>,
        samples: &SampleSender,
    ) -> io::Result<(Workers, Vec<Heartbeat>)> {
        let mut senders = Vec::new();
        let mut heartbeats = Vec::new();
        for number in 0..router.settings().workers {
            let (sender, receiver) = mpsc::channel(MAX_QUEUED_CONNECTIONS);
            let (ready, started) = oneshot::channel();
            let settings = WorkerSettings {
                number,
                clock,
                router: router.clone(),
                counters: metrics.register_thread(),
                session_locator: sessions.clone(),
                feeds: feeds.clone(),
                traces: traces.clone(),
                spans: spans.cloned(),
            };
            let heartbeat = Heartbeat::default();
            heartbeats.push(heartbeat.clone());
            let samples = samples.clone();
            // `dunlin-log` checks in debug builds that no thread with such a name waits for the disk.
            std::thread::Builder::new()
                .name(format!("worker-{number}"))
                .spawn(move || run(settings, receiver, ready, heartbeat, samples))?;
            started
                .await
                .unwrap_or_else(|_| Err(io::Error::other("a worker crashed at startup")))?;
            senders.push(sender);
        }
        Ok((Workers { senders, next: 0 }, heartbeats))
    }

    /// Assigns a connection to the next worker thread. Waits while that thread's queue is full.
    pub async fn assign(&mut self, connection: NewConnection) {
        self.next = (self.next + 1) % self.senders.len();
        // Sending fails only at shutdown, and then closes the connection.
        let _ = self.senders[self.next].send(connection).await;
    }

    /// Assigns a connection to the worker thread with this number, modulo the number of worker threads. If that
    /// thread's queue is full, spawns a task that waits for room. The number of these tasks is bounded, because each
    /// connection already counts towards the connection limit.
    pub fn assign_to(&self, number: usize, connection: NewConnection) {
        let sender = &self.senders[number % self.senders.len()];
        // `TrySendError::Closed` is ignored: it occurs only at shutdown, and dropping it closes the connection.
        if let Err(TrySendError::Full(connection)) = sender.try_send(connection) {
            let sender = sender.clone();
            tokio::spawn(async move { drop(sender.send(connection).await) });
        }
    }

    /// Assigns a connection to the worker thread with this number, modulo the number of worker threads.
    ///
    /// # Errors
    /// The worker's queue is full, or the worker has stopped.
    pub fn try_assign(&self, number: usize, connection: NewConnection) -> io::Result<()> {
        let sender = &self.senders[number % self.senders.len()];
        let sent = sender.try_send(connection);
        sent.map_err(|error| io::Error::other(error.to_string()))
    }
}

fn run(
    settings: WorkerSettings,
    new_connections: mpsc::Receiver<NewConnection>,
    ready: oneshot::Sender<io::Result<()>>,
    heartbeat: Heartbeat,
    samples: SampleSender,
) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .event_interval(POLLS_BETWEEN_EVENTS)
        .global_queue_interval(POLLS_BETWEEN_EVENTS)
        .build_local(LocalOptions::default());
    let started = runtime.and_then(|runtime| {
        let links = runtime.block_on(async { settings.router.attach_worker(settings.number) })?;
        Ok((runtime, links))
    });
    let (runtime, links) = match started {
        Ok(started) => started,
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    let _ = ready.send(Ok(()));
    let router = settings.router.clone();
    let ticks = router.ticks().clone();
    let worker = Worker::new(settings);
    samples.collect_from(&worker);
    runtime.block_on(async {
        tokio::task::spawn_local(clean_up(worker.clone(), router, heartbeat, samples));
        let links = links.map(tokio::task::spawn_local);
        receive(worker.clone(), &ticks, new_connections).await;
        // The last messages of the clients may still be on their way to other nodes.
        if let Some(links) = links {
            let _ = links.await;
        }
        // While waiting for the links to other nodes, this worker may have begun to help another worker deliver a
        // message to many subscribers.
        wait_until_idle(&worker).await;
    });
}

/// Interval at which worker threads clean up their caches while the process is busy.
const CLEANUP_INTERVAL: Duration = Duration::from_millis(250);

/// Number of cleanup intervals between two releases of unused memory, while memory use is within its limit. An idle
/// worker wakes only for these releases.
const CLEANUPS_PER_RELEASE: u32 = 20;

/// Periodically cleans up the caches of a worker thread, passes on its samples of published messages, and releases
/// unused memory.
async fn clean_up(
    worker: Rc<Worker>,
    router: Arc<Router>,
    heartbeat: Heartbeat,
    samples: SampleSender,
) {
    let release_interval = CLEANUP_INTERVAL * CLEANUPS_PER_RELEASE;
    let intervals_per_release = u64::from(CLEANUPS_PER_RELEASE);
    let current_interval = || router.now().monotonic.0 / CLEANUP_INTERVAL.as_millis() as u64;
    let mut interval = current_interval();
    loop {
        router
            .ticks()
            .next_poll_within(CLEANUP_INTERVAL, release_interval)
            .await;
        let before = std::mem::replace(&mut interval, current_interval());
        heartbeat.report_progress();
        // Skipped intervals are made up for, so that an idle worker frees outdated cache entries at the same rate.
        for _ in 0..(interval - before).clamp(1, intervals_per_release) {
            worker.sweep();
        }
        samples.collect_from(&worker);
        let is_release_due = interval / intervals_per_release != before / intervals_per_release;
        let pressure = router.memory_pressure();
        if pressure >= MemoryPressure::Over || pressure > MemoryPressure::Normal && is_release_due {
            dunlin_allocator::release_unused();
        } else if is_release_due {
            dunlin_allocator::release_expired();
        }
    }
}

async fn receive(
    worker: Rc<Worker>,
    ticks: &Ticks,
    mut new_connections: mpsc::Receiver<NewConnection>,
) {
    tokio::task::spawn_local(worker.clone().run());
    let mut batch = Vec::new();
    while new_connections
        .recv_many(&mut batch, CONNECTIONS_PER_POLL)
        .await
        > 0
    {
        ticks.note_activity();
        let may_have_more = batch.len() == CONNECTIONS_PER_POLL;
        for connection in batch.drain(..) {
            tokio::task::spawn_local(serve(worker.clone(), connection));
        }
        if may_have_more {
            // The runtime polls the sockets before it continues a task that yields.
            tokio::task::yield_now().await;
        }
    }
    wait_until_idle(&worker).await;
}

async fn wait_until_idle(worker: &Worker) {
    while !worker.is_idle() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

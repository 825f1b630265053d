//! A simulated process, which runs the real broker and cluster code with its own clocks.

mod arriving;
mod backup;
mod broker;
mod catalog;
mod client_input;
mod clock;
mod copier;
mod disk_watch;
mod feeds;
mod moves;
mod peers;
mod plugins;
mod recalls;
mod repair;
mod replicator;
mod scrub;
mod server;
mod serving;
mod shutdown;
mod start;
mod status;
mod stored;
mod tenant_deletion;
mod uploads;
mod wills;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use dunlin_api::tenants::TenantDeleted;
use dunlin_catalog::CatalogStore;
use dunlin_config::managed::ManagedSettings;
use dunlin_connection::serve;
use dunlin_log::{Disk, SLOW_OPERATION};
use dunlin_meta::{ClusterState, MemberStatus, NodeId};
use dunlin_node::{Metadata, Node, awaits_import};
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_router::Router;
use dunlin_store::{DiskStore, Preload};
use dunlin_time::Now;
use dunlin_topic::{TopicFilter, TopicName};
use tokio::io::DuplexStream;
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::{LocalSet, yield_now};

use crate::bug::Bug;
use crate::feed_log::QueueReport;
use crate::machine::{DISK_RESERVE_BYTES, Machine, SyncWait};
use crate::time::SimTime;
use crate::wake::WakeFlag;
pub use backup::PinnedStore;
use broker::{Broker, BrokerParts, Stage};
pub use broker::{Exit, Role};
pub use client_input::ClientInput;
pub use clock::START_TIME;
use disk_watch::DiskWatch;
use server::PIPE_BYTES;
use status::Status;
use wills::WillObserver;

/// Interval at which a process handles due sessions and compacts its store, as in the server.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(100);

/// Configuration of a simulated process.
pub struct ProcessOptions {
    pub id: NodeId,
    pub role: Role,
    /// Random secret that identifies the process.
    pub secret: ExitSecret,
    /// Part of the session store that was read in advance.
    pub preload: Preload,
    /// Whether the store still has to be compared with its other copies.
    pub is_unchecked: bool,
    /// Speed of the process's clocks: 1,000 is exact, 990 is 1 % too slow.
    pub clock_rate: u32,
}

/// The result of a [request](Process::request) to a process.
pub struct Response<T>(Rc<Cell<Option<T>>>);

impl<T> Response<T> {
    /// Returns the result once the request is complete. It is `None` if the process has ended before.
    pub fn poll(&self) -> Poll<Option<T>> {
        if Rc::strong_count(&self.0) > 1 {
            return Poll::Pending;
        }
        Poll::Ready(self.0.take())
    }
}

pub struct Process {
    // The tasks are the first field, and therefore dropped first, because they use other fields.
    tasks: LocalSet,
    runtime: Runtime,
    /// Set when a task of the process may be ready to run.
    woken: Arc<WakeFlag>,
    pub node: Arc<Node>,
    pub router: Arc<Router>,
    pub secret: ExitSecret,
    /// Newest version of the catalog that was acknowledged before the process started.
    pub version_at_start: u64,
    broker: Rc<Broker>,
    /// The metadata log, until it has stopped.
    metadata: Option<Metadata>,
    store_sync: SyncWait,
    metadata_sync: SyncWait,
    /// Start time of the process as an [`Instant`], which the Raft code needs.
    epoch: Instant,
    /// Simulated time at which the process started, plus the time for which its clocks were stopped.
    started_at: SimTime,
    clock_rate: u32,
    /// Time since the start of the process, according to the process's own clocks.
    passed: Duration,
    /// Value of `passed` from which the next housekeeping is due.
    housekeeping_at: Duration,
    status: Rc<Status>,
    disk_watch: DiskWatch,
    wills: Arc<WillObserver>,
    /// Result of the main task.
    exit: Rc<Cell<Option<io::Result<Exit>>>>,
}

impl Process {
    /// Starts a process with the data on the disks of a machine.
    pub fn start(machine: &Machine, options: ProcessOptions) -> io::Result<Self> {
        let ProcessOptions {
            id,
            role,
            secret,
            preload,
            is_unchecked,
            clock_rate,
        } = options;
        let now = machine.environment.now.get();
        let disks = machine.data.borrow().of(id).clone();
        let BrokerParts {
            broker,
            metadata,
            confirmations,
        } = Broker::open(machine, (id, role), &secret, preload, is_unchecked)?;
        let (broker, status) = (Rc::new(broker), Rc::<Status>::default());
        let wills = Arc::<WillObserver>::default();
        broker.router.set_will_access(wills.clone());
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let tasks = LocalSet::new();
        tasks.spawn_local(confirmations);
        if let Some(replication) = serving::start_replication(&broker) {
            tasks.spawn_local(replication);
        }
        if role == Role::Node {
            tasks.spawn_local(status.clone().collect(broker.node.clone()));
        }
        let exit = Rc::new(Cell::new(None));
        let (main, result) = (broker.clone(), exit.clone());
        tasks.spawn_local(async move {
            tokio::task::spawn_local(main.node.clone().accept_calls());
            repair::serve_copies(&main);
            uploads::serve(&main);
            result.set(Some(match role {
                Role::Copier(Some(record)) => copier::run(main, record).await,
                Role::Copier(None) => copier::repair(&main).await,
                Role::Node | Role::Instance(_) => serving::run(main).await,
            }));
        });
        let woken = Arc::<WakeFlag>::default();
        woken.set();
        Ok(Process {
            tasks,
            runtime,
            woken,
            node: broker.node.clone(),
            router: broker.router.clone(),
            secret,
            version_at_start: machine.environment.acknowledged_version.get(),
            broker,
            metadata: Some(metadata),
            store_sync: SyncWait::new(&disks.store),
            metadata_sync: SyncWait::new(&disks.metadata),
            epoch: machine.environment.epoch + now,
            started_at: now,
            clock_rate,
            passed: Duration::ZERO,
            housekeeping_at: Duration::ZERO,
            status,
            disk_watch: DiskWatch::new(),
            wills,
            exit,
        })
    }

    /// Returns the time for the clients of the process. Their wall-clock time stands still, regardless of the machine's
    /// system clock.
    pub fn now(&self) -> Now {
        Now {
            wall: START_TIME,
            ..self.broker.clocks.manual.now()
        }
    }

    /// Makes tokio return the time of this process instead of the real time, until the result is dropped.
    pub fn enter_clock(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Opens a client connection to this process and returns the client's end.
    pub fn accept(&self) -> DuplexStream {
        self.accept_for(None)
    }

    /// Opens a connection to the listener with this name, or else to the default listener.
    pub fn accept_for(&self, listener: Option<&str>) -> DuplexStream {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let server = &self.broker.server;
        let connection = server.connection_of_tenant(Box::new(near), listener);
        self.tasks
            .spawn_local(serve(server.worker.clone(), connection));
        far
    }

    /// Like [`Process::accept`], but also returns how far the node has read.
    pub fn accept_observed(&self) -> (DuplexStream, ClientInput) {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let (reader, writer) = tokio::io::split(near);
        let (input, reader) = ClientInput::of(reader);
        let server = &self.broker.server;
        let connection = server.connection(Box::new(tokio::io::join(reader, writer)), None);
        self.tasks
            .spawn_local(serve(server.worker.clone(), connection));
        (far, input)
    }

    /// Returns whether a client with this ID is connected to the node, and the node may currently serve clients.
    pub fn serves(&self, client_id: &str) -> bool {
        let session = self.router.session_if_loaded(client_id);
        let is_here = session.is_some_and(|session| session.is_connected());
        is_here && self.may_serve()
    }

    /// Returns whether the node may currently serve clients, according to its own clock.
    pub fn may_serve(&self) -> bool {
        self.router.may_serve(self.now().monotonic)
    }

    /// Returns whether a client could get retained messages from the node: the node may serve clients, and is not
    /// shutting down, which would close even a new connection at once.
    pub fn serves_retained(&self) -> bool {
        self.may_serve() && !self.router.is_shutting_down()
    }

    /// Returns the number and length of each file of the process's store.
    pub fn store_file_lengths(&self) -> Vec<(u64, u64)> {
        let store = self.broker.store.as_ref();
        store.map_or_else(Vec::new, |store| store.log().extents())
    }

    /// Returns the session store, or `None` if the process is a copier.
    pub fn store(&self) -> Option<&Arc<DiskStore>> {
        self.broker.store.as_ref()
    }

    /// Returns whether this process's store has lost all its followers: it has at least one, and each is down or has no
    /// link to this node. Returns `None` if the process has never served the store.
    pub fn has_lost_follower(&self) -> Option<bool> {
        let state = self.state().filter(|_| self.broker.has_started())?;
        let followers = &state.store(self.node.store_id()?)?.followers;
        let is_up = |node| {
            state
                .member(node)
                .is_ok_and(|it| it.status != MemberStatus::Down)
        };
        let is_lost = |&node| !is_up(node) || !self.node.is_connected(node);
        Some(!followers.is_empty() && followers.iter().all(is_lost))
    }

    /// Returns whether a connected client has messages in a backlog.
    pub fn is_delivering_backlog(&self) -> bool {
        let mut sessions = self.router.list_sessions(usize::MAX).into_iter();
        sessions.any(|session| session.is_connected() && session.deferred().messages > 0)
    }

    /// Returns whether the node reports that the disk of the node with this name is full.
    pub fn reports_full_disk(&self, name: &str) -> bool {
        self.status.has_full_disk(name)
    }

    /// Returns the voters of the cluster that a regular node has recently seen.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.status.voters()
    }

    /// Asks for the state of the declared queue. The result has the answer once it has arrived.
    pub fn inspect_queue(&self) -> Rc<Cell<Option<QueueReport>>> {
        let (feeds, report) = (self.broker.feeds.clone(), Rc::<Cell<_>>::default());
        let result = report.clone();
        (self.tasks).spawn_local(async move { result.set(feeds::report(&feeds).await.ok()) });
        report
    }

    pub fn catalog(&self) -> &Rc<CatalogStore> {
        &self.broker.catalog
    }

    /// Returns whether the node admits no other nodes yet, because the cluster lacks its catalog.
    pub fn awaits_import(&self) -> bool {
        self.state()
            .is_some_and(|state| awaits_import(self.broker.has_access_document, state))
    }

    /// Returns whether the node lets operators remove lost nodes, although it is not ready.
    pub fn is_start_overdue(&self) -> bool {
        self.broker.stage.get() == Stage::Overdue
    }

    /// Returns the number of the plugin in effect, or 0.
    pub fn plugin(&self) -> u64 {
        self.broker.plugin.get()
    }

    /// Returns whether the start of the process waits for the file or the code of a plugin.
    pub fn is_loading_plugins(&self) -> bool {
        self.broker.is_loading_plugins.get()
    }

    /// Fetches and loads the plugin of settings that are about to be committed. The result is whether that has succeeded.
    pub fn check_settings(&self, settings: ManagedSettings) -> Response<bool> {
        let broker = self.broker.clone();
        self.request(async move {
            let is_valid = plugins::fetch_and_load(&broker, &settings).await.is_ok();
            if is_valid {
                broker.catalog.settings.record_check(settings);
            }
            is_valid
        })
    }

    /// Returns whether the process serves the requests of other nodes.
    pub fn has_started(&self) -> bool {
        self.broker.has_started()
    }

    /// Deletes the data of the leaving tenant in the whole cluster.
    pub fn delete_tenant(
        &self,
        erase_on_all_nodes: impl AsyncFn() -> Result<Vec<TenantDeleted>, String> + 'static,
    ) -> Response<Result<TenantDeleted, String>> {
        let broker = self.broker.clone();
        self.request(async move {
            tenant_deletion::data(&broker)
                .delete(erase_on_all_nodes)
                .await
                .map_err(|error| error.to_string())
        })
    }

    /// Runs this node's part of one pass of [`Process::delete_tenant`].
    pub fn erase_tenant(&self) -> Response<Result<TenantDeleted, String>> {
        let broker = self.broker.clone();
        self.request(async move {
            tenant_deletion::erase(&broker)
                .await
                .map_err(|error| error.to_string())
        })
    }

    /// Looks for data of the leaving tenant.
    pub fn find_leftover(&self) -> Response<Result<Option<String>, String>> {
        let broker = self.broker.clone();
        self.request(async move { tenant_deletion::find_leftover(&broker).await })
    }

    /// Runs the request of an operator in this process.
    pub fn request<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> Response<T> {
        let response = Rc::<Cell<_>>::default();
        let sender = response.clone();
        self.tasks
            .spawn_local(async move { sender.set(Some(work.await)) });
        Response(response)
    }

    /// Starts a planned shutdown, unless one is in progress. [`Process::run`] reports when it is complete.
    pub fn shut_down(&self) {
        self.broker.has_stop_signal.set(true);
        self.broker.stop.notify_one();
    }

    pub fn is_stopping(&self) -> bool {
        self.broker.is_stopping()
    }

    /// Returns whether this is the helper process that serves no clients, and only repairs its node's session store or
    /// fetches it from the failover instance on another machine.
    pub fn is_store_copier_process(&self) -> bool {
        matches!(self.broker.role, Role::Copier(_))
    }

    /// Returns whether the process listens for clients: it is a regular node that has been ready once, and is not
    /// shutting down.
    pub fn is_listening(&self) -> bool {
        self.broker.role == Role::Node && self.broker.has_started() && !self.is_stopping()
    }

    /// Leaves `duration` out of the process's monotonic clocks, because its machine was suspended for this long.
    pub fn skip_time(&mut self, duration: Duration) {
        self.started_at += duration;
    }

    /// Moves the system clock forward. The monotonic clocks don't change.
    pub fn step_system_clock(&self, duration: Duration) {
        self.broker
            .clocks
            .step_system_clock(duration.as_millis() as i64);
    }

    /// Returns whether the node has started and accepts clients.
    pub fn is_ready(&self) -> bool {
        self.is_listening() && self.node.not_ready_reason().is_none()
    }

    /// Returns the cluster state as the node knows it, unless its metadata log has stopped.
    pub fn state(&self) -> Option<&ClusterState> {
        self.metadata.as_ref().map(Metadata::state)
    }

    /// Returns the metadata log, unless it has stopped.
    #[cfg(test)]
    pub fn metadata(&self) -> Option<&Metadata> {
        self.metadata.as_ref()
    }

    /// Returns whether a task of the process may be ready, so that [`Process::run`] must be called now.
    pub fn is_woken(&self) -> bool {
        self.woken.is_set()
    }

    /// Returns whether a new subscriber would get the retained message of a topic that the process has now. Otherwise,
    /// starts the fetch that the subscriber would wait for.
    pub fn has_fetched(&self, topic: &str) -> bool {
        let filter = TopicFilter::new(topic).expect("the topic is valid");
        self.router.fetch_retained(filter).is_none()
    }

    /// Returns the number in the payload of a topic's retained message, if there is one. The number identifies the
    /// message.
    pub fn retained(&self, topic: &str) -> Option<u64> {
        let topic = TopicName::new(topic).expect("the topic is valid");
        let message = self.router.retained_message(topic)?;
        message
            .payload()
            .first_chunk()
            .copied()
            .map(u64::from_be_bytes)
    }

    /// Returns the numbers of the wills of clean sessions that the process has published since the last call.
    pub fn take_published_wills(&self) -> Vec<u64> {
        self.wills.take()
    }

    /// Runs all tasks and timers of the process that are due at `now`. Returns how the process has ended, if it has.
    /// Changes to MQTT sessions are only written to disk if `may_write_store` is set.
    ///
    /// # Errors
    /// A disk failed, and the process has to end.
    pub fn run(&mut self, now: SimTime, may_write_store: bool) -> io::Result<Option<Exit>> {
        let passed = (now - self.started_at) * self.clock_rate / 1_000;
        let before = std::mem::replace(&mut self.passed, passed);
        // The clocks have a resolution of one millisecond.
        let millis = passed.as_millis() - before.as_millis();
        self.broker
            .clocks
            .advance(&self.broker.machine, Duration::from_millis(millis as u64));
        self.check_disk()?;
        let is_slow =
            !may_write_store || self.broker.machine.hardware.sync_time.get() >= SLOW_OPERATION;
        self.disk_watch.poll(&self.node, is_slow, passed);
        let is_housekeeping_due = passed >= self.housekeeping_at;
        if is_housekeeping_due {
            self.housekeeping_at = passed + HOUSEKEEPING_INTERVAL / 2;
        }
        let Process {
            tasks,
            woken,
            broker,
            metadata,
            exit,
            store_sync,
            metadata_sync,
            ..
        } = self;
        let (waker, instant) = (Waker::from(woken.clone()), self.epoch + passed);
        let hardware = &*broker.machine.hardware;
        let mut may_commit = || {
            may_write_store
                && broker.stage.get() != Stage::CheckingStore
                && store_sync.is_over(hardware, now)
        };
        let store = broker.store.as_ref().filter(|_| may_commit());
        self.runtime.block_on(async {
            // The first poll moves tokio's clock. Due timers fire when this task yields below.
            let mut must_yield = passed > before;
            if must_yield {
                let advance = pin!(tokio::time::advance(passed - before));
                let _ = advance.poll(&mut Context::from_waker(Waker::noop()));
            }
            if is_housekeeping_due {
                let mut dispatch = broker.dispatch.borrow_mut();
                broker
                    .router
                    .run_due_timers(broker.router.now(), &mut dispatch);
                dispatch.flush_without_activity();
                // Compaction fails until the followers have received its last step. It is tried again later.
                while store.is_some_and(|store| store.compact().unwrap_or(false)) {}
            }
            loop {
                while woken.take() {
                    // The result doesn't matter, because some tasks never end.
                    let _ = Pin::new(&mut *tasks).poll(&mut Context::from_waker(&waker));
                    broker.arriving.forget_finished();
                    must_yield = true;
                    if let Some(exit) = exit.take() {
                        return exit.map(Some);
                    }
                }
                if may_commit() {
                    broker.run_store()?;
                }
                if let Some(running) = metadata
                    && metadata_sync.is_over(hardware, now)
                    && !running.turn_if_woken(instant)?
                {
                    *metadata = None;
                }
                if !woken.is_set() && std::mem::take(&mut must_yield) {
                    // Lets tokio fire timers, and wake the tasks that have yielded or used up their cooperative budget.
                    yield_now().await;
                }
                if !woken.is_set() {
                    return Ok(None);
                }
            }
        })
    }

    /// Makes the node refuse messages while the disk of its machine is full.
    fn check_disk(&self) -> io::Result<()> {
        if !self.is_store_copier_process() {
            let machine = &self.broker.machine;
            let is_full = machine.data.borrow().own.store.free_bytes()? < DISK_RESERVE_BYTES;
            let is_ignored = self.broker.has_bug(Bug::DiskReserveIgnored);
            self.router.set_storage_low(is_full && !is_ignored);
            self.status.report_disk(&self.node, machine.index, is_full);
        }
        Ok(())
    }
}

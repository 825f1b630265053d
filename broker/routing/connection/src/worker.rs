//! Worker thread with its connections.

pub(crate) mod budget;
pub(crate) mod commit_waiters;
pub(crate) mod delivery_meter;
pub(crate) mod large_payloads;
mod plugin_scheduler;
pub(crate) mod release_conditions;
pub(crate) mod samples;
pub(crate) mod timer;
pub(crate) mod trace;
pub(crate) mod trace_notes;
pub(crate) mod turn;
pub(crate) mod write_batch;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{BurstLimits, ReasonCode};
use dunlin_metrics::{Counter, Timing, WorkerCounters};
use dunlin_queues::Feeds;
use dunlin_router::{Dispatch, Router, SliceOutcome};
use dunlin_session::{Delivery, Failure};
use dunlin_time::{Clock, Now};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::session_locator::SessionLocator;
use crate::spans::SpanBuffer;
use crate::worker::budget::WorkBudget;
use crate::worker::commit_waiters::CommitWaiters;
use crate::worker::delivery_meter::DeliveryMeter;
use crate::worker::plugin_scheduler::PluginScheduler;
use crate::worker::samples::{SampleBatch, TopicSamples};
use crate::worker::timer::Timers;
use crate::worker::trace::Traces;
use crate::worker::write_batch::WriteBatch;

/// Settings of a worker.
#[derive(Clone)]
pub struct WorkerSettings {
    /// Index of the worker thread, less than the router's number of workers.
    pub number: u16,
    /// Clock of the process.
    pub clock: Clock,
    /// Router that delivers published messages.
    pub router: Arc<Router>,
    /// Counters of this worker.
    pub counters: Arc<WorkerCounters>,
    /// Finds the node that has a client's session; `None` outside a cluster.
    pub session_locator: Option<Arc<dyn SessionLocator>>,
    /// Declared queues and streams.
    pub feeds: Feeds,
    /// Active packet traces.
    pub traces: Arc<Traces>,
    /// Buffer for the spans of messages; `None` if traces aren't exported.
    pub spans: Option<Arc<SpanBuffer>>,
}

/// Resources that all connections of a worker thread share. They are borrowed for at most one poll of a connection,
/// never across an await.
pub struct Worker {
    /// Index of the worker thread.
    pub number: u16,
    pub(crate) clock: Clock,
    pub(crate) router: Arc<Router>,
    pub(crate) counters: Arc<WorkerCounters>,
    pub(crate) session_locator: Option<Arc<dyn SessionLocator>>,
    pub(crate) feeds: Feeds,
    pub(crate) traces: Arc<Traces>,
    pub(crate) spans: Option<Arc<SpanBuffer>>,
    pub(crate) dispatch: RefCell<Dispatch>,
    pub(crate) burst_limits: BurstLimits,
    pub(crate) timers: Timers,
    pub(crate) budget: WorkBudget,
    /// Budget for closing sockets. It is separate, so that closing doesn't wait behind large SUBSCRIBE packets.
    pub(crate) close_budget: WorkBudget,
    /// Budget of each tenant that has had a client on this worker.
    tenant_budgets: RefCell<HashMap<Box<str>, Rc<WorkBudget>>>,
    pub(crate) plugins: PluginScheduler,
    pub(crate) write_batch: WriteBatch,
    pub(crate) commits: CommitWaiters,
    pub(crate) delivery_meter: DeliveryMeter,
    /// Buffer for reading from sockets.
    pub(crate) input: RefCell<Box<[u8]>>,
    /// Buffer into which packets for a client are encoded, used by one connection at a time.
    pub(crate) output: RefCell<Vec<u8>>,
    /// Messages that were taken from a session's queue and aren't encoded yet.
    pub(crate) batch: RefCell<VecDeque<Delivery>>,
    /// Samples of published messages that the server hasn't taken yet.
    pub(crate) samples: RefCell<TopicSamples>,
    connections: Cell<usize>,
}

/// Size of the read buffer: maximum bytes per read.
pub(crate) const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Bytes of an incomplete packet that a connection may keep while the broker is short of memory.
pub(crate) const MAX_BUFFERED_BYTES_IN_SHORTAGE: usize = 16 * 1024;

impl Worker {
    /// Creates the worker of the current thread.
    pub fn new(settings: WorkerSettings) -> Rc<Self> {
        let WorkerSettings {
            number,
            clock,
            router,
            counters,
            session_locator,
            feeds,
            traces,
            spans,
        } = settings;
        let dispatch = router.dispatch(Some(number), counters.clone());
        Rc::new(Worker {
            number,
            clock,
            burst_limits: dispatch.burst_limits(),
            dispatch: RefCell::new(dispatch),
            delivery_meter: DeliveryMeter::new(clock, counters.clone()),
            router,
            counters,
            session_locator,
            feeds,
            traces,
            spans,
            timers: Timers::new(clock),
            budget: WorkBudget::default(),
            close_budget: WorkBudget::default(),
            tenant_budgets: RefCell::default(),
            plugins: PluginScheduler::default(),
            write_batch: WriteBatch::default(),
            commits: CommitWaiters::default(),
            input: RefCell::new(vec![0; READ_BUFFER_BYTES].into()),
            output: RefCell::default(),
            batch: RefCell::default(),
            samples: RefCell::default(),
            connections: Cell::new(0),
        })
    }

    /// Delivers messages from other workers to this worker's clients, writes batched output, runs the timers and
    /// renews the work budgets. Never returns.
    pub async fn run(self: Rc<Self>) {
        let worker = self.clone();
        tokio::task::spawn_local(async move { worker.timers.run().await });
        let worker = self.clone();
        tokio::task::spawn_local(async move { worker.budget.run().await });
        let worker = self.clone();
        tokio::task::spawn_local(async move { worker.close_budget.run().await });
        let worker = self.clone();
        tokio::task::spawn_local(async move {
            worker
                .plugins
                .schedule_clients_within_plugin_time_limit()
                .await
        });
        let worker = self.clone();
        tokio::task::spawn_local(async move {
            worker
                .plugins
                .schedule_clients_over_plugin_time_limit()
                .await
        });
        let worker = self.clone();
        tokio::task::spawn_local(async move { worker.write_batch.run().await });
        let worker = self.clone();
        tokio::task::spawn_local(async move { worker.commits.run(&worker.router).await });
        let worker = self.clone();
        tokio::task::spawn_local(async move {
            run_large_fan_outs_in_steps(&worker.router, &worker.dispatch).await
        });
        loop {
            poll_fn(|context| self.dispatch.borrow_mut().poll_mailboxes(context)).await;
        }
    }

    /// Removes some outdated entries from the cache of topic lookups. Call it periodically.
    pub fn sweep(&self) {
        self.dispatch.borrow_mut().sweep();
    }

    /// Sets whether connections sample the messages that their clients publish. Initially they don't.
    pub fn set_sampling(&self, is_enabled: bool) {
        self.samples.borrow_mut().is_enabled = is_enabled;
    }

    /// Removes and returns the samples of published messages. Call it periodically while sampling is enabled.
    pub fn take_samples(&self) -> SampleBatch {
        self.samples.borrow_mut().take()
    }

    /// Returns whether the worker may stop: it has no connections, and all published messages are in their queues.
    pub fn is_idle(&self) -> bool {
        self.connections() == 0 && !self.router.has_large_fan_outs()
    }

    /// Returns the number of connections with a session on this worker.
    pub fn connections(&self) -> usize {
        self.connections.get()
    }

    /// Returns the budget for the turns of a tenant's connections.
    pub(crate) fn budget_of(&self, tenant: &str) -> Rc<WorkBudget> {
        let start = || {
            let budget = Rc::<WorkBudget>::default();
            let renewed = budget.clone();
            tokio::task::spawn_local(async move { renewed.run().await });
            budget
        };
        self.tenant_budgets
            .borrow_mut()
            .entry(tenant.into())
            .or_insert_with(start)
            .clone()
    }

    pub(crate) fn count_connection(&self, change: isize) {
        self.connections
            .set(self.connections.get().saturating_add_signed(change));
    }

    /// Fails if a connection buffers too much of an incomplete packet while the broker is short of memory.
    pub(crate) fn check_memory(&self, buffered: usize) -> Result<(), Failure> {
        if buffered <= MAX_BUFFERED_BYTES_IN_SHORTAGE || !self.router.is_short_of_memory() {
            return Ok(());
        }
        self.counters.add(Counter::ConnectionsShortOfMemory, 1);
        Err(Failure::new(
            ReasonCode::ServerBusy,
            "the server is over its memory limit (limits.memory)",
        ))
    }

    /// Returns the current time. Latency metrics also use this time until the next call.
    pub(crate) fn now(&self) -> Now {
        let (now, us) = self.clock.now_and_uptime_us();
        self.counters.begin_turn(us);
        now
    }

    /// Runs an operation and records its duration in the metric `timing`.
    pub(crate) async fn measure<T>(&self, timing: Timing, work: impl Future<Output = T>) -> T {
        self.now();
        let since_us = self.counters.turn_start_us();
        let result = work.await;
        self.now();
        self.counters.record_since(timing, since_us, 1);
        result
    }
}

/// Pause before the next attempt to queue a slice (a part of a large fan-out), while another thread works on one or has
/// to catch up.
const LARGE_FAN_OUT_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Queues messages with very many recipients, one slice after each poll of the worker's sockets. Never returns.
async fn run_large_fan_outs_in_steps(router: &Router, dispatch: &RefCell<Dispatch>) {
    loop {
        router.wait_for_large_fan_out().await;
        loop {
            let outcome = dispatch.borrow_mut().run_large_fan_out_step();
            match outcome {
                SliceOutcome::Done => break,
                // Yield, so that the subscribers woken by this part of the fan-out run before the next part is queued.
                SliceOutcome::More => yield_now().await,
                SliceOutcome::Wait => sleep(LARGE_FAN_OUT_RETRY_INTERVAL).await,
            }
        }
    }
}

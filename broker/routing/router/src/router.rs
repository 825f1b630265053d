//! The router: sessions, subscriptions, retained messages and queues of this node, shared by all threads.
//!
//! This file defines [`Router`]. Each submodule adds the methods for one purpose.

mod availability;
mod backlogs;
mod cluster;
pub(crate) mod downtime;
mod loading;
mod memory;
mod partitions;
mod publishing;
mod queue_limits;
mod retained;
pub(crate) mod retained_fetches;
mod sessions;
mod storage;
mod subscriptions;
pub(crate) mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_metrics::Registry;
use dunlin_time::{Clock, ClockReading, Now};
use parking_lot::Mutex;

use crate::acceptance::SerialRanges;
use crate::admission::large_packets::LargePackets;
use crate::availability::Availability;
use crate::large_fan_outs::LargeFanOuts;
use crate::orphaned_backlogs::OrphanedBacklogs;
use crate::ports::Store;
use crate::presence::PresenceState;
use crate::queues::capacity::Capacity;
use crate::queues::mailbox::Queues;
use crate::received::Sequences;
use crate::retained::store::Retained;
use crate::retentions::Retentions;
use crate::sessions::disconnects::DisconnectRecords;
use crate::sessions::memory_limit::SessionMemory;
use crate::sessions::table::SessionTable;
use crate::settings::Settings;
use crate::store_log::StoreLog;
use crate::stored_originals::SharedMessagesKeptOnDisk;
use crate::subscriptions::subscribe::Subscriptions;
use crate::tenants::Tenants;
use crate::ticks::Ticks;
use crate::unconfirmed_wills::UnconfirmedWills;
use crate::will_access::WillAccess;

/// Shared state of all connections: sessions, subscriptions and retained messages.
pub struct Router {
    settings: Settings,
    clock: Clock,
    ticks: Arc<Ticks>,
    metrics: Arc<Registry>,
    availability: Availability,
    disconnects: DisconnectRecords,
    large_packets: Arc<LargePackets>,
    /// Whether clients can log in on any listener.
    has_logins: AtomicBool,
    pub(crate) store: StoreLog,
    pub(crate) sessions: SessionTable,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) queues: Queues,
    pub(crate) retained: Retained,
    pub(crate) large_fan_outs: LargeFanOuts,
    pub(crate) orphaned_backlogs: OrphanedBacklogs,
    pub(crate) originals: SharedMessagesKeptOnDisk,
    pub(crate) presence: PresenceState,
    pub(crate) retentions: Retentions,
    pub(crate) sequences: Sequences,
    pub(crate) serials: SerialRanges,
    pub(crate) unconfirmed_wills: Arc<UnconfirmedWills>,
    /// Permission check for wills that are published after their connection is gone. Without a check, all such wills
    /// are published.
    pub(crate) will_access: Mutex<Option<Arc<dyn WillAccess>>>,
}

impl Router {
    /// Creates a router without sessions.
    pub fn new(
        settings: Settings,
        clock: Clock,
        store: Arc<dyn Store>,
        metrics: Arc<Registry>,
    ) -> Arc<Self> {
        let store = StoreLog::new(store);
        let ticks = Arc::new(Ticks::new(clock));
        let memory = Arc::new(SessionMemory::new(settings.session_bytes));
        let sessions = SessionTable::new(
            &settings,
            clock,
            store.clone(),
            memory.clone(),
            ticks.clone(),
        );
        let capacity = Capacity::new(&settings, clock, store.clone(), sessions.tenants.clone());
        Arc::new(Router {
            subscriptions: Subscriptions::new(&settings, store.clone(), memory).into(),
            queues: Queues::new(settings.workers, capacity),
            retained: Retained::new(
                settings.retained,
                clock,
                store.clone(),
                sessions.tenants.clone(),
            ),
            sessions,
            presence: PresenceState::default(),
            large_fan_outs: LargeFanOuts::default(),
            orphaned_backlogs: OrphanedBacklogs::default(),
            originals: SharedMessagesKeptOnDisk::default(),
            retentions: Retentions::default(),
            sequences: Sequences::default(),
            serials: SerialRanges::new(settings.first_serial),
            unconfirmed_wills: UnconfirmedWills::new(store.clone()).into(),
            will_access: Mutex::default(),
            store,
            has_logins: AtomicBool::new(false),
            disconnects: DisconnectRecords::default(),
            large_packets: Arc::default(),
            availability: Availability::new(),
            metrics,
            clock,
            ticks,
            settings,
        })
    }

    /// Returns the configuration of the router.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns whether clients can log in on any listener, so that sessions may belong to users.
    pub fn has_logins(&self) -> bool {
        self.has_logins.load(Ordering::Relaxed)
    }

    /// Sets the value of [`Router::has_logins`].
    pub fn set_has_logins(&self, has_logins: bool) {
        self.has_logins.store(has_logins, Ordering::Relaxed);
    }

    /// Returns the usage of tenants.
    pub fn tenants(&self) -> &Arc<Tenants> {
        &self.sessions.tenants
    }

    /// Returns the metrics of all threads.
    pub fn metrics(&self) -> &Registry {
        &self.metrics
    }

    /// Returns the current time, for callers that have no [`Now`] yet.
    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns the timer for the periodic tasks of this process.
    #[inline]
    pub fn ticks(&self) -> &Arc<Ticks> {
        &self.ticks
    }

    /// Returns the time of the system clock, in milliseconds since 1970.
    pub fn system_ms(&self) -> u64 {
        self.clock.system_ms()
    }

    /// Returns the broker's wall-clock time together with that of the system clock.
    pub fn read_clock(&self) -> ClockReading {
        self.clock.read()
    }

    /// Returns a new number that is unique among the sessions, connections and observers of this process.
    pub fn next_unique_id(&self) -> u64 {
        self.sessions.next_unique_id()
    }
}

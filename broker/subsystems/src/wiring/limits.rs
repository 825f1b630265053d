//! Limits and settings of the whole broker.

use std::hash::{BuildHasher, RandomState};

use dunlin_config::remote_systems::{DEFAULT_QUEUED_MESSAGES, SessionLimits};
use dunlin_config::{ByteSize, Config, EffectiveLimits, WorkerCount};
use dunlin_router::{QueueLimits, RetainedLimits, Settings};

use crate::process::machine;

/// Minimum limit in bytes for the client IDs, filters and wills of all sessions. It is enough for 100,000 sessions with
/// a few filters, also on machines with little memory. If memory still runs out, the stages of
/// [`dunlin_router::MemoryPressure`] protect the process.
const SESSION_BYTES_MIN: usize = 64 << 20;

/// Returns the settings of the router from the configuration.
pub fn router_settings(config: &Config) -> Settings {
    let limits = &config.limits;
    let share = effective_limits(config);
    let quarter = share
        .memory_bytes
        .map_or(usize::MAX, |memory| memory as usize / 4);
    let session_bytes = quarter.max(SESSION_BYTES_MIN);
    Settings {
        workers: worker_count(config.workers),
        queue: QueueLimits {
            messages: count(limits.queued_messages),
            bytes: bytes(limits.queued_bytes),
            keep_qos_0: config.sessions.queue_qos0,
        },
        back_pressure_timeout: limits.backpressure_timeout,
        node_queue_bytes: quarter,
        retained: RetainedLimits {
            messages: count(share.retained_messages),
            bytes: bytes(share.retained_bytes),
        },
        upgrade_qos: config.sessions.upgrade_outgoing_qos,
        maximum_subscriptions: limits.subscriptions as usize,
        maximum_sessions: count(share.sessions),
        session_bytes,
        // The keys of a hasher come from the operating system's source of random numbers.
        first_serial: RandomState::new().hash_one(0),
        ..Settings::default()
    }
}

/// Returns the queue limits of a remote system that has its own.
pub fn system_queue_limits(config: &Config, limits: SessionLimits) -> QueueLimits {
    let (systems, clients) = (&config.remote_systems, &config.limits);
    let connectors = systems.connectors.iter().filter(|it| !it.topics.is_empty());
    let senders = (connectors.count() + systems.webhooks.len()).max(1) as u64;
    let memory = effective_limits(config).memory_bytes;
    let mut auto_messages = DEFAULT_QUEUED_MESSAGES as usize;
    let mut auto_bytes = bytes(memory.map(|memory| ByteSize(memory / 4 / senders)));
    if limits.has_client_minimum {
        auto_messages = auto_messages.max(count(clients.queued_messages));
        auto_bytes = auto_bytes.max(bytes(clients.queued_bytes));
    }
    QueueLimits {
        messages: limits
            .queued_messages
            .map_or(auto_messages, |limit| limit as usize),
        bytes: limits
            .queued_bytes
            .map_or(auto_bytes, |limit| bytes(Some(ByteSize(limit)))),
        keep_qos_0: limits.keep_qos_0,
    }
}

fn worker_count(workers: WorkerCount) -> u16 {
    match workers {
        WorkerCount::Fixed(count) => count,
        WorkerCount::Auto => std::thread::available_parallelism()
            .map_or(1, |cores| u16::try_from(cores.get()).unwrap_or(1)),
    }
}

fn count(limit: Option<u32>) -> usize {
    limit.map_or(usize::MAX, |limit| limit as usize)
}

/// Converts a size limit. Without a limit, returns `usize::MAX`.
pub fn bytes(limit: Option<ByteSize>) -> usize {
    limit.map_or(usize::MAX, |size| {
        usize::try_from(size.0).unwrap_or(usize::MAX)
    })
}

/// Returns the configured limits. The value `"auto"` is replaced by a limit for this machine.
pub fn effective_limits(config: &Config) -> EffectiveLimits {
    config.limits.resolve(&machine::detect())
}

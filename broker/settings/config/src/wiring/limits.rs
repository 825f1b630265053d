//! Limits and settings of the whole broker.

use std::hash::{BuildHasher, RandomState};

use dunlin_router::{
    CreditWindows, LimitsWaivedWithDiskBacklog, MessageExpiry, QueueLimits, RetainedLimits,
    Settings, ShareStrategy, WhenFull,
};

use crate::remote_systems::{DEFAULT_QUEUED_MESSAGES, SystemConfig};
use crate::{ByteSize, Config, EffectiveLimits, SharedStrategy, WorkerCount, machine};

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
    let queue = client_queue_limits(config);
    Settings {
        workers: worker_count(config.workers),
        queue,
        clean_when_full: limits.when_full.0.map_or(WhenFull::Disconnect, Into::into),
        back_pressure_timeout: limits.backpressure_timeout,
        node_queue_bytes: quarter,
        node_when_full: match queue.when_full {
            WhenFull::DropOldest => WhenFull::DropNew,
            other => other,
        },
        windows: CreditWindows {
            all_links_bytes: (quarter / 8).max(1 << 20),
            ..CreditWindows::default()
        },
        feed_bytes: (quarter / 4).clamp(2 << 20, 1 << 30),
        message_expiry: MessageExpiry {
            default: limits.default_message_expiry,
            maximum: limits.max_message_expiry,
        },
        retained: RetainedLimits {
            messages: count_limit(share.retained_messages),
            bytes: bytes(share.retained_bytes),
        },
        upgrade_qos: config.sessions.upgrade_outgoing_qos,
        share_strategy: match config.sessions.shared_strategy {
            SharedStrategy::RoundRobin => ShareStrategy::RoundRobin,
            SharedStrategy::Local => ShareStrategy::Local,
            SharedStrategy::Topic => ShareStrategy::Topic,
            SharedStrategy::ClientId => ShareStrategy::ClientId,
        },
        maximum_subscriptions: limits.subscriptions as usize,
        maximum_sessions: count_limit(share.sessions),
        session_bytes,
        // The keys of a hasher come from the operating system's source of random numbers.
        first_serial: RandomState::new().hash_one(0),
        ..Settings::default()
    }
}

fn client_queue_limits(config: &Config) -> QueueLimits {
    let (limits, default) = (&config.limits, QueueLimits::default());
    let (messages, size) = (limits.queued_messages, limits.queued_bytes);
    QueueLimits {
        messages: messages.map_or(usize::MAX, |it| {
            it.0.map_or(default.messages, |it| it as usize)
        }),
        bytes: size.map_or(usize::MAX, |it| {
            it.0.map_or(default.bytes, |it| bytes(Some(it)))
        }),
        keep_qos_0: config.sessions.queue_qos0,
        when_full: limits.when_full.0.map_or(WhenFull::Refuse, Into::into),
        lifted: LimitsWaivedWithDiskBacklog {
            messages: messages.is_some_and(|it| it.0.is_none()),
            bytes: size.is_some_and(|it| it.0.is_none()),
        },
        ..default
    }
}

/// Returns the queue limits of a remote system.
pub fn system_queue_limits(config: &Config, system: &dyn SystemConfig) -> QueueLimits {
    let mut clients = client_queue_limits(config);
    if let Some(when_full) = system.when_full() {
        clients.when_full = when_full.into();
    }
    let Some(limits) = system.session_limits() else {
        return clients;
    };
    let senders = sender_count(config);
    let memory = effective_limits(config).memory_bytes;
    let auto_messages = DEFAULT_QUEUED_MESSAGES as usize;
    let auto_bytes = bytes(memory.map(|memory| ByteSize(memory / 4 / senders)));
    QueueLimits {
        messages: limits
            .queued_messages
            .map_or(auto_messages, |limit| limit as usize),
        bytes: limits
            .queued_bytes
            .map_or(auto_bytes, |limit| bytes(Some(ByteSize(limit)))),
        keep_qos_0: limits.keep_qos_0,
        upgrades_qos_0: limits.keep_qos_0,
        lifted: LimitsWaivedWithDiskBacklog {
            messages: limits.queued_messages.is_none(),
            bytes: limits.queued_bytes.is_none(),
        },
        ..clients
    }
}

/// Returns the limit for the unacknowledged messages of each partition of a webhook or connector. All together get
/// 1/32 of `limits.memory`, because they need about five times as much with their copies and encoded batches.
pub fn partition_buffer_bytes(config: &Config, partitions: u16) -> u32 {
    let memory = effective_limits(config).memory_bytes.unwrap_or(u64::MAX);
    // A system restarts when its share changes, so the share must not change with each system that is added.
    let senders = sender_count(config).next_power_of_two();
    let share = memory / 32 / senders / u64::from(partitions);
    u32::try_from(share.max(1)).unwrap_or(u32::MAX)
}

/// Returns the number of webhooks and of connectors that send messages, but at least 1.
fn sender_count(config: &Config) -> u64 {
    let systems = &config.remote_systems;
    let connectors = systems.connectors.iter().filter(|it| !it.topics.is_empty());
    (connectors.count() + systems.webhooks.len()).max(1) as u64
}

fn worker_count(workers: WorkerCount) -> u16 {
    match workers {
        WorkerCount::Fixed(count) => count,
        WorkerCount::Auto => std::thread::available_parallelism()
            .map_or(1, |cores| u16::try_from(cores.get()).unwrap_or(1)),
    }
}

fn count_limit(limit: Option<u32>) -> usize {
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

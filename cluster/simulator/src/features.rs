//! The optional features of a simulation run.

use crate::rng::Rng;

pub const FIRST_SEED_WITH_FEEDS: u64 = 1_000_000;
pub const FIRST_SEED_WITH_RANDOM_FEATURES: u64 = 2_000_000;
pub const FIRST_SEED_WITH_BUDGETS: u64 = 2_300_000;

pub const FIRST_SEED_WITH_PARTITIONS: u64 = 2_400_000;

/// Names of the tenants, and of their listeners.
pub const TENANTS: [&str; 2] = ["north", "south"];

/// Value of `limits.disk` in runs with quotas.
pub const DISK_BUDGET_BYTES: u64 = 256 << 10;

/// Value of `max_stored_bytes` for each of the [`TENANTS`] in runs with quotas. Only the first tenant stays within it.
pub const QUOTA_BYTES: [u64; TENANTS.len()] = [96 << 10, 32 << 10];

/// Features that a run uses in addition to sessions, wills, retained messages and a shared subscription.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    /// Whether all nodes declare a queue and a stream.
    pub has_feeds: bool,
    /// Number of partitions of the queue and the stream, if they have partitions.
    pub partitions: Option<u16>,
    /// Whether all listeners publish client events.
    pub has_presence: bool,
    pub has_tenants: bool,
    pub has_backups: bool,
    /// Whether an operator removes running nodes.
    pub has_removals: bool,
    /// Whether stores only sync when a task waits for it, as in the server. Otherwise, they sync each batch.
    pub defers_syncs: bool,
    /// Memory for queues and for the readers of streams, in runs where it is so small that a few messages use it up.
    pub small_feed_bytes: Option<usize>,
    /// Whether the disk budget is small, and tenants have quotas. Such runs use special clients instead of the regular
    /// ones, whose delivery checks would fail, because a full budget may drop the messages of any client without a
    /// tenant.
    pub has_quotas: bool,
}

impl Features {
    pub fn of_seed(seed: u64) -> Self {
        if seed < FIRST_SEED_WITH_RANDOM_FEATURES {
            return Features {
                has_feeds: seed >= FIRST_SEED_WITH_FEEDS,
                ..Features::default()
            };
        }
        // Most runs enable only a few features, because one feature can hide the bugs of another.
        let mut rng = Rng::new(seed.rotate_left(24));
        let features = Features {
            has_feeds: rng.one_in(3),
            has_presence: rng.one_in(3),
            has_tenants: rng.one_in(3),
            has_backups: rng.one_in(3),
            has_removals: rng.one_in(3),
            defers_syncs: true,
            ..Features::default()
        };
        if seed < FIRST_SEED_WITH_BUDGETS {
            return features;
        }
        if seed >= FIRST_SEED_WITH_PARTITIONS {
            return Features {
                has_feeds: true,
                partitions: Some(rng.pick(&[2, 3, 5])),
                ..features
            };
        }
        features.with_budgets(&mut Rng::new(seed.rotate_left(32)))
    }

    /// Returns whether the run writes enough messages to exhaust the disk budget or the memory of declared queues and
    /// streams. Its stores get large, so the run uses larger log segments and a shorter simulated load time.
    pub fn exhausts_disk_or_memory_limits(self) -> bool {
        self.has_quotas || self.small_feed_bytes.is_some()
    }

    fn with_budgets(mut self, rng: &mut Rng) -> Self {
        self.has_quotas = rng.one_in(3);
        if rng.one_in(2) {
            self.small_feed_bytes = Some(rng.pick(&[2 << 10, 4 << 10, 16 << 10]));
            self.has_feeds = true;
        }
        if self.has_quotas {
            self.has_tenants = true;
            self.has_feeds = false;
            self.has_backups = false;
        }
        self
    }
}

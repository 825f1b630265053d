//! The optional features of a simulation run.

use crate::rng::Rng;

pub const FIRST_SEED_WITH_FEEDS: u64 = 1_000_000;
pub const FIRST_MIXED_SEED: u64 = 2_000_000;

/// Names of the tenants, and of their listeners.
pub const TENANTS: [&str; 2] = ["north", "south"];

/// Features that a run uses in addition to sessions, wills, retained messages and a shared subscription.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    /// Whether all nodes declare a queue and a stream.
    pub has_feeds: bool,
    /// Whether all listeners publish client events.
    pub has_presence: bool,
    pub has_tenants: bool,
    pub has_backups: bool,
    /// Whether an operator removes running nodes.
    pub has_removals: bool,
    /// Whether stores only sync when a task waits for it, as in the server. Otherwise, they sync each batch.
    pub defers_syncs: bool,
}

impl Features {
    pub fn of_seed(seed: u64) -> Self {
        if seed < FIRST_MIXED_SEED {
            return Features {
                has_feeds: seed >= FIRST_SEED_WITH_FEEDS,
                ..Features::default()
            };
        }
        // A feature can hide the bugs of another one, so most runs have only a few.
        let mut rng = Rng::new(seed.rotate_left(24));
        Features {
            has_feeds: rng.one_in(3),
            has_presence: rng.one_in(3),
            has_tenants: rng.one_in(3),
            has_backups: rng.one_in(3),
            has_removals: rng.one_in(3),
            defers_syncs: true,
        }
    }
}

//! The optional features of a simulation run.

use dunlin_router::CreditWindows;

use crate::bug::Bug;
use crate::incidents::MachineIndex;
use crate::rng::Rng;

/// Names of the tenants, and of their listeners.
pub const TENANTS: [&str; 2] = ["north", "south"];

/// Name of the tenant that some runs delete, and of its listener.
pub const LEAVING_TENANT: &str = "leaving";

/// Name of the listener whose clients log in as managed users.
pub const MANAGED_LISTENER: &str = "managed";

/// Password of all managed users, and its hash. This kind of hash is verified without another thread.
pub const PASSWORD: &str = "correct horse";
pub const PASSWORD_HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";

/// Value of `limits.disk` in runs with quotas.
pub const DISK_BUDGET_BYTES: u64 = 256 << 10;

/// Value of `max_stored_bytes` for each of the [`TENANTS`] in runs with quotas. Only the first tenant stays within it.
pub const QUOTA_BYTES: [u64; TENANTS.len()] = [96 << 10, 32 << 10];

/// Bandwidth for messages between two nodes in runs with a flood.
pub const SLOW_LINK_BYTES_PER_SECOND: u32 = 4 << 20;

/// The machine that is sometimes silent in runs with silences, and the machine whose messages for it are checked.
/// Neither is the first leader, whose failure would often end the leases of the others.
pub const SILENT_MACHINE: MachineIndex = 2;
pub const QUEUEING_MACHINE: MachineIndex = 1;

/// Features that a run uses in addition to sessions, wills, retained messages and a shared subscription.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    /// Whether replication, takeover, leases, limits and windows have the server's defaults.
    pub has_default_settings: bool,
    /// Whether all nodes declare a queue and a stream for jobs.
    pub has_feeds: bool,
    /// Number of partitions of all queues and streams, if they have partitions.
    pub partitions: Option<u16>,
    /// Memory for queues and for the readers of streams, in runs where it is so small that a few messages use it up.
    pub small_feed_bytes: Option<usize>,
    /// Whether all listeners publish client events.
    pub has_presence: bool,
    /// Whether two tenants have the same client IDs and topics. See also [`Features::uses_tenants`].
    pub has_tenants: bool,
    /// Whether the disk budget is small, tenants have quotas, and some clients use them up.
    pub has_quotas: bool,
    pub has_backups: bool,
    /// Whether an operator removes running nodes.
    pub has_removals: bool,
    /// Whether files may be damaged, and clocks may be wrong.
    pub has_bad_hardware: bool,
    /// Whether an operator changes managed users and rules, which apply to the listener [`MANAGED_LISTENER`].
    pub has_catalog: bool,
    /// Whether an operator deploys plugins, which some nodes cannot start with.
    pub has_plugins: bool,
    /// Whether the first node starts with the catalog of a backup, which has the users, rules and plugins of the run.
    pub is_restored: bool,
    /// Whether an operator deletes the data of [`LEAVING_TENANT`].
    pub has_tenant_deletion: bool,
    /// Whether processes serve for some seconds before they have loaded all stored sessions.
    pub has_partly_loaded_stores: bool,
    /// Whether links are slow, their windows are small, and some publishers are faster.
    pub has_flood: bool,
    /// Whether [`SILENT_MACHINE`] has subscribers that expect each message once, and half of the faults make it silent.
    pub has_silences: bool,
}

impl Features {
    /// Chooses each feature independently. Most are off in most runs, because one feature can hide the bugs of another.
    pub fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(24));
        let mut features = Features {
            // Not random, so that each range of seeds has its half.
            has_default_settings: seed.is_multiple_of(2),
            has_feeds: rng.one_in(2),
            partitions: rng.one_in(3).then(|| rng.pick(&[2, 3, 5])),
            small_feed_bytes: rng.one_in(2).then(|| rng.pick(&[2, 4, 16]) << 10),
            has_presence: rng.one_in(4),
            has_tenants: rng.one_in(4),
            has_quotas: rng.one_in(2),
            has_backups: rng.one_in(4),
            has_removals: rng.one_in(4),
            has_bad_hardware: rng.one_in(2),
            has_catalog: rng.one_in(3),
            has_plugins: rng.one_in(4),
            is_restored: rng.one_in(3),
            has_tenant_deletion: rng.one_in(6),
            has_partly_loaded_stores: rng.one_in(2),
            has_flood: rng.one_in(2),
            has_silences: rng.one_in(3),
        };
        if features.has_default_settings {
            features.small_feed_bytes = None;
            features.has_quotas = false;
            features.has_flood = false;
        }
        // A flood would exceed the small disk budget many times, and the checks of silences excuse no drops.
        if features.has_quotas {
            features.has_silences = false;
            features.has_flood = false;
        }
        features
    }

    /// Returns the windows for messages between nodes.
    pub fn windows(self, bug: Option<Bug>) -> CreditWindows {
        let bytes = match bug {
            Some(Bug::CreditIgnored) => 1 << 30,
            _ if self.has_flood => 128 << 10,
            _ => return CreditWindows::default(),
        };
        CreditWindows {
            link_bytes: bytes,
            queue_bytes: bytes,
            ..CreditWindows::default()
        }
    }

    /// Returns whether the nodes have listeners for the [`TENANTS`].
    pub fn uses_tenants(self) -> bool {
        self.has_tenants || self.has_quotas
    }

    /// Returns whether the run writes enough messages to exhaust the disk budget, a link, or the memory of declared
    /// queues and streams. Its stores get large, so the run uses larger log segments and a shorter simulated load time.
    pub fn exhausts_disk_or_memory_limits(self) -> bool {
        self.has_quotas || self.has_flood || self.has_feeds && self.small_feed_bytes.is_some()
    }
}

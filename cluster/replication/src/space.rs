//! Limits the space that replicas take on a disk that has less free space than `limits.disk_reserve`.
//!
//! Such a disk only has the replicas that `cluster.min_copies` needs. They take up to half of the remaining space, so
//! that consumers can drain their queues. A new or outdated replica must fit into an eighth.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_meta::StoreId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Free space that replicas never use. The count of bytes that replicas have written to a full disk is lost at a
/// restart, so without this floor, each restart would let them take half of the remaining space again.
const MIN_FREE_BYTES: u64 = 1 << 20;
/// Time after which a replication stream determines its cached disk limits ([`Allowance`], [`AmpleSpace`]) again.
const ALLOWANCE_LIFETIME: Duration = Duration::from_secs(1);
const WRITTEN_BYTES_BETWEEN_DISK_CHECKS: u64 = MIN_FREE_BYTES / 4;
/// Free space above `limits.disk_reserve` from which a stream doesn't check the disk for each request. It covers the
/// unchecked writes of 64 streams.
const AMPLE_BYTES: u64 = 64 * WRITTEN_BYTES_BETWEEN_DISK_CHECKS;

/// Fraction of the remaining space that a replica may still use when its disk has less free space than
/// `limits.disk_reserve`. It depends on how much the node that owns the replicated store needs this replica. All
/// replicas together get at most half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullDiskSpaceShare {
    /// The replica gets none of the remaining disk space, because the store's owner can commit without it.
    Nothing,
    /// The replica is needed, but is still catching up. All such replicas share an eighth of the remaining disk space,
    /// so that copying a large store leaves room for the replicas that are up to date.
    Eighth,
    /// The replica may use up to half of the remaining disk space. It is up to date, and the store's owner needs it to
    /// record deliveries, which empty the queues.
    Half,
}

/// Number of bytes that a replication stream may write without another check of the free space, and the time of the
/// last check. `None` if the disk is nearly full.
#[derive(Default)]
pub(crate) struct AmpleSpace(Option<(u64, Instant)>);

impl AmpleSpace {
    /// Evaluates a check that has found `spare_bytes` above `limits.disk_reserve`, before a write of `bytes`.
    pub fn new(spare_bytes: u64, bytes: u64) -> Self {
        let is_ample = spare_bytes >= bytes + AMPLE_BYTES;
        AmpleSpace(is_ample.then(|| (WRITTEN_BYTES_BETWEEN_DISK_CHECKS, Instant::now())))
    }

    /// Counts a write of `bytes`. Returns `false`, and counts nothing, if the disk has to be checked first.
    pub fn try_use(&mut self, bytes: u64) -> bool {
        match &mut self.0 {
            Some((left, since)) if bytes <= *left && since.elapsed() < ALLOWANCE_LIFETIME => {
                *left -= bytes;
                true
            }
            _ => false,
        }
    }
}

/// Cached disk limits of a replication stream, which are too expensive to determine for each write.
pub(crate) struct Allowance {
    share: FullDiskSpaceShare,
    disk_reserve_bytes: u64,
    written_bytes: u64,
    since: Instant,
}

impl Allowance {
    pub fn new(share: FullDiskSpaceShare, disk_reserve_bytes: u64) -> Self {
        Allowance {
            share,
            disk_reserve_bytes,
            written_bytes: 0,
            since: Instant::now(),
        }
    }

    /// Adds a write of `bytes` to the total, and returns whether these cached disk limits can still be used. They
    /// expire after [`ALLOWANCE_LIFETIME`] or [`WRITTEN_BYTES_BETWEEN_DISK_CHECKS`].
    pub fn count_write_and_check_validity(&mut self, bytes: u64) -> bool {
        self.written_bytes += bytes;
        self.written_bytes <= WRITTEN_BYTES_BETWEEN_DISK_CHECKS
            && self.since.elapsed() < ALLOWANCE_LIFETIME
    }
}

/// Counts how much of the disk reserve (`limits.disk_reserve`) this node's replicas of other nodes' stores have used
/// since the free space fell below that reserve.
#[derive(Default)]
pub(crate) struct ReserveUse(Mutex<Growth>);

#[derive(Default)]
struct Growth {
    all: u64,
    /// Growth in bytes of each replica that is still catching up.
    catching_up: BTreeMap<StoreId, u64>,
}

impl ReserveUse {
    /// Checks whether the replica of `store` may write `bytes` to a nearly full disk that has `free_bytes` left. If so,
    /// counts the write. Returns `false`, and counts nothing, if the replica would exceed its fraction of the remaining
    /// space.
    pub fn try_use_reserved_space(
        &self,
        store: StoreId,
        bytes: u64,
        free_bytes: u64,
        allowance: &Allowance,
    ) -> bool {
        let mut taken = self.0.lock();
        let available_bytes = free_bytes.saturating_add(allowance.disk_reserve_bytes);
        let total = available_bytes.saturating_add(taken.all);
        if taken.all + bytes > total / 2 || available_bytes < bytes + MIN_FREE_BYTES {
            return false;
        }
        match allowance.share {
            FullDiskSpaceShare::Nothing => return false,
            FullDiskSpaceShare::Eighth => {
                if taken.catching_up.values().sum::<u64>() + bytes > total / 8 {
                    return false;
                }
                *taken.catching_up.entry(store).or_default() += bytes;
            }
            FullDiskSpaceShare::Half => {
                taken.catching_up.remove(&store);
            }
        }
        taken.all += bytes;
        true
    }

    /// Subtracts the bytes that were `freed` in a replica.
    pub fn release(&self, store: StoreId, freed: u64) {
        let mut taken = self.0.lock();
        taken.all = taken.all.saturating_sub(freed);
        if let Some(bytes) = taken.catching_up.get_mut(&store) {
            *bytes = bytes.saturating_sub(freed);
        }
    }

    /// Records that the replica of `store` was deleted. The bytes that it has written to the nearly full disk while it
    /// was catching up no longer count against the other replicas.
    pub fn release_deleted(&self, store: StoreId) {
        let mut taken = self.0.lock();
        let freed = taken.catching_up.remove(&store).unwrap_or(0);
        taken.all = taken.all.saturating_sub(freed);
    }

    /// Records that the disk isn't full.
    pub fn reset(&self) {
        *self.0.lock() = Growth::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_replicas_do_not_use_up_the_share_of_new_ones() {
        let reserve = ReserveUse::default();
        let mut free_mib = 80u64;
        for (store, mib, share, fits) in [
            (1, 20u64, FullDiskSpaceShare::Half, true),
            (2, 10, FullDiskSpaceShare::Eighth, true),
            (3, 1, FullDiskSpaceShare::Eighth, false),
            (2, 5, FullDiskSpaceShare::Half, true),
            (3, 6, FullDiskSpaceShare::Eighth, false),
            (3, 5, FullDiskSpaceShare::Eighth, true),
        ] {
            let store = StoreId::new(store).expect("not 0");
            let allowance = Allowance::new(share, 0);
            assert_eq!(
                reserve.try_use_reserved_space(store, mib << 20, free_mib << 20, &allowance),
                fits
            );
            if fits {
                free_mib -= mib;
            }
        }
    }

    #[test]
    fn a_deleted_replica_leaves_its_share_to_another_one() {
        let reserve = ReserveUse::default();
        let [deleted, other] = [1, 2].map(|store| StoreId::new(store).expect("not 0"));
        let allowance = Allowance::new(FullDiskSpaceShare::Eighth, 0);
        assert!(reserve.try_use_reserved_space(deleted, 10 << 20, 80 << 20, &allowance));
        assert!(!reserve.try_use_reserved_space(other, 10 << 20, 70 << 20, &allowance));
        reserve.release_deleted(deleted);
        assert!(reserve.try_use_reserved_space(other, 10 << 20, 80 << 20, &allowance));
    }

    #[tokio::test(start_paused = true)]
    async fn only_ample_space_saves_checks() {
        assert!(!AmpleSpace::default().try_use(0));
        assert!(!AmpleSpace::new(AMPLE_BYTES, 1).try_use(0));
        let mut ample = AmpleSpace::new(AMPLE_BYTES + 1, 1);
        assert!((0..1000).all(|_| ample.try_use(100)));
        assert!(!ample.try_use(WRITTEN_BYTES_BETWEEN_DISK_CHECKS));
    }

    #[tokio::test(start_paused = true)]
    async fn an_allowance_covers_small_writes_for_a_short_time() {
        let [mut busy, mut idle] =
            [0; 2].map(|bytes| Allowance::new(FullDiskSpaceShare::Half, bytes));
        assert!((0..1000).all(|_| busy.count_write_and_check_validity(100)));
        assert!(!busy.count_write_and_check_validity(WRITTEN_BYTES_BETWEEN_DISK_CHECKS));
        tokio::time::advance(ALLOWANCE_LIFETIME).await;
        assert!(!idle.count_write_and_check_validity(0));
    }
}

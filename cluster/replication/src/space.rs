//! Limits the space that replicas take on a disk that has less free space than `limits.disk_reserve`.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_meta::StoreId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Free space that replicas never use. It is needed because a restarted node no longer knows how much space the
/// replicas have taken since the disk became full.
const MIN_FREE_BYTES: u64 = 1 << 20;
/// Time and written bytes after which an [`Allowance`] is determined again.
const ALLOWANCE_LIFETIME: Duration = Duration::from_secs(1);
const ALLOWANCE_BYTES: u64 = MIN_FREE_BYTES / 4;

/// Share of a full disk's remaining space that a replica may use, depending on how much its owner needs it. All
/// replicas together get at most half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveShare {
    /// The owner can commit without this replica.
    Nothing,
    /// The owner needs this replica, which has to catch up first. A large store must leave room for current replicas.
    Eighth,
    /// The owner needs this current replica to record deliveries.
    Half,
}

/// Cached disk limits of a replication stream, which are too expensive to determine for each write.
pub(crate) struct Allowance {
    share: ReserveShare,
    held_back_bytes: u64,
    written_bytes: u64,
    since: Instant,
}

impl Allowance {
    pub fn new(share: ReserveShare, held_back_bytes: u64) -> Self {
        Allowance {
            share,
            held_back_bytes,
            written_bytes: 0,
            since: Instant::now(),
        }
    }

    /// Counts a write, and returns whether the limits are recent enough for it.
    pub fn covers(&mut self, bytes: u64) -> bool {
        self.written_bytes += bytes;
        self.written_bytes <= ALLOWANCE_BYTES && self.since.elapsed() < ALLOWANCE_LIFETIME
    }
}

/// Growth of the replicas in bytes since the disk became full.
#[derive(Default)]
pub(crate) struct ReserveUse(Mutex<Growth>);

#[derive(Default)]
struct Growth {
    all: u64,
    /// Growth in bytes of each replica that is still catching up.
    catching_up: BTreeMap<StoreId, u64>,
}

impl ReserveUse {
    /// Counts a write of `bytes` to a disk with `free_bytes`. Returns `false` if it exceeds the share.
    pub fn take(&self, store: StoreId, bytes: u64, free_bytes: u64, allowance: &Allowance) -> bool {
        let mut taken = self.0.lock();
        let available_bytes = free_bytes.saturating_add(allowance.held_back_bytes);
        let total = available_bytes.saturating_add(taken.all);
        if taken.all + bytes > total / 2 || available_bytes < bytes + MIN_FREE_BYTES {
            return false;
        }
        match allowance.share {
            ReserveShare::Nothing => return false,
            ReserveShare::Eighth => {
                if taken.catching_up.values().sum::<u64>() + bytes > total / 8 {
                    return false;
                }
                *taken.catching_up.entry(store).or_default() += bytes;
            }
            ReserveShare::Half => {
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

    /// Subtracts what a deleted replica has taken while it was catching up.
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
            (1, 20u64, ReserveShare::Half, true),
            (2, 10, ReserveShare::Eighth, true),
            (3, 1, ReserveShare::Eighth, false),
            (2, 5, ReserveShare::Half, true),
            (3, 6, ReserveShare::Eighth, false),
            (3, 5, ReserveShare::Eighth, true),
        ] {
            let store = StoreId::new(store).expect("not 0");
            let allowance = Allowance::new(share, 0);
            assert_eq!(
                reserve.take(store, mib << 20, free_mib << 20, &allowance),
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
        let allowance = Allowance::new(ReserveShare::Eighth, 0);
        assert!(reserve.take(deleted, 10 << 20, 80 << 20, &allowance));
        assert!(!reserve.take(other, 10 << 20, 70 << 20, &allowance));
        reserve.release_deleted(deleted);
        assert!(reserve.take(other, 10 << 20, 80 << 20, &allowance));
    }

    #[tokio::test(start_paused = true)]
    async fn an_allowance_covers_small_writes_for_a_short_time() {
        let [mut busy, mut idle] = [0; 2].map(|bytes| Allowance::new(ReserveShare::Half, bytes));
        assert!((0..1000).all(|_| busy.covers(100)));
        assert!(!busy.covers(ALLOWANCE_BYTES));
        tokio::time::advance(ALLOWANCE_LIFETIME).await;
        assert!(!idle.covers(0));
    }
}

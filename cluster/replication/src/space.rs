//! Limits the space that replicas take on a disk that has less free space than `limits.disk_reserve`.

use std::io;

use dunlin_log::LogReplica;
use parking_lot::Mutex;

/// Space that replicas always leave, because a restarted node has forgotten how much they have taken.
const MIN_LEFT_BYTES: u64 = 1 << 20;

/// Part of a full disk's remaining space that all replicas together may have taken after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveShare {
    /// The owner can commit without this replica.
    Nothing,
    /// The owner needs this replica, which has to catch up first. A large store must leave room for current replicas.
    Eighth,
    /// The owner needs this current replica to record deliveries.
    Half,
}

/// Growth of all replicas in bytes since the disk became full.
#[derive(Default)]
pub(crate) struct ReserveUse(Mutex<u64>);

impl ReserveUse {
    /// Counts a write of `bytes` to a disk with `available_bytes`. Returns `false` if it exceeds the share.
    pub fn take(&self, bytes: u64, available_bytes: u64, share: ReserveShare) -> bool {
        let mut taken = self.0.lock();
        let total = available_bytes.saturating_add(*taken);
        let limit = match share {
            ReserveShare::Nothing => return false,
            ReserveShare::Eighth => total / 8,
            ReserveShare::Half => total / 2,
        };
        if *taken + bytes > limit || available_bytes < bytes + MIN_LEFT_BYTES {
            return false;
        }
        *taken += bytes;
        true
    }

    /// Calls `shrink`, and subtracts the space that it frees in a replica.
    pub fn release(
        &self,
        replica: &mut LogReplica,
        shrink: impl FnOnce(&mut LogReplica) -> io::Result<()>,
    ) -> io::Result<()> {
        if *self.0.lock() == 0 {
            return shrink(replica);
        }
        let before = total_bytes(replica)?;
        shrink(replica)?;
        let freed = before.saturating_sub(total_bytes(replica)?);
        let mut taken = self.0.lock();
        *taken = taken.saturating_sub(freed);
        Ok(())
    }

    /// Records that the disk isn't full.
    pub fn reset(&self) {
        *self.0.lock() = 0;
    }
}

fn total_bytes(replica: &LogReplica) -> io::Result<u64> {
    Ok(replica.files()?.iter().map(|(_, bytes)| bytes).sum())
}

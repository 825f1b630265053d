//! The order in which a starting member gets a store that it may serve.
//!
//! ```text
//!              ┌─ TakeBack ─▶ Preloaded ─┐
//!  Unchecked ──┼─ Repair ───▶ Repaired ──┴─▶ opened
//!              └───────────────────────────▶ opened, and then compared with the other copies
//! ```
//!
//! A failover or new damage can appear during each step, so [`StoreStage::next_step`] decides again after each one.

use std::future::pending;
use std::io;

use dunlin_node::{FailoverRecord, Node};

use crate::removal::unless_removed;
use crate::repair::{RemainingDamage, StoreCheck};

/// What a starting node knows about the store in its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreStage {
    /// The store may be outdated or damaged.
    Unchecked,
    /// The store has returned in a failback, and was verified and read into memory meanwhile.
    Preloaded,
    /// The store has been through a repair.
    Repaired {
        /// Segments with damage that no other copy could repair.
        unrepaired: Vec<u64>,
    },
}

/// Next step of a starting node with its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStep {
    /// Run a [`Copier`](crate::Copier), because another node has taken the store over.
    TakeBack(FailoverRecord),
    /// Fetch what the damaged store lacks from other nodes.
    Repair,
    /// Open the store, but write nothing until [`await_store_check`] allows it.
    OpenUnchecked,
    /// Open the store with the part that is in memory.
    OpenPreloaded,
    /// Open the store, which has no damage that other copies could repair.
    OpenRepaired(RemainingDamage),
}

/// The data directory of a starting node.
#[allow(async_fn_in_trait, reason = "all calls are made on one thread")]
pub trait StoreFiles {
    type Error;

    /// Reads the record that another node has taken the store over.
    fn failover_record(&self) -> Result<Option<FailoverRecord>, Self::Error>;

    /// Returns whether the store can be opened with the part that was read during the failback. Discards that part if
    /// the files were damaged since.
    async fn keep_preload_if_usable(&mut self) -> Result<bool, Self::Error>;

    /// Calls [`remaining_damage`](crate::remaining_damage).
    async fn remaining_damage(
        &mut self,
        unrepaired: &[u64],
    ) -> Result<RemainingDamage, Self::Error>;

    /// Calls [`needs_repair`](crate::needs_repair).
    async fn needs_repair(&self) -> Result<bool, Self::Error>;
}

/// Result of [`await_store_check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterCheck {
    /// The store has all data of its other copies, and the start continues.
    Continue,
    /// The process must start again, because the store that it has opened is outdated.
    Restart,
    /// The node was removed from its cluster.
    Removed,
    /// The metadata log has stopped.
    Stopped,
}

impl StoreStage {
    /// Examines the files, and returns the next step.
    ///
    /// # Errors
    /// The files cannot be examined.
    pub async fn next_step<F: StoreFiles>(&self, files: &mut F) -> Result<StoreStep, F::Error> {
        if let Some(record) = files.failover_record()? {
            return Ok(StoreStep::TakeBack(record));
        }
        match self {
            StoreStage::Unchecked => {}
            StoreStage::Preloaded => {
                // Without a preload, the failback may have happened before this process started, and the data
                // directory may be outdated.
                if files.keep_preload_if_usable().await? {
                    return Ok(StoreStep::OpenPreloaded);
                }
            }
            StoreStage::Repaired { unrepaired } => {
                let remaining = files.remaining_damage(unrepaired).await?;
                // New damage must not count as unrepairable: `auto_repair` would give up data that other nodes still have.
                if remaining != RemainingDamage::New {
                    return Ok(StoreStep::OpenRepaired(remaining));
                }
            }
        }
        if files.needs_repair().await? {
            Ok(StoreStep::Repair)
        } else {
            Ok(StoreStep::OpenUnchecked)
        }
    }
}

/// Awaits `check`, which compares an open store with its other copies, and returns how the start goes on.
///
/// # Errors
/// The disk has failed.
pub async fn await_store_check(
    node: &Node,
    is_failover: bool,
    check: impl Future<Output = io::Result<StoreCheck>>,
) -> io::Result<AfterCheck> {
    let Some(checked) = unless_removed(node, check).await else {
        return Ok(AfterCheck::Removed);
    };
    match checked {
        Ok(StoreCheck::Unchanged { .. }) => Ok(AfterCheck::Continue),
        // A regular node restarts when `wait_for_failover` has recorded the failover.
        Ok(StoreCheck::TakenOver(_)) if !is_failover => pending().await,
        Ok(StoreCheck::Repaired { .. } | StoreCheck::TakenOver(_)) => Ok(AfterCheck::Restart),
        Err(_) if node.view().await.is_none() => Ok(AfterCheck::Stopped),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::{Incarnation, StoreId};

    use super::*;

    /// Files that were damaged after the last step.
    struct DamagedFiles(Option<FailoverRecord>);

    impl StoreFiles for DamagedFiles {
        type Error = ();

        fn failover_record(&self) -> Result<Option<FailoverRecord>, ()> {
            Ok(self.0)
        }

        async fn keep_preload_if_usable(&mut self) -> Result<bool, ()> {
            Ok(false)
        }

        async fn remaining_damage(&mut self, _: &[u64]) -> Result<RemainingDamage, ()> {
            Ok(RemainingDamage::New)
        }

        async fn needs_repair(&self) -> Result<bool, ()> {
            Ok(true)
        }
    }

    #[tokio::test]
    async fn new_damage_is_repaired_in_each_stage_unless_the_store_was_taken_over() {
        let record = FailoverRecord {
            store: StoreId::new(1).expect("not 0"),
            since: Incarnation::default(),
        };
        for stage in [
            StoreStage::Unchecked,
            StoreStage::Preloaded,
            StoreStage::Repaired {
                unrepaired: vec![1],
            },
        ] {
            let step = stage.next_step(&mut DamagedFiles(None)).await;
            assert_eq!(step, Ok(StoreStep::Repair), "{stage:?}");
            let step = stage.next_step(&mut DamagedFiles(Some(record))).await;
            assert_eq!(step, Ok(StoreStep::TakeBack(record)), "{stage:?}");
        }
    }
}

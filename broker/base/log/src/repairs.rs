//! Damaged segments of an open log that wait for data from another copy.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

use crate::disk::Disk;
use crate::format::file_name;
use crate::segments::Segments;
use crate::waker_slot::WakerSlot;

/// State of the repair of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairState {
    /// A node with a copy has not answered yet.
    Pending,
    /// The file is intact again.
    Repaired,
    /// No copy has the damaged data. Other parts of the file may have been repaired.
    Failed,
}

/// Requests to repair segments. Readers add them, and the cluster serves them.
pub struct Repairs {
    disk: Arc<dyn Disk>,
    segments: Arc<Segments>,
    is_replicated: AtomicBool,
    // Bounded by the number of segments. Never locked during I/O.
    by_segment: Mutex<BTreeMap<u64, RepairState>>,
    awaited: Mutex<Vec<String>>,
    repairer: WakerSlot,
}

impl Repairs {
    pub(crate) fn new(disk: Arc<dyn Disk>, segments: Arc<Segments>) -> Self {
        Repairs {
            disk,
            segments,
            is_replicated: AtomicBool::new(false),
            by_segment: Mutex::default(),
            awaited: Mutex::default(),
            repairer: WakerSlot::default(),
        }
    }

    pub(crate) fn set_replicated(&self) {
        self.is_replicated.store(true, Ordering::Relaxed);
    }

    /// Requests the repair of a segment, or returns the state of an earlier request. [`RepairState::Repaired`] is
    /// returned only once: the request is then forgotten, and a further call requests a new repair.
    pub fn request(&self, segment: u64) -> RepairState {
        if !self.is_replicated.load(Ordering::Relaxed) || self.segments.length(segment).is_none() {
            return RepairState::Failed;
        }
        let mut all = self.by_segment.lock();
        let state = *all.entry(segment).or_insert(RepairState::Pending);
        if state == RepairState::Repaired {
            all.remove(&segment);
        }
        drop(all);
        if state == RepairState::Pending {
            self.repairer.wake();
        }
        state
    }

    /// Wakes `waker` once, at the next request that has to wait. Replaces an earlier waker. Call it before
    /// [`Repairs::pending`].
    pub fn wake_at_request(&self, waker: &Waker) {
        self.repairer.register(waker);
    }

    /// Returns the segments that wait for a repair.
    pub fn pending(&self) -> Vec<u64> {
        let mut all = self.by_segment.lock();
        all.retain(|segment, _| self.segments.length(*segment).is_some());
        let pending = all
            .iter()
            .filter(|(_, state)| **state == RepairState::Pending);
        pending.map(|(segment, _)| *segment).collect()
    }

    /// Forgets the repairs that have failed, so that the next request asks the other copies again.
    pub fn retry_failed(&self) {
        self.by_segment
            .lock()
            .retain(|_, state| *state != RepairState::Failed);
    }

    /// Returns the names of the nodes that pending repairs wait for.
    pub fn awaited(&self) -> Vec<String> {
        self.awaited.lock().clone()
    }

    pub fn set_nodes_awaited_for_repair(&self, nodes: Vec<String>) {
        *self.awaited.lock() = nodes;
    }

    /// Records the result of an attempt to repair a segment, which may have made its file longer.
    ///
    /// # Errors
    /// The disk failed.
    pub fn record(&self, segment: u64, state: RepairState) -> io::Result<()> {
        if self.segments.attachments().contains(&segment) && segment < self.segments.newest().0 {
            match self.disk.open(&file_name(segment)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => self.segments.extend_to(segment, file?.len()?),
            }
        }
        self.by_segment.lock().insert(segment, state);
        Ok(())
    }
}

//! Memory use of the process, and the router's reactions to a shortage.

use std::sync::Arc;

use dunlin_metrics::WorkerCounters;
use dunlin_topic::TopicName;

use super::Router;
use crate::admission::large_packets::{self, LargePackets, MemoryMeasurement};
use crate::memory::MemoryPressure;

impl Router {
    /// Sets the memory pressure, which the caller has measured.
    pub fn set_memory_pressure(&self, pressure: MemoryPressure) {
        self.queues.capacity.pressure.set(pressure);
    }

    /// Reports the measured memory use, from which the memory left for large packets and retained messages is computed.
    /// Call it ten times per second while the process is busy.
    pub fn note_memory_use(&self, used_bytes: u64, limit_bytes: Option<u64>) {
        self.retained.note_memory_use(used_bytes, limit_bytes);
        let Some(limit_bytes) = limit_bytes else {
            return self.large_packets.remove_limit();
        };
        self.large_packets
            .record_memory_measurement(MemoryMeasurement {
                limit_bytes,
                used_bytes,
                copies: large_packets::payload_copies_in_memory(
                    self.store.is_durable(),
                    self.cluster().is_some(),
                ),
                is_store_busy: self.store.is_busy(),
            });
    }

    /// Returns the reservations of memory for large packets.
    pub fn large_packets(&self) -> &Arc<LargePackets> {
        &self.large_packets
    }

    /// Returns the current memory pressure.
    pub fn memory_pressure(&self) -> MemoryPressure {
        self.queues.capacity.pressure.get()
    }

    /// Returns whether the process is over its memory budget.
    #[inline]
    pub fn is_short_of_memory(&self) -> bool {
        self.queues.capacity.pressure.is_over()
    }

    /// Drops messages from the largest queues until half of all queued bytes are freed, or no more can be dropped.
    /// Called while the process is over its memory budget. Messages that are stored on disk are kept, because the
    /// broker may have acknowledged them. Others above QoS 0 are only dropped if `when_full` says so.
    pub fn shed_largest_queues(&self, counters: &WorkerCounters) {
        let sessions = self.list_sessions(usize::MAX);
        let has_stored_original = self.originals.has_message_on_disk_predicate();
        let retained_message =
            |topic: &str| self.retained_message(TopicName::new_bounded(topic, usize::MAX).ok()?);
        crate::queues::shedding::shed_largest(
            sessions,
            &self.queues.capacity,
            has_stored_original,
            retained_message,
            counters,
        );
    }
}

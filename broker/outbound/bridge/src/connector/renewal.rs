//! Decides when a sending instance is replaced to free memory. WebAssembly memory never shrinks, so an instance keeps
//! what its largest batch has needed.

use std::time::Duration;

use dunlin_time::Monotonic;

/// Growth since `open` from which a new instance is worth its new connections.
const MIN_GROWN_BYTES: usize = 256 << 10;
/// Time without a batch after which a grown instance is replaced.
const IDLE_TIME: Duration = Duration::from_secs(20);
/// Minimum time between two replacements, so that lasting memory pressure doesn't cause a reconnect for each batch.
const MIN_INTERVAL: Duration = Duration::from_secs(20);
/// Interval at which the memory pressure is checked while a grown instance is idle.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Renewal {
    /// Growth of the instance after its last call.
    grown_bytes: usize,
    called_at: Monotonic,
    /// Earliest time for the next replacement.
    allowed_at: Monotonic,
}

impl Renewal {
    /// Records the end of a call, after which the instance is `grown_bytes` larger than after `open`.
    pub fn on_reply(&mut self, now: Monotonic, grown_bytes: usize) {
        self.grown_bytes = grown_bytes;
        self.called_at = now;
    }

    /// Returns whether the caller must replace the instance now. Call it only between batches.
    pub fn start_if_due(&mut self, now: Monotonic, has_memory_pressure: bool) -> bool {
        let is_idle = now >= self.called_at + IDLE_TIME;
        let is_wanted = if self.has_grown() {
            has_memory_pressure || is_idle
        } else {
            // With many partitions, a little growth of each instance adds up.
            has_memory_pressure && is_idle && self.grown_bytes > 0
        };
        let is_due = is_wanted && now >= self.allowed_at;
        if is_due {
            self.grown_bytes = 0;
            self.allowed_at = now + MIN_INTERVAL;
        }
        is_due
    }

    /// Returns when to call [`Renewal::start_if_due`] again.
    pub fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        if self.has_grown() {
            return Some(now + CHECK_INTERVAL);
        }
        let idle_at = self.called_at + IDLE_TIME;
        (self.grown_bytes > 0 && now < idle_at).then_some(idle_at)
    }

    fn has_grown(&self) -> bool {
        self.grown_bytes >= MIN_GROWN_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_grown_instance_is_replaced_when_it_is_idle() {
        let (mut renewal, start) = (Renewal::default(), Monotonic(0));
        renewal.on_reply(start, MIN_GROWN_BYTES - 1);
        assert!(!renewal.start_if_due(start + IDLE_TIME, false));
        assert_eq!(renewal.deadline(start + IDLE_TIME), None);
        renewal.on_reply(start, MIN_GROWN_BYTES);
        assert!(!renewal.start_if_due(start + IDLE_TIME / 2, false));
        assert!(renewal.start_if_due(start + IDLE_TIME, false));
        assert_eq!(renewal.deadline(start + IDLE_TIME), None);
    }

    #[test]
    fn a_little_growth_counts_if_the_instance_is_idle_under_memory_pressure() {
        let mut renewal = Renewal::default();
        let start = Monotonic(0);
        renewal.on_reply(start, 1);
        assert!(!renewal.start_if_due(start, true));
        assert_eq!(renewal.deadline(start), Some(start + IDLE_TIME));
        assert!(renewal.start_if_due(start + IDLE_TIME, true));
        assert!(!renewal.start_if_due(start + IDLE_TIME * 3, true));
    }

    #[test]
    fn lasting_memory_pressure_does_not_replace_the_instance_after_each_batch() {
        let mut renewal = Renewal::default();
        let is_replaced = |second: &u64| {
            let now = Monotonic(second * 1000);
            renewal.on_reply(now, MIN_GROWN_BYTES);
            renewal.start_if_due(now, true)
        };
        assert_eq!(Vec::from_iter((0..50).filter(is_replaced)), [0, 20, 40]);
    }
}

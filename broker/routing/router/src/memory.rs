//! Memory pressure of the process, and the restrictions at each stage.
//!
//! Sessions, retained messages, queues and connections share one budget, `limits.memory`. Sessions and retained
//! messages stay until they are deleted, so new ones are refused well before the budget is used up. The rest of the
//! budget is for known clients that return and empty their queues.

use std::fmt;
use std::sync::atomic::{AtomicU8, Ordering};

use strum::VariantArray;

/// Stage of memory shortage. Each stage includes the restrictions of the stages before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
#[repr(u8)]
pub enum MemoryPressure {
    /// Below 75 % of the memory budget: no restrictions.
    #[default]
    Normal = 0,
    /// From 75 % of the memory budget: a warning; nothing is refused yet.
    Elevated = 1,
    /// From 85 % of the memory budget: new persistent sessions and retained messages on new topics are refused. The
    /// last messages of a [closing connection](crate::Sender::is_closing) need credit.
    High = 2,
    /// Above the memory budget: all new sessions are refused. Messages are usually queued only on disk, or for connected
    /// clients that keep up. The largest queues in memory lose what their [`WhenFull`](crate::WhenFull) allows.
    Over = 3,
    /// Above 112.5 % of the memory budget: all clients and their messages are refused. If the data restored at startup
    /// ([`MemoryBudget::restored`]) already exceeded the budget, the threshold is that size plus 12.5 % of the budget.
    Exhausted = 4,
}

impl MemoryPressure {
    /// Returns the memory use above which the pressure is [`MemoryPressure::High`].
    pub(crate) fn high_pressure_bytes(limit: u64) -> u64 {
        limit / 100 * 85
    }

    /// Returns a sentence for logs and operators that describes this stage of memory pressure and what it refuses.
    pub fn as_str(self) -> &'static str {
        match self {
            MemoryPressure::Normal => "memory is sufficient",
            MemoryPressure::Elevated => {
                "memory use is high; new persistent sessions will be refused if it rises further"
            }
            MemoryPressure::High => {
                "memory is short: new persistent sessions and retained messages on new topics are refused"
            }
            MemoryPressure::Over => {
                "over limits.memory: new sessions are refused, and messages are only queued on disk or for \
                 clients that keep up"
            }
            MemoryPressure::Exhausted => "over limits.memory: all clients are refused",
        }
    }
}

impl fmt::Display for MemoryPressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Memory budget of the process, which determines its [`MemoryPressure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// Bytes that the process may use; `None` for no budget.
    pub limit: Option<u64>,
    /// Bytes in use after stored sessions and messages were restored at startup. Clients with a session are accepted
    /// even if this alone exceeds the limit, because only they can empty their queues.
    pub restored: u64,
}

impl MemoryBudget {
    /// Returns the memory pressure if `used` bytes are in use. `before` is the previous result. A stage ends only when
    /// memory use has fallen slightly below its threshold, so that the pressure doesn't change back and forth.
    pub fn pressure(&self, used: u64, before: MemoryPressure) -> MemoryPressure {
        let Some(limit) = self.limit else {
            return MemoryPressure::Normal;
        };
        let margin = |stage| if stage <= before { limit / 32 } else { 0 };
        let mut stages = MemoryPressure::VARIANTS.iter().copied().skip(1).rev();
        let reached = stages
            .find(|stage| used > self.threshold(*stage, limit).saturating_sub(margin(*stage)));
        reached.unwrap_or_default()
    }

    fn threshold(&self, stage: MemoryPressure, limit: u64) -> u64 {
        match stage {
            MemoryPressure::Normal => 0,
            MemoryPressure::Elevated => limit / 100 * 75,
            MemoryPressure::High => MemoryPressure::high_pressure_bytes(limit),
            MemoryPressure::Over => limit,
            MemoryPressure::Exhausted => limit.max(self.restored).saturating_add(limit / 8),
        }
    }
}

/// Current memory pressure of the process, shared by all threads.
#[derive(Default)]
pub(crate) struct CurrentPressure(AtomicU8);

impl CurrentPressure {
    pub fn set(&self, pressure: MemoryPressure) {
        self.0.store(pressure as u8, Ordering::Relaxed);
    }

    #[inline]
    pub fn get(&self) -> MemoryPressure {
        let number = self.0.load(Ordering::Relaxed);
        MemoryPressure::VARIANTS[usize::from(number)]
    }

    /// Returns whether the process is over its memory budget.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= MemoryPressure::Over as u8
    }
}

#[cfg(test)]
mod tests {
    use super::MemoryPressure::*;
    use super::*;

    const MIB: u64 = 1 << 20;

    fn budget(restored: u64) -> MemoryBudget {
        MemoryBudget {
            limit: Some(256 * MIB),
            restored: restored * MIB,
        }
    }

    #[test]
    fn each_stage_has_its_threshold() {
        for (used, expected) in [
            (0, Normal),
            (191, Normal),
            (193, Elevated),
            (217, Elevated),
            (218, High),
            (256, High),
            (257, Over),
            (288, Over),
            (289, Exhausted),
        ] {
            let pressure = budget(20).pressure(used * MIB, Normal);
            assert_eq!(pressure, expected, "{used} MiB");
        }
    }

    #[test]
    fn a_stage_ends_a_little_below_its_threshold() {
        for (used, before, expected) in [
            (250, Over, Over),
            (247, Over, High),
            (250, High, High),
            (185, High, Elevated),
            (183, High, Normal),
            (281, Exhausted, Exhausted),
            (279, Exhausted, Over),
        ] {
            let pressure = budget(20).pressure(used * MIB, before);
            assert_eq!(pressure, expected, "{used} MiB after {before:?}");
        }
    }

    #[test]
    fn known_clients_are_accepted_if_the_store_exceeds_the_budget() {
        assert_eq!(budget(400).pressure(400 * MIB, Normal), Over);
        assert_eq!(budget(400).pressure(431 * MIB, Normal), Over);
        assert_eq!(budget(400).pressure(433 * MIB, Normal), Exhausted);
    }

    #[test]
    fn without_a_budget_memory_is_never_short() {
        let unlimited = MemoryBudget {
            limit: None,
            restored: 0,
        };
        assert_eq!(unlimited.pressure(u64::MAX, Normal), Normal);
    }

    #[test]
    fn stages_are_numbered_in_their_order() {
        for (number, stage) in MemoryPressure::VARIANTS.iter().copied().enumerate() {
            assert_eq!(stage as usize, number);
        }
    }
}

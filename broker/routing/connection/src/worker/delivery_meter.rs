//! Measures the time from the acceptance of a message to its delivery, for a sample of the deliveries.
//!
//! Only the connection of the final recipient measures, so the hops of a message don't count separately. The time of
//! acceptance comes from one of two sources:
//!
//! | Source | Precision | Exists |
//! |---|---|---|
//! | [`Message::arrival`] | Microseconds of the process clock | While the message stays in the memory of one process |
//! | [`Message::accepted_ms`] | Milliseconds of the accepting node's system clock | Also on disk and on other nodes |

mod sampler;

use std::cell::Cell;
use std::sync::Arc;

use dunlin_metrics::{DeliveryPath, RecipientKind, WorkerCounters};
use dunlin_session::Message;
use dunlin_time::Clock;

use sampler::DeliverySampler;

/// Time by which the clocks of two nodes may differ without affecting messages that have come straight from the other
/// node.
const SKEW_TOLERANCE_US: i64 = 10_000;
/// Distance from the system clock above which a timestamp must come from a wrong clock: one year.
const MAX_TIMESTAMP_DISTANCE_MS: u64 = 365 * 24 * 3600 * 1000;
/// Time after which the system clock is read again, because it may have been adjusted.
const READING_LIFETIME_US: u64 = 1_000_000;

/// A worker's measurement of delivery times.
pub(crate) struct DeliveryMeter {
    clock: Clock,
    counters: Arc<WorkerCounters>,
    /// Sampler of each [`RecipientKind`], so that busy subscribers don't reduce the samples of a slow queue.
    samplers: [DeliverySampler; RecipientKind::ALL.len()],
    reading: Cell<Reading>,
}

/// Measurement of a delivery that isn't complete yet.
#[derive(Clone, Copy)]
pub(crate) struct Measurement {
    /// Time of acceptance in microseconds of the process clock. Negative if it precedes the start of the process.
    accepted_us: i64,
    /// Number of deliveries that this one stands for.
    weight: u32,
    pub path: DeliveryPath,
}

/// Times of the process clock and the system clock at the same moment.
#[derive(Clone, Copy)]
struct Reading {
    process_us: u64,
    system_ms: u64,
}

impl Measurement {
    /// Returns whether the message was accepted before a time in microseconds of the process clock.
    pub fn was_accepted_before(self, time_us: u64) -> bool {
        self.accepted_us < time_us.cast_signed()
    }
}

impl DeliveryMeter {
    pub fn new(clock: Clock, counters: Arc<WorkerCounters>) -> Self {
        DeliveryMeter {
            clock,
            counters,
            samplers: Default::default(),
            reading: Cell::new(Reading::take(clock)),
        }
    }

    /// Starts to measure a delivery. Returns `None` if it isn't in the sample, or the message has no usable time.
    #[inline(always)]
    pub fn sample(&self, recipient: RecipientKind, message: &Message) -> Option<Measurement> {
        if self.samplers[recipient as usize].picks_next() {
            self.start(recipient, message)
        } else {
            None
        }
    }

    /// Records that a delivery was completed in the current turn.
    pub fn finish(&self, measurement: Measurement) {
        let now_us = self.counters.turn_start_us();
        let us = now_us.saturating_add_signed(-measurement.accepted_us);
        let times = measurement.weight.into();
        self.counters.record_delivery(measurement.path, us, times);
    }

    #[cold]
    fn start(&self, recipient: RecipientKind, message: &Message) -> Option<Measurement> {
        let now_us = self.counters.turn_start_us();
        let weight = self.samplers[recipient as usize].weigh_pick(now_us);
        let from_node = message.publisher().is_on_other_node()
            || message.arrival().is_some_and(|arrival| arrival.from_node);
        Some(Measurement {
            // The time is in the future if the clock of the accepting node is ahead.
            accepted_us: self.accepted_us(message)?.min(now_us.cast_signed()),
            weight: weight * message.count() as u32,
            path: DeliveryPath {
                from_node,
                recipient,
            },
        })
    }

    /// Returns when a message was accepted, in microseconds of the process clock.
    fn accepted_us(&self, message: &Message) -> Option<i64> {
        // Threads without connections have no turns, so their messages arrive at time 0.
        let Some(arrival) = message.arrival().filter(|arrival| arrival.at_us > 0) else {
            return self.timestamp_us(message);
        };
        let arrived_us = arrival.at_us.cast_signed();
        if arrival.from_node
            && let Some(timestamp_us) = self.timestamp_us(message)
            && timestamp_us < arrived_us - SKEW_TOLERANCE_US
        {
            // The message has waited on another node.
            return Some(timestamp_us);
        }
        Some(arrived_us)
    }

    /// Returns the timestamp in the provenance of a message, in microseconds of the process clock.
    fn timestamp_us(&self, message: &Message) -> Option<i64> {
        let accepted_ms = message.accepted_ms()?;
        if self.counters.turn_start_us() >= self.reading.get().process_us + READING_LIFETIME_US {
            self.reading.set(Reading::take(self.clock));
        }
        let reading = self.reading.get();
        if accepted_ms.abs_diff(reading.system_ms) > MAX_TIMESTAMP_DISTANCE_MS {
            return None;
        }
        let after_reading_ms = accepted_ms.cast_signed() - reading.system_ms.cast_signed();
        Some(reading.process_us.cast_signed() + after_reading_ms * 1000)
    }
}

impl Reading {
    fn take(clock: Clock) -> Self {
        Reading {
            process_us: clock.now_and_uptime_us().1,
            system_ms: clock.system_ms(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dunlin_metrics::Registry;
    use dunlin_session::{Arrival, MessageParts, Provenance};
    use dunlin_time::{ManualClock, WallTime};

    use super::*;

    /// System time at the start of the process.
    const START_MS: u64 = 1_767_225_600_000;

    fn message(accepted_ms: u64, arrival: Option<Arrival>) -> Message {
        let mut provenance = Vec::new();
        Provenance {
            accepted_ms,
            serial: 1,
            client_id: "",
            user_name: "",
        }
        .encode(&mut provenance);
        let parts = MessageParts {
            provenance: &provenance,
            ..MessageParts::default()
        };
        let message = Message::new(parts, &mut Vec::new());
        if let Some(arrival) = arrival {
            message.set_arrival(arrival);
        }
        message
    }

    /// Returns the milliseconds that are recorded for a message that is sent 10 s after the start of the process, when
    /// the system clock shows `system_ms`, and acknowledged a second later.
    fn measured_ms(message: &Message, system_ms: u64) -> Option<u64> {
        let manual: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(START_MS))));
        let registry = Registry::default();
        let counters = registry.register_thread();
        let meter = DeliveryMeter::new(Clock::manual(manual), counters.clone());
        manual.advance(Duration::from_secs(10));
        manual.set_system_clock(system_ms);
        counters.begin_turn(10_000_000);
        let measurement = meter.sample(RecipientKind::Queue, message)?;
        counters.begin_turn(11_000_000);
        meter.finish(measurement);
        let seconds = registry.delivery_times(measurement.path).sum_seconds();
        Some((seconds * 1000.0).round() as u64)
    }

    #[test]
    fn the_time_of_acceptance_comes_from_the_best_source() {
        let arrived = |at_us, from_node| Some(Arrival { at_us, from_node });
        let here = arrived(8_000_000, false);
        let from_node = arrived(8_000_000, true);
        for (case, accepted_ms, arrival, expected) in [
            ("in memory", START_MS, here, Some(3000)),
            ("from disk", START_MS + 2000, None, Some(9000)),
            ("before a restart", START_MS - 60_000, None, Some(71_000)),
            (
                "without a turn",
                START_MS + 2000,
                arrived(0, true),
                Some(9000),
            ),
            ("waited elsewhere", START_MS + 2000, from_node, Some(9000)),
            ("small skew", START_MS + 7995, from_node, Some(3000)),
            ("clock ahead", START_MS + 60_000, from_node, Some(3000)),
            (
                "clock ahead, from disk",
                START_MS + 60_000,
                None,
                Some(1000),
            ),
            ("clock in 1970", 5, from_node, Some(3000)),
            ("clock in 1970, from disk", 5, None, None),
            ("invalid timestamp", u64::MAX, None, None),
        ] {
            let message = message(accepted_ms, arrival);
            assert_eq!(measured_ms(&message, START_MS + 10_000), expected, "{case}");
        }
    }

    #[test]
    fn an_adjustment_of_the_system_clock_does_not_affect_later_messages() {
        let system_ms = START_MS + 3_600_000;
        let message = message(system_ms - 500, None);
        assert_eq!(measured_ms(&message, system_ms), Some(1500));
    }
}

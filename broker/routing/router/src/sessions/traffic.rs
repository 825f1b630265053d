//! Rates and totals of a client's messages and bytes, for display.
//!
//! Traffic is counted in periods of five seconds. A rate is the average over the previous period and the elapsed part
//! of the current one. Readers compute it from the time, so the rates of a silent client fall to zero without a timer.

use dunlin_time::Monotonic;

const PERIOD_MS: u64 = 5_000;

/// Numbers of messages that the broker has received from a client and sent to it, and the bytes of their payloads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub received: u32,
    pub sent: u32,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// [`Traffic`] per second, as an average over the last five to ten seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficRates {
    pub received: f64,
    pub sent: f64,
    pub received_bytes: f64,
    pub sent_bytes: f64,
}

/// [`Traffic`] since the start of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficTotals {
    pub received: u64,
    pub sent: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// Traffic of the last period in which a client had any, of the period before it, and of its whole connection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TrafficMeter {
    /// Number of the period of `current`, counted from the start of the clock.
    period: u64,
    current: Traffic,
    previous: Traffic,
    pub totals: TrafficTotals,
}

impl TrafficMeter {
    pub fn add(&mut self, now: Monotonic, traffic: Traffic) {
        let period = now.0 / PERIOD_MS;
        if period > self.period {
            (self.previous, self.current) = self.previous_and_current_traffic(period);
            self.period = period;
        }
        self.current = self.current.plus(traffic);
        self.totals.received += u64::from(traffic.received);
        self.totals.sent += u64::from(traffic.sent);
        self.totals.received_bytes += traffic.received_bytes;
        self.totals.sent_bytes += traffic.sent_bytes;
    }

    pub fn rates(&self, now: Monotonic) -> TrafficRates {
        // The reader may have read the clock before the connection began a new period.
        let now = now.0.max(self.period * PERIOD_MS);
        let (previous, current) = self.previous_and_current_traffic(now / PERIOD_MS);
        let sum = previous.plus(current);
        let seconds = (PERIOD_MS + now % PERIOD_MS) as f64 / 1000.0;
        TrafficRates {
            received: f64::from(sum.received) / seconds,
            sent: f64::from(sum.sent) / seconds,
            received_bytes: sum.received_bytes as f64 / seconds,
            sent_bytes: sum.sent_bytes as f64 / seconds,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.current == Traffic::default()
    }

    /// Returns the traffic of the period before `period`, and of `period` itself.
    fn previous_and_current_traffic(&self, period: u64) -> (Traffic, Traffic) {
        match period - self.period {
            0 => (self.previous, self.current),
            1 => (self.current, Traffic::default()),
            _ => Default::default(),
        }
    }
}

impl Traffic {
    fn plus(self, other: Traffic) -> Traffic {
        Traffic {
            received: self.received.saturating_add(other.received),
            sent: self.sent.saturating_add(other.sent),
            received_bytes: self.received_bytes + other.received_bytes,
            sent_bytes: self.sent_bytes + other.sent_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: Traffic = Traffic {
        received: 10,
        sent: 1,
        received_bytes: 9000,
        sent_bytes: 20,
    };

    #[test]
    fn steady_traffic_has_a_steady_rate() {
        let mut meter = TrafficMeter::default();
        let expected = [100.0, 10.0, 90_000.0, 200.0];
        for now in (0..30_000).step_by(100).map(Monotonic) {
            let rates = meter.rates(now);
            let rates = [
                rates.received,
                rates.sent,
                rates.received_bytes,
                rates.sent_bytes,
            ];
            if now.0 >= PERIOD_MS {
                assert_eq!(rates.map(f64::round), expected, "{now:?}");
            }
            meter.add(now, BATCH);
        }
    }

    #[test]
    fn rates_are_zero_after_ten_seconds_of_silence() {
        for at in [0, 4_999, 5_000, 123_456] {
            let mut meter = TrafficMeter::default();
            meter.add(Monotonic(at), BATCH);
            assert!(meter.rates(Monotonic(at + 5_000)).received >= 1.0);
            assert_eq!(meter.rates(Monotonic(at + 10_000)), TrafficRates::default());
            // Old traffic doesn't count again when the client sends more.
            meter.add(Monotonic(200_000), BATCH);
            assert_eq!(meter.rates(Monotonic(200_000)).received, 2.0);
            assert_eq!((meter.totals.received, meter.totals.sent_bytes), (20, 40));
        }
    }

    #[test]
    fn a_reader_may_have_an_earlier_time() {
        let mut meter = TrafficMeter::default();
        meter.add(Monotonic(10_000), BATCH);
        assert_eq!(meter.rates(Monotonic(9_990)).received, 2.0);
    }
}

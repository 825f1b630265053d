//! Timestamps of points, in nanoseconds since 1970.

use dunlin_sdk::{connector::Batch, rfc3339};

use crate::config::TimeUnit;

const NS_PER_MS: u64 = 1_000_000;

/// Threshold for the counter that fills the digits of a timestamp below the millisecond. Once the
/// counter has reached this value, it is reset to 0 when the next millisecond begins. If it wrapped
/// at 1,000,000 within a millisecond instead, a later point would get an earlier timestamp.
const SUB_MILLISECOND_COUNTER_RESET_THRESHOLD: u64 = 900_000;

/// Source of distinct timestamps for messages that the broker accepted in the same millisecond.
///
/// InfluxDB overwrites a point with the same series and timestamp. So the digits below the
/// millisecond contain a sequence number, which continues across batches. A new instance starts at
/// a random number, to avoid those that its predecessor has used in the same millisecond.
#[derive(Default)]
pub struct Sequence {
    batch_id: Option<u64>,
    /// Timestamps of the latest batch. A retry uses them again and so overwrites its own points.
    timestamps: Vec<u64>,
    next: u64,
    last_ms: u64,
}

impl Sequence {
    /// Returns one timestamp for each message of a batch.
    pub fn timestamps(&mut self, batch: &Batch) -> &[u64] {
        if self.batch_id == Some(batch.id) && self.timestamps.len() == batch.messages.len() {
            return &self.timestamps;
        }
        if self.batch_id.replace(batch.id).is_none() {
            self.next = batch.id % SUB_MILLISECOND_COUNTER_RESET_THRESHOLD;
        }
        self.timestamps.clear();
        for message in &batch.messages {
            let ms = message.timestamp_ms;
            if self.next == NS_PER_MS
                || (self.next >= SUB_MILLISECOND_COUNTER_RESET_THRESHOLD && ms > self.last_ms)
            {
                self.next = 0;
            }
            self.timestamps
                .push(ms.saturating_mul(NS_PER_MS).saturating_add(self.next));
            self.next += 1;
            self.last_ms = ms;
        }
        &self.timestamps
    }
}

/// Parses a decimal number in a unit, or a time in the format of RFC 3339. Accepts the years 1970 to
/// 2262.
pub fn parse(text: &str, unit: TimeUnit) -> Option<u64> {
    let decimals = match unit {
        TimeUnit::S => 9,
        TimeUnit::Ms => 6,
        TimeUnit::Us => 3,
        TimeUnit::Ns => 0,
    };
    let ns = scale_decimal(text, decimals)
        .or_else(|| rfc3339::parse(text)?.as_nanos().try_into().ok())?;
    (ns < i64::MAX as u64).then_some(ns)
}

/// Multiplies a decimal number by 10 to the power of `decimals`, without the rounding of floats.
fn scale_decimal(text: &str, decimals: usize) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if whole.is_empty()
        || !whole
            .bytes()
            .chain(fraction.bytes())
            .all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    let fraction = fraction
        .bytes()
        .chain(std::iter::repeat(b'0'))
        .take(decimals);
    whole.bytes().chain(fraction).try_fold(0_u64, |sum, digit| {
        sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests {
    use dunlin_sdk::connector::Message;

    use super::*;

    fn batch(id: u64, times: &[u64]) -> Batch {
        let message = |&timestamp_ms| Message {
            timestamp_ms,
            ..Message::default()
        };
        Batch {
            id,
            ..Batch::new(times.iter().map(message))
        }
    }

    #[test]
    fn timestamps_differ_across_batches_and_repeat_in_retries() {
        let mut sequence = Sequence::default();
        for _ in 0..2 {
            assert_eq!(
                sequence.timestamps(&batch(899_998, &[5, 5])),
                [5_899_998, 5_899_999]
            );
        }
        let next = batch(3, &[5, 6, 5, 6]);
        assert_eq!(
            sequence.timestamps(&next),
            [5_900_000, 6_000_000, 5_000_001, 6_000_002]
        );
    }

    #[test]
    fn numbers_and_dates_are_parsed_exactly() {
        for (text, unit, expected) in [
            (
                "1772368200.123456789",
                TimeUnit::S,
                Some(1_772_368_200_123_456_789),
            ),
            (
                "1772368200250",
                TimeUnit::Ms,
                Some(1_772_368_200_250_000_000),
            ),
            ("7.5", TimeUnit::Us, Some(7500)),
            ("7.5", TimeUnit::Ns, Some(7)),
            ("1772368200250", TimeUnit::S, None),
            (
                "2026-03-01T12:30:00.25Z",
                TimeUnit::S,
                Some(1_772_368_200_250_000_000),
            ),
            (
                "2026-03-01T14:00:00+01:30",
                TimeUnit::Ms,
                Some(1_772_368_200_000_000_000),
            ),
            (
                "2024-02-29T23:00:00-01:00",
                TimeUnit::Ms,
                Some(1_709_251_200_000_000_000),
            ),
        ] {
            assert_eq!(parse(text, unit), expected, "{text}");
        }
        for invalid in [
            "",
            "-1",
            "1 x",
            "2026-02-29T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2026-03-01T12:30:00",
            "9999-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(invalid, TimeUnit::Ms), None, "{invalid}");
        }
    }
}

//! Place in a stream at which a new subscription begins.

use std::collections::BTreeMap;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use dunlin_journal::Cursor;
use dunlin_text::durations;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// User Property of SUBSCRIBE with the position at which the client wants to start reading a stream. EMQX uses the same
/// name.
pub const START_PROPERTY: &str = "stream-offset";

/// Numbers that count as microseconds since 1970: from 1973 on. Others are offsets, or times in another unit.
const TIMESTAMP_RANGE_US: Range<u64> = 10_u64.pow(14)..10_u64.pow(17);

/// Position in a stream at which a client asks to start reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// `earliest`: the oldest stored message.
    Earliest,
    /// `latest`: the next new message.
    Latest,
    /// `last`: the last stored message of each topic.
    LastValues,
    /// `offset:42`: the message with this offset.
    Offset(u64),
    /// Microseconds since 1970, as in the property `ts`. Also written as `2026-01-01` or `2026-01-01T12:00:00Z`.
    Time(u64),
    /// `90s`, `15m`, `1h30m` or `7d`, with or without a minus sign.
    Ago(Duration),
}

/// Start in each partition of a stream: a [`Start`], followed by `,PARTITION:OFFSET` for each partition that continues at
/// an offset instead, as in `1h,0:17,3:42`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Starts {
    pub common: Start,
    pub offsets: BTreeMap<u16, u64>,
}

impl Starts {
    /// Returns the cursor for a partition at a time in milliseconds since 1970.
    pub fn cursor(&self, partition: Option<u16>, now_ms: u64) -> Cursor {
        match self.offsets.get(&partition.unwrap_or(0)) {
            Some(&offset) => Start::Offset(offset).cursor(now_ms),
            None => self.common.cursor(now_ms),
        }
    }

    /// Checks that the starts make sense for a stream with this number of partitions.
    ///
    /// # Errors
    /// One offset is given for several partitions, or a partition doesn't exist.
    pub fn check(&self, partitions: u16) -> Result<(), InvalidStart> {
        if partitions > 1 && matches!(self.common, Start::Offset(1..)) {
            return Err(InvalidStart::SINGLE_OFFSET);
        }
        if self.offsets.keys().any(|index| *index >= partitions) {
            return Err(InvalidStart::UNKNOWN_PARTITION);
        }
        Ok(())
    }
}

impl From<Start> for Starts {
    fn from(common: Start) -> Self {
        Starts {
            common,
            offsets: BTreeMap::new(),
        }
    }
}

impl FromStr for Starts {
    type Err = InvalidStart;

    fn from_str(text: &str) -> Result<Self, InvalidStart> {
        let parse_offset = |text: &str| {
            let (partition, offset) = text.split_once(':')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        };
        let mut parts = text.split(',');
        Ok(Starts {
            common: parts.next().unwrap_or_default().parse()?,
            offsets: parts
                .map(parse_offset)
                .collect::<Option<_>>()
                .ok_or(InvalidStart::OFFSETS)?,
        })
    }
}

/// Text that is not a [`Start`], or a start that doesn't fit its stream. Contains the cause and the fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidStart(pub &'static str);

impl InvalidStart {
    const OFFSETS: Self = Self(
        "after the start in a stream, each comma must be followed by PARTITION:OFFSET, as in `earliest,0:17,3:42`",
    );
    const SINGLE_OFFSET: Self = Self(
        "each partition of this stream has its own offsets: append PARTITION:OFFSET to a start for the others, as in `earliest,0:17,3:42`",
    );
    const UNKNOWN_PARTITION: Self =
        Self("the start names a partition that this stream doesn't have: the first one is 0");
    const UNKNOWN: Self = Self(
        "the start in a stream must be `earliest`, `latest`, `last`, a time ago such as `1h`, \
                               `offset:N`, a date or time such as `2026-01-01` or `2026-01-01T12:00:00Z`, or microseconds \
                               since 1970 (append 000 to milliseconds, and 000000 to seconds)",
    );
}

impl Start {
    /// Returns the cursor for this start at a time in milliseconds since 1970.
    pub fn cursor(self, now_ms: u64) -> Cursor {
        let at = |offset| Cursor::Offset { epoch: 0, offset };
        match self {
            Start::Earliest => at(0),
            Start::Latest => Cursor::LATEST,
            Start::Offset(offset) => at(offset),
            Start::LastValues => Cursor::LastValues {
                epoch: 0,
                offset: 0,
            },
            // Round down: messages are timed in whole milliseconds, so one from the same millisecond may be newer than the
            // start.
            Start::Time(us) => Cursor::Time(us / 1000),
            Start::Ago(ago) => {
                Cursor::Time(now_ms.saturating_sub(ago.as_millis().try_into().unwrap_or(u64::MAX)))
            }
        }
    }
}

impl FromStr for Start {
    type Err = InvalidStart;

    fn from_str(text: &str) -> Result<Self, InvalidStart> {
        let start = match (text, text.strip_prefix("offset:")) {
            ("earliest", _) => Some(Start::Earliest),
            ("latest", _) => Some(Start::Latest),
            ("last", _) => Some(Start::LastValues),
            (_, Some(offset)) => offset.parse().ok().map(Start::Offset),
            _ => parse_time(text)
                .map(Start::Time)
                .or_else(|| durations::parse(text.trim_prefix('-')).map(Start::Ago)),
        };
        start.ok_or(InvalidStart::UNKNOWN)
    }
}

/// Returns microseconds since 1970. A date stands for its beginning in UTC.
fn parse_time(text: &str) -> Option<u64> {
    if let Ok(number) = text.parse() {
        return (number == 0 || TIMESTAMP_RANGE_US.contains(&number)).then_some(number);
    }
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")))?;
    u64::try_from(time.unix_timestamp_nanos().max(0) / 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_words_offsets_times_or_durations() {
        let ago = |seconds| Start::Ago(Duration::from_secs(seconds));
        let cases = [
            ("earliest", Start::Earliest),
            ("latest", Start::Latest),
            ("last", Start::LastValues),
            ("offset:42", Start::Offset(42)),
            ("1767225600000000", Start::Time(1_767_225_600_000_000)),
            ("0", Start::Time(0)),
            ("1969-07-20", Start::Time(0)),
            ("2026-01-01", Start::Time(1_767_225_600_000_000)),
            ("2026-01-01T00:00:01Z", Start::Time(1_767_225_601_000_000)),
            (
                "2026-01-01T01:00:00.25+01:00",
                Start::Time(1_767_225_600_250_000),
            ),
            ("1h30m", ago(5400)),
            ("1 h", ago(3600)),
            ("-2d", ago(172_800)),
            ("2000ms", ago(2)),
        ];
        for (text, start) in cases {
            assert_eq!(text.parse(), Ok(start), "{text}");
        }
        for text in [
            "",
            "-",
            "-5",
            "5",
            "1767225600",
            "1767225600000",
            "1767225600000000000",
            "2026-02-30",
            "2026-01-01T00:00:00",
            "h",
            "1h3",
            "1 5h",
            "offset:",
            "offset:-1",
            "99999999999999999d",
            "1ü",
        ] {
            assert_eq!(text.parse::<Start>(), Err(InvalidStart::UNKNOWN), "{text}");
        }
    }
}

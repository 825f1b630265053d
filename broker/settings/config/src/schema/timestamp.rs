//! Points in time.

use dunlin_queues::Start;
use dunlin_text::timestamps::format_utc;

use super::setting::{Reader, Setting};
use super::tree::{Node, Value};

/// Time in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Parses a time of RFC 3339, or a date, which stands for its beginning in UTC.
    pub fn parse(text: &str) -> Option<Self> {
        match text.parse::<Start>() {
            // A plain number is a start too.
            Ok(Start::Time(micros)) if text.contains('-') => Some(Timestamp(micros / 1000)),
            _ => None,
        }
    }
}

impl Setting for Timestamp {
    fn expected() -> String {
        "a date or time, such as \"2027-01-31\" or \"2027-01-31T12:00:00Z\"".into()
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        let time = match &node.value {
            Value::Text(text) | Value::Raw(text) | Value::Literal(text) => Self::parse(text),
            _ => None,
        };
        if time.is_none() {
            reader.report_invalid(node, Self::expected());
        }
        time
    }

    fn value(&self) -> Option<Value> {
        Some(Value::Text(format_utc(self.0).replace(' ', "T") + "Z"))
    }
}

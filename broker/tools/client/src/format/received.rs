//! Message fields for the output formats of `dunlin sub`.

use std::borrow::Cow;
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::{HEXLOWER, HEXUPPER};
use dunlin_codec::{Properties, Publish};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};
use serde_json::value::Value;
use time::OffsetDateTime;

/// Letters of the message fields in an output format, such as `t` for `%t`.
pub(super) const FIELDS: &str = "ACDEFIJPRSUXjlmpqrtx";
/// Letters of the date and time fields in an output format, such as `H` for `@H`.
pub(super) const TIME_FIELD_LETTERS: &str = "YmdHMSNyjbBaAFTsZz";

/// Received message to print.
pub(crate) struct ReceivedMessage<'a> {
    pub topic: &'a str,
    pub publish: &'a Publish<'a>,
    pub received_at: SystemTime,
}

impl ReceivedMessage<'_> {
    /// Returns the value of the message field `%letter` in an output format.
    pub fn field(&self, letter: char) -> io::Result<Cow<'_, [u8]>> {
        let publish = self.publish;
        let properties = publish.properties;
        let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
        let number = |number: Option<u32>| number.map_or(String::new(), |n| n.to_string());
        let text = match letter {
            't' => self.topic.to_owned(),
            'p' => return Ok(publish.payload.into()),
            'x' => HEXLOWER.encode(publish.payload),
            'X' => HEXUPPER.encode(publish.payload),
            'D' => return Ok(properties.correlation_data().unwrap_or_default().into()),
            'j' | 'J' => return self.json(letter == 'J').map(Cow::Owned),
            'l' => publish.payload.len().to_string(),
            'm' => self.packet_id().to_string(),
            'q' => (publish.qos as u8).to_string(),
            'r' => u8::from(publish.retain).to_string(),
            'I' => self.timestamp(""),
            'U' => format!("{}.{}", self.time('s'), self.time('N')),
            'A' => number(properties.topic_alias().map(|alias| alias.get().into())),
            'C' => text(properties.content_type()),
            'R' => text(properties.response_topic()),
            'E' => number(properties.message_expiry_interval()),
            'F' => number(properties.payload_format_indicator().map(u32::from)),
            'S' => number(properties.subscription_identifier()),
            _ => {
                let pairs = properties.user_properties();
                let pairs = pairs.map(|(name, value)| format!("{name}:{value}"));
                pairs.collect::<Vec<_>>().join(" ")
            }
        };
        Ok(text.into_bytes().into())
    }

    /// Formats the time of receipt in UTC, like strftime(3). `N` stands for nanoseconds.
    pub fn time(&self, letter: char) -> String {
        let since_1970 = self.since_1970();
        let seconds = i64::try_from(since_1970.as_secs()).unwrap_or(0);
        let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        match letter {
            'Y' => format!("{:04}", at.year()),
            'm' => format!("{:02}", u8::from(at.month())),
            'd' => format!("{:02}", at.day()),
            'H' => format!("{:02}", at.hour()),
            'M' => format!("{:02}", at.minute()),
            'S' => format!("{:02}", at.second()),
            'N' => format!("{:09}", since_1970.subsec_nanos()),
            'y' => format!("{:02}", at.year() % 100),
            'j' => format!("{:03}", at.ordinal()),
            'b' => format!("{:.3}", at.month().to_string()),
            'B' => at.month().to_string(),
            'a' => format!("{:.3}", at.weekday().to_string()),
            'A' => at.weekday().to_string(),
            'F' => ['Y', 'm', 'd'].map(|letter| self.time(letter)).join("-"),
            'T' => ['H', 'M', 'S'].map(|letter| self.time(letter)).join(":"),
            's' => seconds.to_string(),
            'Z' => "UTC".into(),
            _ => "+0000".into(),
        }
    }

    fn packet_id(&self) -> u16 {
        self.publish.packet_id.map_or(0, |id| id.get())
    }

    fn since_1970(&self) -> Duration {
        self.received_at
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
    }

    /// Returns the time of receipt in ISO 8601 format and UTC. `fraction` is inserted after the seconds.
    fn timestamp(&self, fraction: &str) -> String {
        let (date, time, zone) = (self.time('F'), self.time('T'), self.time('z'));
        format!("{date}T{time}{fraction}{zone}")
    }

    /// Creates a JSON object with the same keys as Mosquitto. `is_json` embeds the payload as JSON instead of a string,
    /// or `null` if it isn't valid JSON.
    fn json(&self, is_json: bool) -> io::Result<Vec<u8>> {
        let mut object = Vec::new();
        let mut serializer = serde_json::Serializer::new(&mut object);
        let mut map = serializer.serialize_map(None)?;
        let fraction = format!(".{:06}", self.since_1970().subsec_micros());
        map.serialize_entry("tst", &self.timestamp(&fraction))?;
        map.serialize_entry("topic", self.topic)?;
        map.serialize_entry("qos", &(self.publish.qos as u8))?;
        map.serialize_entry("retain", &u8::from(self.publish.retain))?;
        map.serialize_entry("payloadlen", &self.publish.payload.len())?;
        if self.packet_id() != 0 {
            map.serialize_entry("mid", &self.packet_id())?;
        }
        if !self.publish.properties.is_empty() {
            map.serialize_entry("properties", &JsonProperties(self.publish.properties))?;
        }
        if !is_json {
            map.serialize_entry("payload", &String::from_utf8_lossy(self.publish.payload))?;
        }
        map.end()?;
        if is_json {
            object.pop();
            object.extend_from_slice(b",\"payload\":");
            match serde_json::from_slice::<serde::de::IgnoredAny>(self.publish.payload) {
                Ok(_) => object.extend(minify_json(self.publish.payload)),
                Err(_) => object.extend_from_slice(b"null"),
            }
            object.push(b'}');
        }
        Ok(object)
    }
}

/// Removes whitespace between JSON tokens, so that the output is a single line.
fn minify_json(json: &[u8]) -> impl Iterator<Item = u8> {
    let (mut in_text, mut is_escaped) = (false, false);
    json.iter().copied().filter(move |byte| {
        let is_kept = in_text || !byte.is_ascii_whitespace();
        if *byte == b'"' && !is_escaped {
            in_text = !in_text;
        }
        is_escaped = *byte == b'\\' && !is_escaped;
        is_kept
    })
}

struct JsonProperties<'a>(Properties<'a>);

impl Serialize for JsonProperties<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let correlation = self.0.correlation_data().map(String::from_utf8_lossy);
        let format = self.0.payload_format_indicator().map(u8::from);
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in [
            ("content-type", self.0.content_type().map(Value::from)),
            ("response-topic", self.0.response_topic().map(Value::from)),
            ("correlation-data", correlation.map(Value::from)),
            ("payload-format-indicator", format.map(Value::from)),
            (
                "message-expiry-interval",
                self.0.message_expiry_interval().map(Value::from),
            ),
            (
                "subscription-identifier",
                self.0.subscription_identifier().map(Value::from),
            ),
        ] {
            if let Some(value) = value {
                map.serialize_entry(name, &value)?;
            }
        }
        let pairs: Vec<_> = self.0.user_properties().collect();
        if !pairs.is_empty() {
            map.serialize_entry("user-properties", &JsonUserProperties(&pairs))?;
        }
        map.end()
    }
}

/// User properties as a JSON object. A name that occurs several times is repeated with each of its values.
struct JsonUserProperties<'a>(&'a [(&'a str, &'a str)]);

impl Serialize for JsonUserProperties<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

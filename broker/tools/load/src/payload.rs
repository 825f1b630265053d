//! Formats of payloads, each of which contains a [`Stamp`].

use crate::stamp::Stamp;

/// Start of a JSON payload. The message's [`Stamp`] follows in hexadecimal digits.
const JSON_START: &str = r#"{"id":""#;

/// Format of the payloads of a run. They all have the same length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// The stamp, followed by zeros up to this number of bytes, which is at least [`Stamp::BYTES`].
    Binary(usize),
    /// Readings of an electricity meter as a JSON object.
    Json,
}

impl Payload {
    /// Returns the length of each payload.
    pub fn bytes(self) -> usize {
        match self {
            Payload::Binary(bytes) => bytes,
            Payload::Json => json(Stamp::default()).len(),
        }
    }

    /// Writes a message to `payload`, whose length must be [`bytes`](Self::bytes).
    pub fn write(self, stamp: Stamp, payload: &mut [u8]) {
        match self {
            Payload::Binary(_) => stamp.write(payload),
            Payload::Json => payload.copy_from_slice(json(stamp).as_bytes()),
        }
    }

    /// Returns the stamp in `payload`, or `None` if it has none.
    pub fn read(self, payload: &[u8]) -> Option<Stamp> {
        match self {
            Payload::Binary(_) => Stamp::read(payload),
            Payload::Json => {
                let rest = payload.strip_prefix(JSON_START.as_bytes())?;
                let digits = str::from_utf8(rest.get(..2 * Stamp::BYTES)?).ok()?;
                Stamp::read(&u128::from_str_radix(digits, 16).ok()?.to_be_bytes())
            }
        }
    }
}

fn json(stamp: Stamp) -> String {
    let mut id = [0; Stamp::BYTES];
    stamp.write(&mut id);
    let seed = u64::from(stamp.publisher) * 7919 + u64::from(stamp.sequence);
    format!(
        r#"{JSON_START}{:032x}","time":{},"voltage":230.{:02},"current":4.{:03},"frequency":49.9{},"energy_wh":{},"rssi":-{},"status":"ok","firmware":"2.14.1"}}"#,
        u128::from_be_bytes(id),
        1_800_000_000_000 + stamp.intended_ns / 1_000_000,
        seed % 97,
        seed % 997,
        seed % 10,
        10_000_000 + seed % 90_000_000,
        50 + seed % 41,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_valid_and_contains_the_stamp() {
        let large = Stamp {
            publisher: u32::MAX,
            sequence: u32::MAX,
            intended_ns: 1 << 60,
        };
        for stamp in [Stamp::default(), large] {
            let mut payload = vec![0; Payload::Json.bytes()];
            Payload::Json.write(stamp, &mut payload);
            let object: serde_json::Value = serde_json::from_slice(&payload).expect("JSON");
            assert!(object["voltage"].is_f64());
            assert_eq!(Payload::Json.read(&payload), Some(stamp));
            assert_eq!(Payload::Json.read(&payload[..20]), None);
        }
    }
}

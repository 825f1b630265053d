//! The hello: the first message on each connection of a link, in both directions.
//!
//! ```text
//! length of the rest  u16
//! protocol versions   u8 oldest, u8 newest
//! connection          u8, see `connection.rs`
//! features            u64, one bit per feature: 1 = message paths
//! process             u64, random number of the sending process
//! link                u64, random number chosen by the initiator, the same for all connections of a link
//! clock               u64, milliseconds since 1970
//! software            u8 length, text
//! ```
//!
//! Numbers are big endian. Later versions may append fields, which older versions ignore. The fields above never
//! change.

use std::ops::RangeInclusive;

use bytes::Buf;

/// Versions of the protocol between nodes that this release supports. Two nodes can only connect if they have a version
/// in common.
pub(crate) const SUPPORTED_VERSIONS: RangeInclusive<u8> = 1..=1;

/// Feature bit in the hello: the node supports message paths, which are separate connections for the MQTT messages of
/// each worker and for large messages. A node only opens them if the peer has this bit too.
pub(crate) const MESSAGE_PATHS_FEATURE_BIT: u64 = 1;

/// Maximum length in bytes of a hello, the first message on a connection between nodes, without the length field.
pub(crate) const MAX_HELLO_BYTES: usize = 1024;

const MAX_SOFTWARE_BYTES: usize = 64;

/// Starts of the software versions that this release can't form a cluster with. They have the same link protocol as the
/// previous release, so only this text identifies them.
const UNSUPPORTED_RELEASES: [&str; 4] = ["0.1.", "0.2.", "0.3.", "0.4."];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub versions: RangeInclusive<u8>,
    pub connection: u8,
    pub features: u64,
    /// Random number of the sending process. It distinguishes a restarted node from one that only lost its link.
    pub process: u64,
    pub link: u64,
    /// Time of the sender in milliseconds since 1970. The format requires it, but the receiver ignores it.
    pub clock_ms: u64,
    /// Software version of the sending node.
    pub software: String,
}

impl Hello {
    pub fn encode(&self) -> Vec<u8> {
        let software = &self.software.as_bytes()[..self.software.len().min(MAX_SOFTWARE_BYTES)];
        let mut bytes = vec![
            0,
            0,
            *self.versions.start(),
            *self.versions.end(),
            self.connection,
        ];
        for number in [self.features, self.process, self.link, self.clock_ms] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.push(software.len() as u8);
        bytes.extend_from_slice(software);
        let length = (bytes.len() - 2) as u16;
        bytes[..2].copy_from_slice(&length.to_be_bytes());
        bytes
    }

    /// Decodes a hello. `bytes` doesn't include the hello's length field.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[oldest, newest, connection], rest) = bytes.split_first_chunk()?;
        let (mut numbers, rest) = rest.split_at_checked(32)?;
        let (length, rest) = rest.split_first()?;
        let software = rest.get(..usize::from(*length).min(MAX_SOFTWARE_BYTES))?;
        Some(Self {
            versions: oldest..=newest,
            connection,
            features: numbers.get_u64(),
            process: numbers.get_u64(),
            link: numbers.get_u64(),
            clock_ms: numbers.get_u64(),
            // The version text comes from the peer and appears in logs, so it is escaped.
            software: String::from_utf8_lossy(software).escape_debug().collect(),
        })
    }

    /// Returns whether the sender runs a release before the previous one.
    pub fn is_from_unsupported_release(&self) -> bool {
        UNSUPPORTED_RELEASES
            .iter()
            .any(|start| self.software.starts_with(start))
    }

    /// Returns whether the sender of the hello and this node have a protocol version in common.
    pub fn is_compatible(&self) -> bool {
        self.versions.start() <= SUPPORTED_VERSIONS.end()
            && self.versions.end() >= SUPPORTED_VERSIONS.start()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = b"\x00\x29\x01\x01\x03\
        \x00\x00\x00\x00\x00\x00\x00\x00\
        \x01\x02\x03\x04\x05\x06\x07\x08\
        \x11\x12\x13\x14\x15\x16\x17\x18\
        \x00\x00\x01\x99\x00\x00\x00\x00\
        \x050.1.0";

    fn hello() -> Hello {
        Hello {
            versions: 1..=1,
            connection: 3,
            features: 0,
            process: 0x0102_0304_0506_0708,
            link: 0x1112_1314_1516_1718,
            clock_ms: 0x0199_0000_0000,
            software: "0.1.0".into(),
        }
    }

    #[test]
    fn format_version_1_is_unchanged() {
        assert_eq!(hello().encode(), VERSION_1);
        assert_eq!(Hello::decode(&VERSION_1[2..]), Some(hello()));
    }

    #[test]
    fn fields_of_later_versions_are_ignored() {
        let longer = [&VERSION_1[2..], b"more"].concat();
        assert_eq!(Hello::decode(&longer), Some(hello()));
        for length in 0..VERSION_1.len() - 2 {
            assert_eq!(Hello::decode(&VERSION_1[2..2 + length]), None);
        }
    }

    #[test]
    fn releases_before_0_5_are_unsupported() {
        for (software, expected) in [
            ("0.1.0", true),
            ("0.3.0 (92f258fe)", true),
            ("0.4.0", true),
            ("0.5.0", false),
            ("0.40.0", false),
        ] {
            let hello = Hello {
                software: software.into(),
                ..hello()
            };
            assert_eq!(hello.is_from_unsupported_release(), expected, "{software}");
        }
    }

    #[test]
    fn a_common_protocol_version_is_required() {
        let compatible = |versions| {
            Hello {
                versions,
                ..hello()
            }
            .is_compatible()
        };
        assert!(compatible(1..=1) && compatible(1..=9) && compatible(0..=1));
        assert!(!compatible(2..=9) && !compatible(0..=0));
    }
}

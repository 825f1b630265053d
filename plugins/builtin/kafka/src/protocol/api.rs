//! Request types and the negotiation of their versions.

use std::time::Duration;

use super::{
    code::Code,
    wire::{Malformed, Reader},
};

/// Request type with the range of versions that the plugin implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    pub name: &'static str,
    pub key: i16,
    oldest: i16,
    newest: i16,
    /// First version in which the client has to wait for the throttle time, instead of the broker (KIP-219).
    client_waits_since: i16,
}

pub const PRODUCE: Api = Api::new("Produce", 0, 3, 8, 6);
pub const FETCH: Api = Api::new("Fetch", 1, 4, 11, 8);
pub const LIST_OFFSETS: Api = Api::new("ListOffsets", 2, 2, 5, 3);
pub const METADATA: Api = Api::new("Metadata", 3, 4, 10, 6);
pub const OFFSET_COMMIT: Api = Api::new("OffsetCommit", 8, 3, 7, 4);
pub const OFFSET_FETCH: Api = Api::new("OffsetFetch", 9, 3, 5, 4);
pub const FIND_COORDINATOR: Api = Api::new("FindCoordinator", 10, 1, 2, 2);
pub const SASL_HANDSHAKE: Api = Api::new("SaslHandshake", 17, 1, 1, i16::MAX);
pub const API_VERSIONS: Api = Api::new("ApiVersions", 18, 0, 0, i16::MAX);
pub const INIT_PRODUCER_ID: Api = Api::new("InitProducerId", 22, 0, 1, 1);
/// OffsetForLeaderEpoch request. Versions before 3 need a permission that only Kafka brokers have.
pub const OFFSET_FOR_LEADER_EPOCH: Api = Api::new("OffsetForLeaderEpoch", 23, 3, 3, i16::MAX);
pub const SASL_AUTHENTICATE: Api = Api::new("SaslAuthenticate", 36, 0, 1, i16::MAX);

impl Api {
    const fn new(name: &'static str, key: i16, oldest: i16, newest: i16, waits: i16) -> Self {
        Api {
            name,
            key,
            oldest,
            newest,
            client_waits_since: waits,
        }
    }

    /// Returns whether a version has tagged fields and compact lengths (KIP-482). The plugin only needs such versions
    /// for the IDs of topics.
    pub fn is_flexible(self, version: i16) -> bool {
        self == METADATA && version >= 9
    }

    /// Returns how long the client has to wait after a response before it sends the next request.
    pub fn throttle_time(self, version: i16, response: &[u8]) -> Duration {
        // The throttle time is the last field of a Produce response, and the first field of other responses.
        let field = if self == PRODUCE {
            response.last_chunk()
        } else {
            response.first_chunk()
        };
        let millis = field
            .filter(|_| version >= self.client_waits_since)
            .map_or(0, |field| i32::from_be_bytes(*field));
        Duration::from_millis(millis.try_into().unwrap_or(0))
    }
}

/// Versions that a broker supports: API key, oldest version and newest version.
#[derive(Debug)]
pub struct Versions(Vec<(i16, i16, i16)>);

impl Versions {
    /// Returns the versions that every broker accepts before the negotiation.
    pub fn before_negotiation() -> Self {
        Versions(vec![(API_VERSIONS.key, 0, 0)])
    }

    /// Decodes an ApiVersions response.
    pub fn decode(reader: &mut Reader) -> Result<(Code, Self), Malformed> {
        let code = Code(reader.i16()?);
        let ranges = reader.array(|reader| Ok((reader.i16()?, reader.i16()?, reader.i16()?)))?;
        Ok((code, Versions(ranges)))
    }

    /// Returns the newest version that both sides support.
    pub fn choose(&self, api: Api) -> Result<i16, String> {
        let Some(&(_, oldest, newest)) = self.0.iter().find(|range| range.0 == api.key) else {
            return Err(format!("the broker doesn't support {} requests", api.name));
        };
        let version = newest.min(api.newest);
        if version < oldest.max(api.oldest) {
            return Err(format!(
                "the broker supports versions {oldest} to {newest} of {} requests, and the plugin {} to {}",
                api.name, api.oldest, api.newest
            ));
        }
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_common_version_is_chosen() {
        let produce = |oldest, newest| Versions(vec![(0, oldest, newest)]).choose(PRODUCE);
        assert_eq!(produce(0, 6), Ok(6));
        assert_eq!(produce(3, 13), Ok(8));
        assert!(produce(0, 2).unwrap_err().contains("versions 0 to 2"));
        assert!(produce(9, 13).is_err());
        assert!(Versions::before_negotiation().choose(FETCH).is_err());
    }

    #[test]
    fn old_versions_are_throttled_by_the_broker() {
        let response = [0, 0, 0, 1, 0, 0, 0, 2];
        assert_eq!(PRODUCE.throttle_time(5, &response).as_millis(), 0);
        assert_eq!(PRODUCE.throttle_time(6, &response).as_millis(), 2);
        assert_eq!(FETCH.throttle_time(8, &response).as_millis(), 1);
        assert_eq!(FETCH.throttle_time(8, &[0xff; 4]).as_millis(), 0);
    }
}

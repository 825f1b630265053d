//! Request types, the negotiation of their versions, and what all messages share.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::{
    messages::{ApiKey, ApiVersionsResponse, TopicName},
    protocol::{Decodable, StrBytes},
};

/// Request type with the range of versions that the plugin implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    pub key: ApiKey,
    oldest: i16,
    newest: i16,
    /// First version in which the client has to wait for the throttle time, instead of the broker (KIP-219).
    client_waits_since: i16,
}

pub const PRODUCE: Api = Api::new(ApiKey::Produce, 3, 8, 6);
pub const FETCH: Api = Api::new(ApiKey::Fetch, 4, 11, 8);
pub const LIST_OFFSETS: Api = Api::new(ApiKey::ListOffsets, 2, 5, 3);
pub const METADATA: Api = Api::new(ApiKey::Metadata, 4, 10, 6);
pub const OFFSET_COMMIT: Api = Api::new(ApiKey::OffsetCommit, 3, 7, 4);
pub const OFFSET_FETCH: Api = Api::new(ApiKey::OffsetFetch, 3, 5, 4);
pub const FIND_COORDINATOR: Api = Api::new(ApiKey::FindCoordinator, 1, 2, 2);
pub const SASL_HANDSHAKE: Api = Api::new(ApiKey::SaslHandshake, 1, 1, i16::MAX);
pub const API_VERSIONS: Api = Api::new(ApiKey::ApiVersions, 0, 0, i16::MAX);
pub const INIT_PRODUCER_ID: Api = Api::new(ApiKey::InitProducerId, 0, 1, 1);
/// OffsetForLeaderEpoch request. Versions before 3 need a permission that only Kafka brokers have.
pub const OFFSET_FOR_LEADER_EPOCH: Api = Api::new(ApiKey::OffsetForLeaderEpoch, 3, 3, i16::MAX);
pub const SASL_AUTHENTICATE: Api = Api::new(ApiKey::SaslAuthenticate, 0, 1, i16::MAX);

impl Api {
    const fn new(key: ApiKey, oldest: i16, newest: i16, waits: i16) -> Self {
        Api {
            key,
            oldest,
            newest,
            client_waits_since: waits,
        }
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
        Versions(vec![(ApiKey::ApiVersions as i16, 0, 0)])
    }

    pub fn from_response(response: &ApiVersionsResponse) -> Self {
        let apis = response.api_keys.iter();
        let ranges = apis.map(|api| (api.api_key, api.min_version, api.max_version));
        Versions(ranges.collect())
    }

    /// Returns the newest version that both sides support.
    pub fn choose(&self, api: Api) -> Result<i16, String> {
        let Some(&(_, oldest, newest)) = self.0.iter().find(|range| range.0 == api.key as i16)
        else {
            return Err(format!("the broker doesn't support {:?} requests", api.key));
        };
        let version = newest.min(api.newest);
        if version < oldest.max(api.oldest) {
            return Err(format!(
                "the broker supports versions {oldest} to {newest} of {:?} requests, and the plugin {} to {}",
                api.key, api.oldest, api.newest
            ));
        }
        Ok(version)
    }
}

/// Response to a request, without its header.
pub struct Response {
    pub version: i16,
    pub body: Bytes,
}

impl Response {
    /// Decodes the message. Its strings and records share the memory of the response.
    pub fn decode<T: Decodable>(mut self) -> Result<T, String> {
        T::decode(&mut self.body, self.version)
            .map_err(|error| format!("malformed response: {error}"))
    }
}

/// Copies a string for a request.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Converts the entries of partitions for a request, and groups consecutive entries of a topic.
pub fn by_topic<T, P>(
    entries: &[(&str, i32, T)],
    convert: impl Fn(i32, &T) -> P,
) -> Vec<(TopicName, Vec<P>)> {
    let topics = entries.chunk_by(|a, b| a.0 == b.0).map(|chunk| {
        let partitions = chunk.iter().map(|(_, index, entry)| convert(*index, entry));
        (TopicName(text(chunk[0].0)), partitions.collect())
    });
    topics.collect()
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
    fn an_array_that_is_longer_than_the_response_is_an_error() {
        let body = Bytes::from_static(&[0, 0, 0x7f, 0xff, 0xff, 0xff]);
        let decoded = Response { version: 0, body }.decode::<ApiVersionsResponse>();
        assert!(decoded.unwrap_err().starts_with("malformed response"));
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

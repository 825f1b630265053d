//! Connection to one broker, with at most one request in progress.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use dunlin_sdk::{clock, metrics, tcp};
use kafka_protocol::{
    messages::{ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader},
    protocol::{Decodable, Encodable, StrBytes},
};

use crate::protocol::{
    api::{API_VERSIONS, Api, Response, SASL_HANDSHAKE, Versions, text},
    code::Code,
    metadata::Address,
    wire::{Malformed, Reader},
};

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 24 << 20;

/// Time limits of one call into the plugin.
#[derive(Clone, Copy, Default)]
pub struct TimeBudget {
    /// Limit for each network operation.
    pub timeout: Duration,
    /// Monotonic time at which the call should end.
    pub deadline: Duration,
}

impl TimeBudget {
    /// Returns the timeout for the next operation.
    fn next(self) -> Duration {
        let left = self.deadline.saturating_sub(clock::monotonic());
        self.timeout.min(left).max(Duration::from_millis(1))
    }

    pub fn is_deadline_reached(self) -> bool {
        clock::monotonic() >= self.deadline
    }
}

/// Connection to a broker. After an error, it must be dropped.
pub struct Connection {
    stream: tcp::Connection,
    client_id: StrBytes,
    versions: Versions,
    correlation_id: i32,
    /// Type and version of the last request.
    request: (Api, i16),
    /// Monotonic time until which the broker ignores requests, because the client has exceeded a quota.
    throttled_until: Duration,
    /// Monotonic time after which the connection must be replaced, because its SASL session ends soon.
    pub expires: Option<Duration>,
}

impl Connection {
    /// Connects and negotiates versions.
    pub fn open(
        address: &Address,
        tls: bool,
        client_id: &str,
        budget: TimeBudget,
    ) -> Result<Self, String> {
        let connected = tcp::Connection::connect(&address.host, address.port, budget.next());
        let mut stream = connected.map_err(|error| match error {
            tcp::Error::NotGranted(_) => format!(
                "{error}; add \"{address}\" to grants.tcp, which must cover all addresses that Kafka advertises"
            ),
            // Removes the address from the error, because the caller adds it. A resolved IP address that differs from
            // it stays.
            tcp::Error::Failed(why) if why.starts_with("cannot connect") => {
                why.replacen(&format!(" to {address}:"), ":", 1)
            }
            _ => format!("cannot connect: {error}"),
        })?;
        if tls {
            stream.set_timeout(budget.next());
            stream.start_tls().map_err(|error| match error {
                tcp::Error::TimedOut => format!("cannot start TLS: {error}"),
                _ => error.to_string(),
            })?;
        }
        let mut connection = Connection {
            stream,
            client_id: text(client_id),
            versions: Versions::before_negotiation(),
            correlation_id: 0,
            request: (API_VERSIONS, 0),
            throttled_until: Duration::ZERO,
            expires: None,
        };
        let response = connection.call(API_VERSIONS, budget, &ApiVersionsRequest::default());
        let advice = if tls {
            ""
        } else {
            " (if the listener uses TLS, set tls = true)"
        };
        let response: ApiVersionsResponse = response.map_err(|error| error + advice)?.decode()?;
        Code(response.error_code).check("cannot negotiate versions")?;
        connection.versions = Versions::from_response(&response);
        Ok(connection)
    }

    /// Returns whether the connection can take another request. Brokers close idle connections.
    pub fn is_usable(&mut self) -> bool {
        self.expires.is_none_or(|time| clock::monotonic() < time) && !self.stream.is_closed()
    }

    pub fn supports(&self, api: Api) -> bool {
        self.versions.choose(api).is_ok()
    }

    /// Returns how long the broker still ignores requests.
    pub fn throttle_time(&self) -> Duration {
        self.throttled_until.saturating_sub(clock::monotonic())
    }

    /// Sleeps for `time` by reading from the idle connection until the read times out. Returns early if the connection
    /// is closed.
    pub fn pause(&mut self, time: Duration, budget: TimeBudget) -> Result<(), String> {
        self.stream.set_timeout(time.min(budget.next()));
        match self.stream.read(1) {
            Ok(bytes) if !bytes.is_empty() => Err(Malformed.into()),
            _ => Ok(()),
        }
    }

    /// Sends a request in the negotiated version.
    pub fn send(
        &mut self,
        api: Api,
        budget: TimeBudget,
        request: &impl Encodable,
    ) -> Result<(), String> {
        let version = self.versions.choose(api)?;
        self.request = (api, version);
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = RequestHeader::default()
            .with_request_api_key(api.key as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(self.client_id.clone()));
        let header_version = api.key.request_header_version(version);
        let frame = encode_frame(&header, header_version, request)
            .map_err(|error| format!("cannot encode {:?} request: {error}", api.key))?;
        self.stream.set_timeout(budget.next());
        let written = self.stream.write_all(&frame);
        written.map_err(|error| format!("cannot send {:?} request: {error}", api.key))
    }

    /// Waits for the response to the last request.
    pub fn receive(&mut self, budget: TimeBudget) -> Result<Response, String> {
        let (api, version) = self.request;
        let body = self.read_response(budget);
        // A SASL listener closes the connection if the second request doesn't start an authentication.
        let unauthenticated = self.correlation_id == 2 && api != SASL_HANDSHAKE;
        let advice = if unauthenticated {
            " (if the listener needs a login, set sasl)"
        } else {
            ""
        };
        let body =
            body.map_err(|error| format!("{:?} request failed: {error}{advice}", api.key))?;
        let throttle_time = api.throttle_time(version, &body);
        if !throttle_time.is_zero() {
            metrics::add("throttled_ms", throttle_time.as_millis() as u64);
            self.throttled_until = clock::monotonic() + throttle_time;
        }
        Ok(Response { version, body })
    }

    /// Sends a request and waits for its response.
    pub fn call(
        &mut self,
        api: Api,
        budget: TimeBudget,
        request: &impl Encodable,
    ) -> Result<Response, String> {
        self.send(api, budget, request)?;
        self.receive(budget)
    }

    /// Reads a response, and returns what follows its header.
    fn read_response(&mut self, budget: TimeBudget) -> Result<Bytes, String> {
        self.stream.set_timeout(budget.next());
        let length = Reader(&self.stream.read_exact(4)?).i32()? as u32 as usize;
        if length > MAX_RESPONSE_BYTES {
            return Err(format!(
                "the response has {length} bytes, and the limit is {MAX_RESPONSE_BYTES}"
            ));
        }
        self.stream.set_timeout(budget.next());
        let mut response = Bytes::from(self.stream.read_exact(length)?);
        let (api, version) = self.request;
        let header_version = api.key.response_header_version(version);
        match ResponseHeader::decode(&mut response, header_version) {
            Ok(header) if header.correlation_id == self.correlation_id => Ok(response),
            _ => Err(Malformed.into()),
        }
    }
}

/// Encodes the length, the header and the body of a request.
fn encode_frame(
    header: &RequestHeader,
    header_version: i16,
    request: &impl Encodable,
) -> Result<Vec<u8>, Box<dyn Error>> {
    let version = header.request_api_version;
    let length = header.compute_size(header_version)? + request.compute_size(version)?;
    let mut frame: Vec<u8> = Vec::with_capacity(4 + length);
    frame.extend(i32::try_from(length)?.to_be_bytes());
    header.encode(&mut frame, header_version)?;
    request.encode(&mut frame, version)?;
    Ok(frame)
}

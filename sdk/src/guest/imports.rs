//! Calls to the functions that the broker provides.

pub use crate::guest::bindings::dunlin::plugin::{
    broker::{disconnect, invalidate},
    client_certificate::fingerprint,
    clock::{monotonic_ns, wall_ms},
    crypto::{hmac_sha256, verify_password},
    metrics::{add, set},
    random::bytes as random,
};
use crate::{
    Qos,
    calls::{Error, Level, Metadata, NameType, Request, Response, TcpError, TokenError},
    guest::bindings::dunlin::plugin as host,
};

pub fn log(level: Level, line: &str) {
    let level = match level {
        Level::Error => host::log::Level::Error,
        Level::Warn => host::log::Level::Warn,
        Level::Info => host::log::Level::Info,
        Level::Debug => host::log::Level::Debug,
    };
    host::log::write(level, line);
}

pub fn verify_token(key_set: &str, token: &str) -> Result<String, TokenError> {
    host::crypto::verify_token(key_set, token).map_err(|error| match error {
        host::crypto::TokenError::Invalid => TokenError::Invalid,
        host::crypto::TokenError::Expired => TokenError::Expired,
        host::crypto::TokenError::Claims => TokenError::Claims,
        host::crypto::TokenError::Unavailable(why) => TokenError::Unavailable(why),
    })
}

pub fn send(request: &Request) -> Result<Response, Error> {
    let request = host::http::Request {
        method: request.method.clone(),
        url: request.url.clone(),
        headers: request.headers.clone(),
        body: request.body.clone(),
        timeout_ms: request.timeout_ms,
    };
    match host::http::send(&request) {
        Ok(response) => Ok(Response {
            status: response.status,
            headers: response.headers,
            body: response.body,
        }),
        Err(host::http::Error::NotGranted(what)) => Err(Error::NotGranted(what)),
        Err(host::http::Error::TimedOut) => Err(Error::TimedOut),
        Err(host::http::Error::Failed(why)) => Err(Error::Failed(why)),
    }
}

pub fn publish(topic: &str, payload: &[u8], qos: Qos, retain: bool) -> Result<(), String> {
    host::broker::publish(topic, payload, qos.into(), retain)
}

pub fn metadata(index: usize, field: Metadata) -> Option<String> {
    let field = match field {
        Metadata::MessageId => host::metadata::Field::MessageId,
        Metadata::ClientId => host::metadata::Field::ClientId,
        Metadata::Username => host::metadata::Field::Username,
    };
    host::metadata::get(index.try_into().ok()?, field)
}

pub fn alternative_names(name_type: NameType) -> Vec<String> {
    host::client_certificate::alternative_names(match name_type {
        NameType::Dns => host::client_certificate::NameType::Dns,
        NameType::Email => host::client_certificate::NameType::Email,
        NameType::Uri => host::client_certificate::NameType::Uri,
        NameType::Ip => host::client_certificate::NameType::Ip,
    })
}

pub fn decode_sparkplug(index: usize) -> Option<Result<String, ()>> {
    host::sparkplug::decode(index.try_into().ok()?)
}

/// Open TCP connection of the broker.
pub struct Stream(host::tcp::Connection);

impl Stream {
    pub fn connect(name: &str, port: u16, timeout_ms: u32) -> Result<Stream, TcpError> {
        let connection = host::tcp::Connection::connect(name, port, timeout_ms);
        connection.map(Stream).map_err(tcp_error)
    }

    pub fn start_tls(&mut self, timeout_ms: u32) -> Result<(), TcpError> {
        self.0.start_tls(timeout_ms).map_err(tcp_error)
    }

    pub fn write(&mut self, bytes: &[u8], timeout_ms: u32) -> Result<(), TcpError> {
        self.0.write(bytes, timeout_ms).map_err(tcp_error)
    }

    pub fn read(&mut self, max_bytes: u32, timeout_ms: u32) -> Result<Vec<u8>, TcpError> {
        self.0.read(max_bytes, timeout_ms).map_err(tcp_error)
    }
}

fn tcp_error(error: host::tcp::Error) -> TcpError {
    match error {
        host::tcp::Error::NotGranted(what) => TcpError::NotGranted(what),
        host::tcp::Error::TimedOut => TcpError::TimedOut,
        host::tcp::Error::Failed(why) => TcpError::Failed(why),
    }
}

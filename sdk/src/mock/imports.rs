//! Mock implementations of the broker's functions.

use std::time::Duration;

use super::{
    peer::Peer,
    state::{HTTP, Published, TCP, TOKENS, with},
    token,
};
use crate::{
    Qos,
    calls::{Error, Level, Metadata, NameType, Request, Response, TcpError, TokenError},
};

pub(crate) fn log(level: Level, line: &str) {
    eprintln!("{level:?}: {line}");
    with(|broker| broker.lines.push((level, line.to_owned())));
}

pub(crate) fn add(name: &str, amount: u64) {
    with(|broker| *broker.counters.entry(name.to_owned()).or_default() += amount);
}

pub(crate) fn set(name: &str, value: f64) {
    with(|broker| broker.gauges.insert(name.to_owned(), value));
}

pub(crate) fn metadata(index: usize, field: Metadata) -> Option<String> {
    with(|broker| broker.metadata.get(&(index, field)).cloned())
}

pub(crate) fn alternative_names(name_type: NameType) -> Vec<String> {
    with(|broker| {
        let names = broker.alternative_names.iter();
        let names = names.filter(|(found, _)| *found == name_type);
        names.map(|(_, name)| name.clone()).collect()
    })
}

pub(crate) fn fingerprint() -> Option<String> {
    with(|broker| broker.fingerprint.clone())
}

/// Always returns `None`. The real broker decodes a Sparkplug payload with the help of the
/// publisher's retained NBIRTH or DBIRTH message, but the mock retains no messages.
pub(crate) fn decode_sparkplug(_index: usize) -> Option<Result<String, ()>> {
    None
}

pub(crate) fn wall_ms() -> u64 {
    with(|broker| u64::try_from((broker.wall + broker.elapsed()).as_millis()).unwrap_or(u64::MAX))
}

pub(crate) fn monotonic_ns() -> u64 {
    with(|broker| {
        u64::try_from((broker.monotonic + broker.elapsed()).as_nanos()).unwrap_or(u64::MAX)
    })
}

/// Returns pseudo-random bytes that are the same in every test run, except after `real_clock`.
pub(crate) fn random(count: u32) -> Vec<u8> {
    assert!(count <= 4096, "at most 4,096 bytes per call are allowed");
    let mut bytes = Vec::new();
    while bytes.len() < count as usize {
        let number = with(|broker| {
            broker.random += 1;
            broker.random
        });
        bytes.extend(token::hmac(b"random", &number.to_be_bytes()));
    }
    bytes.truncate(count as usize);
    bytes
}

pub(crate) fn verify_password(hash: &str, password: &[u8]) -> Result<bool, String> {
    with(|broker| match broker.passwords.get(hash) {
        Some(expected) => Ok(expected == password),
        None => Err("unknown hash; register it with mock::password".into()),
    })
}

pub(crate) fn verify_token(key_set: &str, token: &str) -> Result<String, TokenError> {
    // Removed from its cell during the call, so that the function itself can use the mock.
    if let Some(mut answer) = TOKENS.take() {
        let answered = answer(key_set, token);
        TOKENS.set(Some(answer));
        return answered;
    }
    let (secret, audiences, now) = with(|broker| {
        (
            broker.keys.get(key_set).cloned(),
            broker.audiences.get(key_set).cloned().unwrap_or_default(),
            broker.wall + broker.elapsed(),
        )
    });
    match secret {
        Some(secret) => token::verify(&secret, &audiences, token, now),
        None => Err(TokenError::Unavailable(format!(
            "unknown key set {key_set}"
        ))),
    }
}

pub(crate) fn hmac_sha256(key: &[u8], data: &[u8]) -> Vec<u8> {
    token::hmac(key, data).to_vec()
}

pub(crate) fn send(request: &Request) -> Result<Response, Error> {
    match HTTP.take() {
        Some(mut answer) => {
            let answered = answer(request);
            HTTP.set(Some(answer));
            answered
        }
        None => Err(Error::NotGranted(
            "no response; set one with mock::http".into(),
        )),
    }
}

pub(crate) fn publish(topic: &str, payload: &[u8], qos: Qos, retain: bool) -> Result<(), String> {
    if topic.is_empty() || topic.contains(['+', '#', '\0']) {
        return Err(format!("invalid topic name: {topic}"));
    }
    let published = Published {
        topic: topic.to_owned(),
        payload: payload.to_vec(),
        qos,
        retain,
    };
    with(|broker| broker.published.push(published));
    Ok(())
}

pub(crate) fn disconnect(client_id: &str) {
    with(|broker| broker.disconnected.push(client_id.to_owned()));
}

pub(crate) fn invalidate() {
    with(|broker| broker.invalidated += 1);
}

/// Open TCP connection to a [`Peer`].
pub(crate) struct Stream(Box<dyn Peer>);

impl Stream {
    pub(crate) fn connect(host: &str, port: u16, _timeout_ms: u32) -> Result<Stream, TcpError> {
        let Some(mut connect) = TCP.take() else {
            return Err(TcpError::NotGranted(
                "no server; set one with mock::tcp".into(),
            ));
        };
        let connected = connect(host, port);
        TCP.set(Some(connect));
        connected.map(Stream)
    }

    pub(crate) fn start_tls(&mut self, _timeout_ms: u32) -> Result<(), TcpError> {
        self.0.start_tls()
    }

    pub(crate) fn write(&mut self, bytes: &[u8], timeout_ms: u32) -> Result<(), TcpError> {
        self.0
            .write(bytes, Duration::from_millis(timeout_ms.into()))
    }

    pub(crate) fn read(&mut self, max_bytes: u32, timeout_ms: u32) -> Result<Vec<u8>, TcpError> {
        self.0
            .read(max_bytes as usize, Duration::from_millis(timeout_ms.into()))
    }
}

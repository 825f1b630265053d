//! The CONNECT exchange with an HTTP proxy (RFC 9110, 9.3.6).
//!
//! `Answer` is the parser, without I/O. It takes one byte at a time, so that no byte is lost that the target has sent
//! through the tunnel.

use std::fmt;
use std::io::{self, ErrorKind};

use http::uri;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::host::Host;

/// Maximum size of the proxy's answer, including interim responses.
const MAX_ANSWER_BYTES: usize = 16 << 10;
/// Maximum number of header fields in a response of the proxy.
const MAX_HEADERS: usize = 64;

/// Host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    pub host: Host,
    pub port: u16,
}

/// Request to a proxy for a connection to a target. It can be used for any number of connections.
#[derive(Clone)]
pub struct Tunnel {
    proxy: Authority,
    target: Authority,
    request: String,
}

/// Reason why there is no tunnel, with its proxy and target.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {target} through the outbound proxy {proxy}: {failure}")]
pub struct TunnelError {
    proxy: Authority,
    target: Authority,
    pub failure: TunnelFailure,
}

/// Reason why a proxy doesn't open a tunnel. Contains no text from the proxy, which could repeat the password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TunnelFailure {
    #[error("the proxy is unreachable ({0}); check `outbound_proxy.address`")]
    Unreachable(String),
    #[error(
        "the proxy has not answered ({0}); check that it accepts this machine and can reach the host"
    )]
    NoAnswer(String),
    #[error("the proxy's answer is not valid HTTP, or too long; check `outbound_proxy.address`")]
    InvalidAnswer,
    /// The proxy has refused with this HTTP status.
    #[error("the proxy answered {}; {}", .0, advice(*.0))]
    Refused(u16),
}

impl Authority {
    /// Parses the address of a proxy: `host:port` or `http://host:port`.
    pub fn of_proxy(text: &str) -> Option<Self> {
        let address = text.trim_prefix("http://").trim_suffix('/');
        let address: uri::Authority = address.parse().ok().filter(|_| !address.contains('@'))?;
        Some(Authority {
            host: Host::parse_canonical(address.host())?,
            port: address.port_u16().filter(|port| *port > 0)?,
        })
    }
}

impl fmt::Display for Authority {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.host, self.port)
    }
}

impl Tunnel {
    pub(super) fn new(proxy: Authority, target: Authority, authorization: Option<&str>) -> Self {
        debug_assert!(Host::parse_canonical(&target.host.to_string()).is_some());
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        request += concat!("User-Agent: dunlin/", env!("CARGO_PKG_VERSION"), "\r\n");
        if let Some(authorization) = authorization {
            request += &format!("Proxy-Authorization: {authorization}\r\n");
        }
        request += "\r\n";
        Tunnel {
            proxy,
            target,
            request,
        }
    }

    /// Returns the address of the proxy.
    pub fn proxy(&self) -> &Authority {
        &self.proxy
    }

    /// Returns the host and port to which the proxy connects.
    pub fn target(&self) -> &Authority {
        &self.target
    }

    /// Adds the proxy and the target to a failure.
    pub(super) fn error(&self, failure: TunnelFailure) -> TunnelError {
        TunnelError {
            proxy: self.proxy.clone(),
            target: self.target.clone(),
            failure,
        }
    }

    /// Turns a connection to the proxy into one to the target, without a time limit.
    ///
    /// # Errors
    /// The stream fails, or the proxy doesn't open the tunnel.
    pub async fn open(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<(), TunnelError> {
        let sent = stream.write_all(self.request.as_bytes()).await;
        sent.map_err(|error| self.error(no_answer(&error)))?;
        let mut answer = Answer::default();
        loop {
            let byte = stream.read_u8().await;
            let byte = byte.map_err(|error| self.error(no_answer(&error)))?;
            if let Some(result) = answer.push(byte) {
                return result.map_err(|failure| self.error(failure));
            }
        }
    }
}

/// Omits the request, which contains the password.
impl fmt::Debug for Tunnel {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Tunnel({} through {})", self.target, self.proxy)
    }
}

/// Part of the proxy's answer that has arrived.
#[derive(Default)]
struct Answer {
    bytes: Vec<u8>,
    /// Start of the current response in `bytes`, after interim responses.
    start: usize,
}

impl Answer {
    /// Adds the next byte. Returns the result of the exchange, or `None` if more bytes are needed.
    fn push(&mut self, byte: u8) -> Option<Result<(), TunnelFailure>> {
        if self.bytes.len() == MAX_ANSWER_BYTES {
            return Some(Err(TunnelFailure::InvalidAnswer));
        }
        self.bytes.push(byte);
        // A response ends with a line. The first bytes are parsed too, because another protocol may never send a line.
        if byte != b'\n' && self.bytes.len() > "HTTP/1.1".len() {
            return None;
        }
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        match (response.parse(&self.bytes[self.start..]), response.code) {
            (Ok(httparse::Status::Partial), _) => None,
            (Ok(_), Some(100 | 102..=199)) => {
                self.start = self.bytes.len();
                None
            }
            // A success has no body, whatever its header says.
            (Ok(_), Some(200..=299)) => Some(Ok(())),
            (Ok(_), Some(status)) => Some(Err(TunnelFailure::Refused(status))),
            (Ok(_), None) | (Err(_), _) => Some(Err(TunnelFailure::InvalidAnswer)),
        }
    }
}

fn no_answer(error: &io::Error) -> TunnelFailure {
    TunnelFailure::NoAnswer(match error.kind() {
        ErrorKind::UnexpectedEof => "it closed the connection".into(),
        _ => error.to_string(),
    })
}

fn advice(status: u16) -> &'static str {
    match status {
        // Tinyproxy answers a wrong password with 401.
        401 | 407 => {
            "check `outbound_proxy.username` and `outbound_proxy.password`, and that it accepts Basic authentication"
        }
        403 => {
            "add the host and port to those that it allows for CONNECT, which is often only port 443, or add the host to \
             `outbound_proxy.no_proxy`"
        }
        500 | 502..=504 => {
            "check that it can resolve and reach the host, or add the host to `outbound_proxy.no_proxy`"
        }
        _ => "check that `outbound_proxy.address` is an HTTP proxy that allows CONNECT",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(answer: &[u8]) -> Option<Result<(), TunnelFailure>> {
        let mut parser = Answer::default();
        answer.iter().find_map(|byte| parser.push(*byte))
    }

    #[test]
    fn answers_open_or_refuse_the_tunnel() {
        let invalid = Some(Err(TunnelFailure::InvalidAnswer));
        let endless = format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(MAX_ANSWER_BYTES));
        let interim = "HTTP/1.1 100 Continue\r\n\r\n";
        for (answer, expected) in [
            ("HTTP/1.0 200 Connection established\r\n\r\n", Some(Ok(()))),
            ("HTTP/1.1 204\nContent-Length: 5\n\n", Some(Ok(()))),
            (&format!("{interim}HTTP/1.1 200 OK\r\n\r\n"), Some(Ok(()))),
            ("HTTP/1.1 200 OK\r\nVia: a\r\n", None),
            (
                "HTTP/1.1 407 No\r\n\r\n",
                Some(Err(TunnelFailure::Refused(407))),
            ),
            ("\x15\x03\x03", invalid.clone()),
            (&endless, invalid.clone()),
            (&interim.repeat(1000), invalid.clone()),
        ] {
            assert_eq!(parse(answer.as_bytes()), expected, "{answer:.60}");
        }
    }

    #[tokio::test]
    async fn the_first_bytes_of_the_target_stay_in_the_stream() {
        let proxy = Authority::of_proxy("proxy.test:3128").unwrap();
        let target = Authority::of_proxy("[fd00::1]:8883").unwrap();
        let tunnel = Tunnel::new(proxy, target, Some("Basic YTpi"));
        let mut stream = tokio::io::join(&b"HTTP/1.1 200 OK\r\n\r\n\r\nhello"[..], Vec::new());
        tunnel.open(&mut stream).await.unwrap();
        let (unread, request) = stream.into_inner();
        assert_eq!(unread, b"\r\nhello");
        let request = String::from_utf8(request).unwrap();
        assert!(request.starts_with("CONNECT [fd00::1]:8883 HTTP/1.1\r\nHost: [fd00::1]:8883\r\n"));
        assert!(request.ends_with("\r\nProxy-Authorization: Basic YTpi\r\n\r\n"));
    }

    #[test]
    fn the_address_of_a_proxy_has_a_host_and_a_port() {
        for text in ["Proxy:3128", "http://proxy:3128", "http://proxy:3128/"] {
            assert_eq!(Authority::of_proxy(text).unwrap().to_string(), "proxy:3128");
        }
        for text in [
            "proxy",
            "proxy:0",
            "https://proxy:1",
            "socks5://proxy:1",
            "http://a:b@proxy:1",
            "proxy:1/x",
            "fd00::1:2",
        ] {
            assert_eq!(Authority::of_proxy(text), None, "{text}");
        }
    }
}

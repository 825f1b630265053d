//! Answers the HTTP request that starts a WebSocket connection (RFC 6455, 4.2).

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::BytesMut;
use httparse::{EMPTY_HEADER, Header, Request, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tungstenite::handshake::derive_accept_key;

use crate::forwarded::{self, ForwardedError};
use crate::settings::WebSocketSettings;
use crate::wrong_protocol::{ExpectedProtocol, detect_wrong_protocol};

/// Maximum length of the request line and headers of an upgrade request.
const MAX_HEAD_BYTES: usize = 8 * 1024;
const MAX_HEADERS: usize = 64;
/// Buffer size for reading the upgrade request. Most upgrade requests of browsers are smaller.
const READ_BYTES: usize = 1024;

/// Supported WebSocket subprotocols. MQTT 3.1.1 and 5 use `mqtt` [MQTT-6.0.0-3]. Older clients of MQTT 3.1 use
/// `mqttv3.1`.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// Result of a successful WebSocket upgrade.
pub(crate) struct Upgraded {
    /// Data that the client has sent directly after the upgrade request.
    pub received: BytesMut,
    /// Address of the client as reported by a trusted HTTP proxy. `None` if no such proxy has forwarded the request.
    pub client: Result<Option<SocketAddr>, ForwardedError>,
    /// Whether the request has a header that HTTP proxies add, such as `Via`. The proxy need not be trusted.
    pub is_forwarded: bool,
    /// Whether the request came from a web page whose origin is neither explicitly allowed nor that of this listener.
    pub is_cross_origin: bool,
}

/// Reads and answers the WebSocket upgrade request of a client. `peer` is the address of the client or of an HTTP
/// proxy.
///
/// # Errors
/// The request was refused and the client has received an HTTP error, or the connection failed.
pub(crate) async fn upgrade(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    settings: &WebSocketSettings,
    peer: Option<IpAddr>,
) -> Result<Upgraded, UpgradeError> {
    let mut received = BytesMut::new();
    let head = read_head(stream, &mut received).await;
    if head.is_err() && received.is_empty() {
        return Err(UpgradeError::NoData);
    }
    let answer = match head? {
        Ok(length) => {
            let answer = check_request(&received[..length], settings, peer);
            let _ = received.split_to(length);
            answer
        }
        Err(refusal) => Err(refusal),
    };
    let text = answer
        .as_ref()
        .map_or_else(|refusal| refusal.response(), GrantedUpgrade::response);
    stream.write_all(text.as_bytes()).await?;
    stream.flush().await?;
    match answer {
        Err(refusal) => {
            stream.shutdown().await?;
            Err(UpgradeError::Refused(refusal))
        }
        Ok(accepted) => Ok(Upgraded {
            // The remaining data is copied, so that the larger buffer of the request can be released.
            received: BytesMut::from(&received[..]),
            client: accepted.client,
            is_forwarded: accepted.is_forwarded,
            is_cross_origin: accepted.is_cross_origin,
        }),
    }
}

/// Accepts an upgrade request that another HTTP server has read. Returns the headers of the response, whose status is
/// 101.
///
/// # Errors
/// The request is not a WebSocket upgrade for MQTT.
pub fn accept_upgrade<'h>(
    headers: impl Iterator<Item = (&'h str, &'h [u8])>,
) -> Result<Vec<(&'static str, String)>, UpgradeRefusal> {
    let headers: Vec<_> = headers
        .map(|(name, value)| Header { name, value })
        .collect();
    let headers = Headers(&headers);
    check_upgrade(&headers)?;
    Ok(accept(&headers)?.headers())
}

/// Reads an HTTP request until the end of its headers, and returns the length up to there. Stops early if the data is
/// not HTTP, such as MQTT without WebSocket.
async fn read_head(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<Result<usize, UpgradeRefusal>> {
    loop {
        // The four bytes that end the headers may be split between two reads, so the last three bytes are searched
        // again.
        let searched = received.len().saturating_sub(3);
        received.reserve(READ_BYTES);
        if stream.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !received[0].is_ascii_uppercase() {
            let advice = detect_wrong_protocol(ExpectedProtocol::WebSocket, received);
            return Ok(Err(
                advice.map_or(UpgradeRefusal::NotHttp, UpgradeRefusal::WrongProtocol)
            ));
        }
        let end = received[searched..]
            .windows(4)
            .position(|window| window == b"\r\n\r\n");
        match end.map(|position| searched + position + 4) {
            Some(length) if length <= MAX_HEAD_BYTES => return Ok(Ok(length)),
            None if received.len() <= MAX_HEAD_BYTES => {}
            _ => return Ok(Err(UpgradeRefusal::HeadTooLong)),
        }
    }
}

/// An accepted upgrade request, with the data for the response.
#[derive(Debug)]
struct GrantedUpgrade {
    accept_key: String,
    subprotocol: Option<&'static str>,
    client: Result<Option<SocketAddr>, ForwardedError>,
    is_forwarded: bool,
    is_cross_origin: bool,
}

impl GrantedUpgrade {
    fn headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("Upgrade", "websocket".to_owned()),
            ("Connection", "Upgrade".to_owned()),
            ("Sec-WebSocket-Accept", self.accept_key.clone()),
        ];
        let subprotocol = self.subprotocol.map(str::to_owned);
        headers.extend(subprotocol.map(|name| ("Sec-WebSocket-Protocol", name)));
        headers
    }

    fn response(&self) -> String {
        let headers = self.headers().into_iter();
        let lines = headers.map(|(name, value)| format!("{name}: {value}\r\n"));
        format!(
            "HTTP/1.1 101 Switching Protocols\r\n{}\r\n",
            lines.collect::<String>()
        )
    }
}

fn check_request(
    head: &[u8],
    settings: &WebSocketSettings,
    peer: Option<IpAddr>,
) -> Result<GrantedUpgrade, UpgradeRefusal> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut request = Request::new(&mut headers);
    match request.parse(head) {
        Ok(Status::Complete(_)) => {}
        Err(httparse::Error::TooManyHeaders) => return Err(UpgradeRefusal::HeadTooLong),
        Ok(Status::Partial) | Err(_) => return Err(UpgradeRefusal::NotHttp),
    }
    if request.method != Some("GET") {
        return Err(UpgradeRefusal::Method);
    }
    let target = request.path.unwrap_or_default();
    let path = target.split_once('?').map_or(target, |(path, _query)| path);
    if !settings
        .paths
        .iter()
        .any(|known| known == path || known == "*")
    {
        return Err(UpgradeRefusal::Path);
    }
    let headers = Headers(request.headers);
    if request.version != Some(1) {
        return Err(UpgradeRefusal::NotAnUpgrade);
    }
    check_upgrade(&headers)?;
    check_origin(&headers, settings)?;
    let mut names = headers.0.iter().map(|header| header.name);
    let is_forwarded = names.any(forwarded::is_forwarding_header);
    let client = peer.filter(|_| is_forwarded).map_or(Ok(None), |peer| {
        let values = headers.named("x-forwarded-for").map(|header| header.value);
        forwarded::client_address(peer, &values.collect::<Vec<_>>(), &settings.proxies)
    });
    Ok(GrantedUpgrade {
        client,
        is_forwarded,
        is_cross_origin: settings.allowed_origins.is_none() && is_cross_origin(&headers),
        ..accept(&headers)?
    })
}

fn check_upgrade(headers: &Headers<'_>) -> Result<(), UpgradeRefusal> {
    let is_upgrade =
        headers.has_token("upgrade", "websocket") && headers.has_token("connection", "upgrade");
    if is_upgrade {
        Ok(())
    } else {
        Err(UpgradeRefusal::NotAnUpgrade)
    }
}

fn accept(headers: &Headers<'_>) -> Result<GrantedUpgrade, UpgradeRefusal> {
    if headers.first("sec-websocket-version") != Some("13") {
        return Err(UpgradeRefusal::Version);
    }
    let key = headers
        .first("sec-websocket-key")
        .filter(|key| is_valid_key(key))
        .ok_or(UpgradeRefusal::Key)?;
    Ok(GrantedUpgrade {
        accept_key: derive_accept_key(key.as_bytes()),
        subprotocol: subprotocol(headers)?,
        client: Ok(None),
        is_forwarded: false,
        is_cross_origin: false,
    })
}

fn check_origin(headers: &Headers<'_>, settings: &WebSocketSettings) -> Result<(), UpgradeRefusal> {
    let (Some(allowed), true) = (&settings.allowed_origins, headers.has("origin")) else {
        return Ok(());
    };
    let origin = headers.first("origin").unwrap_or_default();
    if allowed
        .iter()
        .any(|allowed| allowed.eq_ignore_ascii_case(origin))
    {
        Ok(())
    } else {
        Err(UpgradeRefusal::Origin)
    }
}

/// Whether the request comes from a web page of another origin. A page of the same origin is only recognized if the
/// Host header contains an IP address or `localhost`, because other names may belong to an attacker.
fn is_cross_origin(headers: &Headers<'_>) -> bool {
    let host = headers.first("host").unwrap_or_default();
    let origin = headers.first("origin").unwrap_or_default();
    headers.has("origin") && !(is_ip_or_localhost(host) && is_same_origin(origin, host))
}

/// Whether the value of `Sec-WebSocket-Key` consists of 16 base64-encoded bytes (RFC 6455, 4.1).
fn is_valid_key(key: &str) -> bool {
    let digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
    key.strip_suffix("==")
        .is_some_and(|key| key.len() == 22 && key.bytes().all(digit))
}

/// Selects the first supported subprotocol that the client offers. Returns `None` if the client doesn't offer any
/// subprotocol.
fn subprotocol(headers: &Headers<'_>) -> Result<Option<&'static str>, UpgradeRefusal> {
    let mut offered = headers.tokens("sec-websocket-protocol").peekable();
    if offered.peek().is_none() {
        return Ok(None);
    }
    offered
        .find_map(|offer| SUBPROTOCOLS.into_iter().find(|known| *known == offer))
        .map(Some)
        .ok_or(UpgradeRefusal::Subprotocol)
}

struct Headers<'a>(&'a [Header<'a>]);

impl<'a> Headers<'a> {
    fn named(&self, name: &str) -> impl Iterator<Item = &'a Header<'a>> {
        self.0
            .iter()
            .filter(move |header| header.name.eq_ignore_ascii_case(name))
    }

    fn has(&self, name: &str) -> bool {
        self.named(name).next().is_some()
    }

    /// Returns the value of the first header with this name, if the value is valid UTF-8.
    fn first(&self, name: &str) -> Option<&'a str> {
        let header = self.named(name).next()?;
        std::str::from_utf8(header.value).ok().map(str::trim_ascii)
    }

    /// Returns the elements of a comma-separated header value. The list may be split across several headers with this
    /// name (RFC 9110, 5.3).
    fn tokens(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.named(name)
            .filter_map(|header| std::str::from_utf8(header.value).ok())
            .flat_map(|value| value.split(','))
            .map(str::trim_ascii)
            .filter(|token| !token.is_empty())
    }

    fn has_token(&self, name: &str, token: &str) -> bool {
        self.tokens(name)
            .any(|found| found.eq_ignore_ascii_case(token))
    }
}

/// Reason for refusing a WebSocket upgrade request. Determines the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeRefusal {
    /// The data is not an HTTP request.
    NotHttp,
    /// The client uses another protocol than this port expects, such as MQTT without WebSocket. Contains advice for the
    /// operator.
    WrongProtocol(&'static str),
    /// The request exceeds 8 KiB or has more than 64 headers.
    HeadTooLong,
    /// The method is not GET.
    Method,
    /// The client has requested a path at which MQTT is not available.
    Path,
    /// The request is not a WebSocket upgrade, or doesn't use HTTP/1.1.
    NotAnUpgrade,
    /// The origin of the web page is not allowed.
    Origin,
    /// The WebSocket version is not 13.
    Version,
    /// `Sec-WebSocket-Key` is missing or invalid.
    Key,
    /// The client offers subprotocols, but neither `mqtt` nor `mqttv3.1`.
    Subprotocol,
}

impl UpgradeRefusal {
    fn status(self) -> &'static str {
        match self {
            Self::NotHttp | Self::WrongProtocol(_) | Self::Key | Self::Subprotocol => {
                "400 Bad Request"
            }
            Self::Origin => "403 Forbidden",
            Self::Path => "404 Not Found",
            Self::Method => "405 Method Not Allowed\r\nAllow: GET",
            Self::NotAnUpgrade => {
                "426 Upgrade Required\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13"
            }
            Self::Version => "426 Upgrade Required\r\nSec-WebSocket-Version: 13",
            Self::HeadTooLong => "431 Request Header Fields Too Large",
        }
    }

    /// Returns why the upgrade was refused, as text for display.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotHttp => "not an HTTP request",
            Self::WrongProtocol(advice) => advice,
            Self::HeadTooLong => "the request exceeds 8 KiB or 64 headers",
            Self::Method => "only GET can be upgraded",
            Self::Path => "MQTT is not available at this path",
            Self::NotAnUpgrade => {
                "this port only accepts MQTT over WebSocket, but the request is not an upgrade"
            }
            Self::Origin => "web pages of this origin are not allowed to connect",
            Self::Version => "only WebSocket version 13 is supported",
            Self::Key => "Sec-WebSocket-Key is missing or malformed",
            Self::Subprotocol => "the client must offer the subprotocol mqtt or mqttv3.1",
        }
    }

    fn response(self) -> String {
        let (status, reason) = (self.status(), self.reason());
        format!(
            "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Type: text/plain\r\n\
             Content-Length: {}\r\n\r\n{reason}\n",
            reason.len() + 1
        )
    }
}

/// Reason for the failure of a WebSocket upgrade.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The connection was closed or failed before the client sent anything.
    #[error("WebSocket: the client closed the connection without sending anything")]
    NoData,
    /// The request was refused, and the client received an HTTP error.
    #[error("WebSocket: {}", .0.reason())]
    Refused(UpgradeRefusal),
    /// The connection was closed or failed.
    #[error("WebSocket: {}", describe_io(.0))]
    Io(#[from] io::Error),
}

fn describe_io(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "the connection was closed before the end of the request".into();
    }
    error.to_string()
}

/// Whether a Host header contains an IP address or `localhost`, with or without a port. Other names may belong to an
/// attacker who makes them resolve to this machine (DNS rebinding), so that a page in a local browser can reach
/// servers that only listen there.
pub fn is_ip_or_localhost(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

/// Whether the Origin and Host headers of a request contain the same host and port. The scheme is not compared.
pub fn is_same_origin(origin: &str, host: &str) -> bool {
    let from = origin.split_once("://").map(|(_, from)| from);
    from.is_some_and(|from| from.eq_ignore_ascii_case(host))
}

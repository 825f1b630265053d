//! Answers the HTTP request that starts a WebSocket connection (RFC 6455, 4.2).

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::{Buf, BytesMut};
use http::header::{HOST, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tungstenite::error::{Error, ProtocolError};
use tungstenite::handshake::machine::TryParse;
use tungstenite::handshake::server::create_response_with_body;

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
    let request = read_request(stream, &mut received).await;
    if request.is_err() && received.is_empty() {
        return Err(UpgradeError::NoData);
    }
    let accepted = request?.and_then(|request| Ok((check_request(&request, settings)?, request)));
    let text = match &accepted {
        Ok((fields, _)) => switching_protocols(fields),
        Err(refusal) => refusal.response(),
    };
    stream.write_all(text.as_bytes()).await?;
    stream.flush().await?;
    let request = match accepted {
        Ok((_, request)) => request,
        Err(refusal) => {
            stream.shutdown().await?;
            return Err(UpgradeError::Refused(refusal));
        }
    };
    let headers = request.headers();
    let mut names = headers.keys().map(|name| name.as_str());
    let is_forwarded = names.any(forwarded::is_forwarding_header);
    let client = peer.filter(|_| is_forwarded).map_or(Ok(None), |peer| {
        let values = headers.get_all("x-forwarded-for").iter();
        let values = Vec::from_iter(values.map(HeaderValue::as_bytes));
        forwarded::client_address(peer, &values, &settings.proxies)
    });
    Ok(Upgraded {
        // The remaining data is copied, so that the larger buffer of the request can be released.
        received: BytesMut::from(&received[..]),
        client,
        is_forwarded,
        is_cross_origin: settings.allowed_origins.is_none() && is_cross_origin(headers),
    })
}

/// Accepts an upgrade request. Returns the headers of the response, whose status is 101.
///
/// # Errors
/// The request is not a WebSocket upgrade for MQTT.
pub fn accept_upgrade<T>(request: &Request<T>) -> Result<HeaderMap, UpgradeRefusal> {
    let (mut response, ()) = create_response_with_body(request, || ())?.into_parts();
    if let Some(name) = subprotocol(request.headers())? {
        let name = HeaderValue::from_static(name);
        response.headers.insert(SEC_WEBSOCKET_PROTOCOL, name);
    }
    Ok(response.headers)
}

/// Reads an HTTP request until the end of its headers, and leaves what follows in `received`. Stops early if the data is
/// not HTTP, such as MQTT without WebSocket.
async fn read_request(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<Result<Request<()>, UpgradeRefusal>> {
    while received.len() <= MAX_HEAD_BYTES {
        let searched = received.len();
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
        // Parsing once per line keeps a request cheap that arrives byte by byte.
        if !received[searched..].contains(&b'\n') {
            continue;
        }
        match Request::<()>::try_parse(received) {
            Ok(None) => {}
            Ok(Some((length, _))) if length > MAX_HEAD_BYTES => break,
            Ok(Some((length, request))) => {
                received.advance(length);
                return Ok(Ok(request));
            }
            Err(error) => return Ok(Err(error.into())),
        }
    }
    Ok(Err(UpgradeRefusal::HeadTooLong))
}

/// Returns the headers of the response to a request that a listener accepts.
fn check_request(
    request: &Request<()>,
    settings: &WebSocketSettings,
) -> Result<HeaderMap, UpgradeRefusal> {
    if request.headers().len() > MAX_HEADERS {
        return Err(UpgradeRefusal::HeadTooLong);
    }
    let path = request.uri().path();
    let mut paths = settings.paths.iter();
    if !paths.any(|known| known == path || known == "*") {
        return Err(UpgradeRefusal::Path);
    }
    let fields = accept_upgrade(request)?;
    if let Some(allowed) = &settings.allowed_origins
        && let Some(origin) = request.headers().get(ORIGIN)
        && !allowed
            .iter()
            .any(|known| known.eq_ignore_ascii_case(text_of(origin)))
    {
        return Err(UpgradeRefusal::Origin);
    }
    Ok(fields)
}

/// Encodes the response to an accepted request. tungstenite would write the names in lower case, but the firmware of a
/// device may search for the spelling of the RFC.
fn switching_protocols(fields: &HeaderMap) -> String {
    let key = text_of(&fields[SEC_WEBSOCKET_ACCEPT]);
    let mut text = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {key}\r\n"
    );
    if let Some(name) = fields.get(SEC_WEBSOCKET_PROTOCOL) {
        text += &format!("Sec-WebSocket-Protocol: {}\r\n", text_of(name));
    }
    text + "\r\n"
}

/// Whether the request comes from a web page of another origin. A page of the same origin is only recognized if the
/// Host header contains an IP address or `localhost`, because other names may belong to an attacker.
fn is_cross_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).map_or("", text_of);
    let origin = headers.get(ORIGIN).map(text_of);
    origin.is_some_and(|origin| !(is_ip_or_localhost(host) && is_same_origin(origin, host)))
}

/// Selects the first supported subprotocol that the client offers. Returns `None` if the client doesn't offer any
/// subprotocol.
fn subprotocol(headers: &HeaderMap) -> Result<Option<&'static str>, UpgradeRefusal> {
    // The list may be split across several headers (RFC 9110, 5.3).
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().map(text_of);
    let names = lists.flat_map(|list| list.split(',')).map(str::trim_ascii);
    let mut offered = names.filter(|name| !name.is_empty()).peekable();
    if offered.peek().is_none() {
        return Ok(None);
    }
    offered
        .find_map(|offer| SUBPROTOCOLS.into_iter().find(|known| *known == offer))
        .map(Some)
        .ok_or(UpgradeRefusal::Subprotocol)
}

/// Returns the value of a header, or an empty text if it is not UTF-8.
fn text_of(value: &HeaderValue) -> &str {
    str::from_utf8(value.as_bytes()).unwrap_or_default()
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

impl From<Error> for UpgradeRefusal {
    fn from(error: Error) -> Self {
        match error {
            Error::Capacity(_) => Self::HeadTooLong,
            Error::Protocol(ProtocolError::WrongHttpMethod) => Self::Method,
            Error::Protocol(
                ProtocolError::WrongHttpVersion
                | ProtocolError::MissingConnectionUpgradeHeader
                | ProtocolError::MissingUpgradeWebSocketHeader,
            ) => Self::NotAnUpgrade,
            Error::Protocol(ProtocolError::MissingSecWebSocketVersionHeader) => Self::Version,
            Error::Protocol(
                ProtocolError::MissingSecWebSocketKey | ProtocolError::InvalidSecWebSocketKey,
            ) => Self::Key,
            _ => Self::NotHttp,
        }
    }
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

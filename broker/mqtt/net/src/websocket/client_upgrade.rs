//! Sends the HTTP request that starts a WebSocket connection (RFC 6455, 4.1).

use bytes::BytesMut;
use httparse::{EMPTY_HEADER, Response, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tungstenite::handshake::client::generate_key;
use tungstenite::handshake::derive_accept_key;

/// Reason why a server did not switch to WebSocket.
#[derive(Debug, thiserror::Error)]
pub enum WebSocketError {
    #[error("the WebSocket upgrade failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("the server closed the connection during the WebSocket upgrade")]
    Closed,
    #[error("the response to the WebSocket upgrade is too long")]
    TooLong,
    #[error("the server did not respond with HTTP, which WebSocket requires: {0}")]
    NotHttp(httparse::Error),
    /// The server refused the upgrade. Contains the requested path, and the status code and reason phrase of the
    /// response.
    #[error("the server refused the WebSocket upgrade at {0}: {1} {2}")]
    Refused(String, u16, String),
    #[error("the server sent an invalid Sec-WebSocket-Accept header")]
    InvalidAccept,
}

/// Maximum length of the status line and headers in the server's response.
const MAX_HEAD_BYTES: usize = 16 * 1024;
const MAX_HEADERS: usize = 64;

/// Requests a WebSocket upgrade for MQTT. Returns data that followed the response.
///
/// # Errors
/// The server refused the upgrade, or the connection failed.
pub(crate) async fn request_upgrade(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    authority: &str,
    path: &str,
) -> Result<BytesMut, WebSocketError> {
    let key = generate_key();
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {authority}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: {key}\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut received = BytesMut::new();
    loop {
        if stream.read_buf(&mut received).await? == 0 {
            return Err(WebSocketError::Closed);
        }
        if let Some(length) = parse_response(&received, path, &derive_accept_key(key.as_bytes()))? {
            let _ = received.split_to(length);
            return Ok(received);
        }
        if received.len() > MAX_HEAD_BYTES {
            return Err(WebSocketError::TooLong);
        }
    }
}

/// Returns the length of the server's response if it accepts the upgrade, or `None` if the response is incomplete.
fn parse_response(
    received: &[u8],
    path: &str,
    accept_key: &str,
) -> Result<Option<usize>, WebSocketError> {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut response = Response::new(&mut headers);
    let parsed = response.parse(received);
    let Status::Complete(length) = parsed.map_err(WebSocketError::NotHttp)? else {
        return Ok(None);
    };
    if response.code != Some(101) {
        let (code, reason) = (response.code.unwrap_or(0), response.reason.unwrap_or(""));
        return Err(WebSocketError::Refused(path.into(), code, reason.into()));
    }
    let accepts = response.headers.iter().any(|header| {
        header.name.eq_ignore_ascii_case("Sec-WebSocket-Accept")
            && header.value == accept_key.as_bytes()
    });
    if accepts {
        Ok(Some(length))
    } else {
        Err(WebSocketError::InvalidAccept)
    }
}

#[cfg(test)]
mod tests {
    use super::parse_response;

    #[test]
    fn only_valid_responses_are_accepted() {
        let answer = b"HTTP/1.1 101 Switching Protocols\r\nsec-websocket-accept: k\r\n\r\n\x82\x00";
        assert_eq!(
            parse_response(answer, "/", "k").unwrap(),
            Some(answer.len() - 2)
        );
        assert_eq!(parse_response(&answer[..40], "/", "k").unwrap(), None);
        assert!(parse_response(answer, "/", "other").is_err());
        let refused = parse_response(b"HTTP/1.1 404 Not Found\r\n\r\n", "/x", "k");
        assert_eq!(
            refused.unwrap_err().to_string(),
            "the server refused the WebSocket upgrade at /x: 404 Not Found"
        );
        assert!(parse_response(b"\x20\x02\x00\x01", "/", "k").is_err());
    }
}

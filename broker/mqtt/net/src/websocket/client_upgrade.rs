//! Sends the HTTP request that starts a WebSocket connection (RFC 6455, 4.1).

use bytes::BytesMut;
use http::header::{SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderValue, StatusCode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tungstenite::client::IntoClientRequest;
use tungstenite::handshake::client::{Response, generate_request};
use tungstenite::handshake::derive_accept_key;
use tungstenite::handshake::machine::TryParse;

/// Reason why a server did not switch to WebSocket.
#[derive(Debug, thiserror::Error)]
pub enum WebSocketError {
    #[error("the WebSocket upgrade failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("the server closed the connection during the WebSocket upgrade")]
    Closed,
    #[error("the response to the WebSocket upgrade is too long")]
    TooLong,
    #[error("the host or the path is not valid for WebSocket: {0}")]
    InvalidUrl(tungstenite::Error),
    #[error("the server did not respond with HTTP/1.1, which WebSocket requires: {0}")]
    NotHttp(tungstenite::Error),
    /// The server refused the upgrade. Contains the requested path, and the status of the response.
    #[error("the server refused the WebSocket upgrade at {0}: {1}")]
    Refused(String, StatusCode),
    #[error("the server sent an invalid Sec-WebSocket-Accept header")]
    InvalidAccept,
}

/// Maximum length of the status line and headers in the server's response.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// Requests a WebSocket upgrade for MQTT. Returns data that followed the response.
///
/// # Errors
/// The server refused the upgrade, or the connection failed.
pub(crate) async fn request_upgrade(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    authority: &str,
    path: &str,
) -> Result<BytesMut, WebSocketError> {
    let url = format!("ws://{authority}{path}");
    let mut request = url
        .into_client_request()
        .map_err(WebSocketError::InvalidUrl)?;
    let subprotocol = HeaderValue::from_static("mqtt");
    request
        .headers_mut()
        .insert(SEC_WEBSOCKET_PROTOCOL, subprotocol);
    let (request, key) = generate_request(request).map_err(WebSocketError::InvalidUrl)?;
    stream.write_all(&request).await?;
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
    let parsed = Response::try_parse(received).map_err(WebSocketError::NotHttp)?;
    let Some((length, response)) = parsed else {
        return Ok(None);
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(WebSocketError::Refused(path.into(), response.status()));
    }
    match response.headers().get(SEC_WEBSOCKET_ACCEPT) {
        Some(key) if key == accept_key => Ok(Some(length)),
        _ => Err(WebSocketError::InvalidAccept),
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

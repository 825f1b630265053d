//! TLS handshakes on the admin address, and the response to clients that omit them.

use dunlin_api::{Error, ErrorCode};
use dunlin_net::{ReadinessSource, Stream, Tls, TlsError, accept_tls};
use hyper::header::{CONNECTION, HeaderValue};
use serde_json::json;
use tokio::net::TcpStream;

use crate::http::reply::{self, BufferedReply};

/// First byte that a TLS client sends (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// Performs the TLS handshake if the address has `tls` and the client begins one. Returns the stream, and whether the
/// client uses TLS.
///
/// # Errors
/// The handshake failed.
pub async fn negotiate(socket: TcpStream, tls: Option<&Tls>) -> Result<(Stream, bool), TlsError> {
    let plain = |socket| Stream::Tcp(socket, ReadinessSource::Runtime);
    if let Some(tls) = tls {
        let mut first = [0];
        socket.peek(&mut first).await?;
        if first == [HANDSHAKE_RECORD] {
            // Otherwise, the first response would wait until the client has acknowledged the session ticket.
            socket.set_nodelay(true)?;
            return Ok((accept_tls(plain(socket), tls).await?, true));
        }
    }
    Ok((plain(socket), false))
}

/// Returns the response to a plain request on an address with TLS. A redirect would hide that a client sends its token
/// unencrypted.
pub fn refuse_plain_http() -> BufferedReply {
    let error = "this address serves only HTTPS, because admin.tls is set: use https:// in the URL, or \
                 --admin https://HOST:PORT with commands";
    let code = ErrorCode::InvalidRequest;
    let body = json!(Error::new(code, error)).to_string();
    let mut reply = reply::with_body(reply::status_of(code), "application/json", body.into());
    let close = HeaderValue::from_static("close");
    reply.headers_mut().insert(CONNECTION, close);
    reply
}

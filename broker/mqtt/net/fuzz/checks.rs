//! Checks for arbitrary network input. The fuzz targets run them with generated input, the test `corpus` with the
//! committed corpus. The checks of listeners perform a handshake over a pair of sockets.

use std::cell::RefCell;
use std::io::{self, Cursor, Read, Write};
use std::os::unix::net::UnixStream as StdUnixStream;

use dunlin_net::client::{Authority, Host, OutboundProxy};
use dunlin_net::{
    AcceptedConnection, HandshakeError, ListenAddress, ListenerSettings, Peer, Stream, Transport,
    WebSocketSettings, handshake,
};
use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::runtime::{Builder, Runtime};
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Message, WebSocket};

/// The answer of an outbound proxy may only open a tunnel with a status of 2xx, and must end with an empty line.
pub fn tunnel_answer(bytes: &[u8]) {
    let settings = OutboundProxy::new(Authority::of_proxy("proxy.test:1").expect("an address"));
    let tunnel = settings.tunnel(&Host::Name("far.test".into()), 1);
    let tunnel = tunnel.expect("a tunnel");
    let mut proxy = tokio::io::join(bytes, tokio::io::sink());
    let runtime = Builder::new_current_thread().build().expect("a runtime");
    if runtime.block_on(tunnel.open(&mut proxy)).is_ok() {
        let answer = &bytes[..bytes.len() - proxy.reader().len()];
        assert!(answer.windows(2).any(|pair| pair == b" 2"));
        assert!(answer.ends_with(b"\n\r\n") || answer.ends_with(b"\n\n"));
    }
}

/// Reading a PROXY header must consume exactly the header, and accept every header within the size limits that the
/// reference parser, the crate `proxy-header`, accepts. Only version 1 headers without a space after `PROXY` are
/// refused nevertheless.
pub fn proxy_header(bytes: &[u8]) {
    let mut settings = plain_settings();
    settings.proxy_protocol = true;
    let whole = ProxyHeader::parse(bytes, ParseConfig::default()).map(|(_, length)| length);
    let outcome = run_handshake(&settings, bytes, bytes.len());
    match (&outcome.handshake, whole) {
        (Ok(_), Ok(length)) => assert_eq!(outcome.payload, &bytes[length..]),
        (Ok(_), Err(error)) => panic!("understood what is {error}"),
        (Err(error), Ok(length)) => {
            let bound = if bytes.starts_with(b"PROXY") {
                107
            } else {
                16 + 4096
            };
            let strict = bytes.starts_with(b"PROXY") && !bytes.starts_with(b"PROXY ");
            assert!(length > bound || strict, "{error}");
        }
        (Err(_), Err(_)) => {}
    }
}

const REQUEST: &[u8] = b"GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
    Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";

/// The payload decoded from WebSocket frames must not depend on how the input is split, and must match that of another
/// implementation, tungstenite. The first byte of the input is the size of the pieces in which the rest is sent.
pub fn websocket_frames(bytes: &[u8]) {
    let Some((piece, frames)) = bytes.split_first() else {
        return;
    };
    let mut settings = plain_settings();
    settings.websocket = Some(WebSocketSettings::default());
    let sent = [REQUEST, frames].concat();
    let whole = run_handshake(&settings, &sent, sent.len());
    let pieces = run_handshake(&settings, &sent, usize::from(*piece).max(1));
    assert!(whole.handshake.is_ok() && pieces.handshake.is_ok());
    assert_eq!(whole.payload, pieces.payload);
    assert_eq!(whole.end, pieces.end);
    // tungstenite only returns complete messages, so it may return less payload than this crate.
    assert!(whole.payload.starts_with(&decode_with_tungstenite(frames)));
}

/// Every complete WebSocket upgrade request must be answered, whether it is accepted or refused.
pub fn websocket_request(bytes: &[u8]) {
    let mut settings = plain_settings();
    settings.websocket = Some(WebSocketSettings::default());
    let outcome = run_handshake(&settings, bytes, bytes.len());
    let status = outcome.answer.get(..13).unwrap_or_default();
    match outcome.handshake {
        Ok(_) => assert_eq!(status, b"HTTP/1.1 101 "),
        Err(_) if status.is_empty() => {
            assert!(!bytes.windows(4).any(|window| window == b"\r\n\r\n"));
        }
        Err(_) => assert!(status.starts_with(b"HTTP/1.1 4"), "{status:?}"),
    }
}

fn plain_settings() -> ListenerSettings {
    ListenerSettings::new(ListenAddress::any(0))
}

struct Outcome {
    handshake: Result<Peer, HandshakeError>,
    /// Data that the server reads after the handshake.
    payload: Vec<u8>,
    /// Error with which the server's stream ended after the handshake. `None` if the stream ended normally.
    end: Option<io::ErrorKind>,
    /// Data that the client receives, such as the response to an upgrade request.
    answer: Vec<u8>,
}

/// Performs a handshake with a client that sends `bytes` in pieces of `piece` bytes and then nothing more.
fn run_handshake(settings: &ListenerSettings, bytes: &[u8], piece: usize) -> Outcome {
    thread_local! {
        static RUNTIME: RefCell<Runtime> = RefCell::new(
            Builder::new_current_thread().enable_all().build().expect("a runtime"),
        );
    }
    RUNTIME
        .with_borrow(|runtime| runtime.block_on(run_handshake_on_runtime(settings, bytes, piece)))
}

async fn run_handshake_on_runtime(
    settings: &ListenerSettings,
    bytes: &[u8],
    piece: usize,
) -> Outcome {
    let transport = Transport::load(settings).expect("settings that work");
    let (near, far) = StdUnixStream::pair().expect("a pair of sockets");
    far.set_nonblocking(true).expect("a socket");
    let mut client = UnixStream::from_std(far).expect("a socket");
    let accepted = AcceptedConnection::try_from(near).expect("a socket");
    let sending = async {
        for piece in bytes.chunks(piece.max(1)) {
            // Errors are ignored, because the server may have closed the connection.
            let _ = client.write_all(piece).await;
            tokio::task::yield_now().await;
        }
        let _ = client.shutdown().await;
        let mut answer = Vec::new();
        let _ = client.read_to_end(&mut answer).await;
        answer
    };
    let serving = async {
        match handshake(accepted, &transport).await {
            Ok((stream, peer)) => (Ok(peer), read(stream).await),
            Err(error) => (Err(error), (Vec::new(), None)),
        }
    };
    let (answer, (handshake, (payload, end))) = tokio::join!(sending, serving);
    Outcome {
        handshake,
        payload,
        end,
        answer,
    }
}

async fn read(mut stream: Stream) -> (Vec<u8>, Option<io::ErrorKind>) {
    let mut payload = Vec::new();
    let result = stream.read_to_end(&mut payload).await;
    (payload, result.err().map(|error| error.kind()))
}

/// Decodes WebSocket frames with tungstenite. Returns the binary messages before the first error, close frame or text
/// message.
fn decode_with_tungstenite(frames: &[u8]) -> Vec<u8> {
    struct Peer<'a>(Cursor<&'a [u8]>);
    impl Read for Peer<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            Read::read(&mut self.0, buf)
        }
    }
    impl Write for Peer<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let config = WebSocketConfig::default()
        .max_frame_size(Some(1 << 20))
        .max_message_size(Some(1 << 20));
    let peer = Peer(Cursor::new(frames));
    let mut websocket = WebSocket::from_raw_socket(peer, Role::Server, Some(config));
    let mut payload = Vec::new();
    loop {
        match websocket.read() {
            Ok(Message::Binary(message)) => payload.extend_from_slice(&message),
            Ok(Message::Ping(_) | Message::Pong(_)) => {}
            Ok(_) | Err(_) => return payload,
        }
    }
}

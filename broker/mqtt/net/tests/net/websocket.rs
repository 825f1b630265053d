//! Tests of WebSocket upgrades and frames.

mod upgrades;

use dunlin_net::{Protocol, Stream, WebSocketSettings};
use futures_util::{FutureExt, SinkExt, StreamExt};
use rustls::version::TLS13;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::handshake::client::Request;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::authority::Authority;
use crate::server::{Server, exchange_bytes, read_before_runtime, settings, with_timeout};

fn start(websocket: WebSocketSettings) -> Server {
    let mut settings = settings();
    settings.websocket = Some(websocket);
    Server::start(&settings)
}

fn request(path: &str, headers: &[(&'static str, &'static str)]) -> Request {
    let mut request = format!("ws://localhost{path}")
        .into_client_request()
        .unwrap();
    for (name, value) in headers {
        request.headers_mut().append(*name, value.parse().unwrap());
    }
    request
}

/// WebSocket upgrade request of a browser.
const REQUEST: &str = "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
    Connection: keep-alive, Upgrade\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";

/// Upgrades a connection to WebSocket with `REQUEST`. Returns the server's stream and the client's raw socket.
async fn upgraded(server: &mut Server) -> (Stream, TcpStream) {
    let mut client = server.connect().await;
    let connecting = async {
        client.write_all(REQUEST.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            response.push(client.read_u8().await.unwrap());
        }
        String::from_utf8(response).unwrap()
    };
    let (stream, _, response) = server.accept_client(connecting).await;
    assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
    // The key in `REQUEST` and this response to it are the example in RFC 6455, 1.3.
    assert!(response.contains("Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"));
    (stream, client)
}

#[tokio::test]
async fn frames_are_read_before_the_runtime_reports_them() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    read_before_runtime(&mut stream, &mut client, &frame(0x82, b"late"), b"late").await;
}

#[tokio::test]
async fn data_is_received_from_clients_that_stopped_reading() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    // Fills the socket buffers until a frame is only sent partially.
    while let Some(written) = stream.write(&[0; 64 * 1024]).now_or_never() {
        written.unwrap();
    }
    client.write_all(&frame(0x82, b"last")).await.unwrap();
    // The operating system resets the connection, because the client has unread data.
    drop(client);
    expect_bytes(&mut stream, b"last").await;
}

/// Sends an upgrade request that the server must refuse. Returns the HTTP response and the server's error message.
async fn refusal(server: &mut Server, request: &[u8]) -> (String, String) {
    let mut client = server.connect().await;
    let request = async {
        client.write_all(request).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    };
    let (error, response) = server.reject_client(request).await;
    (response, error)
}

/// Encodes a WebSocket frame of a client, which is masked.
fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    let mask = [0x37, 0xFA, 0x21, 0x3D];
    let mut frame = vec![first_byte];
    match payload.len() {
        short @ 0..=125 => frame.push(0x80 | short as u8),
        long => {
            frame.push(0x80 | 126);
            frame.extend_from_slice(&u16::try_from(long).unwrap().to_be_bytes());
        }
    }
    frame.extend_from_slice(&mask);
    frame.extend(
        payload
            .iter()
            .zip(mask.iter().cycle())
            .map(|(byte, mask)| byte ^ mask),
    );
    frame
}

async fn expect_bytes(reader: &mut (impl AsyncRead + Unpin), expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    with_timeout(reader.read_exact(&mut received))
        .await
        .unwrap();
    assert_eq!(received, expected);
}

/// Runs a tungstenite client on an upgraded connection. Returns a stream of the bytes that it sends and receives in
/// WebSocket frames.
async fn client_bytes<S>(stream: S) -> DuplexStream
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (near, far) = tokio::io::duplex(64 * 1024);
    let websocket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
    let (mut sink, mut source) = websocket.split();
    let (mut reader, mut writer) = tokio::io::split(far);
    tokio::spawn(async move {
        let mut bytes = vec![0; 10_007];
        while let Ok(length @ 1..) = reader.read(&mut bytes).await {
            sink.send(Message::binary(bytes[..length].to_vec()))
                .await
                .unwrap();
        }
    });
    tokio::spawn(async move {
        while let Some(Ok(message)) = source.next().await {
            writer.write_all(&message.into_data()).await.unwrap();
        }
    });
    near
}

#[tokio::test]
async fn packets_may_be_split_across_frames() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    let long = vec![0x5A; 1000];
    let sent = [
        frame(0x82, b"one"),
        frame(0x82, b"two three"),
        frame(0x02, b" fo"),
        frame(0x89, b"ping between"),
        frame(0x00, b""),
        frame(0x80, b"ur"),
        frame(0x82, &long),
    ]
    .concat();
    client.write_all(&sent).await.unwrap();
    expect_bytes(&mut stream, &[b"onetwo three four", &long[..]].concat()).await;
    with_timeout(stream.write_all(b"\x20\x02\0\0"))
        .await
        .unwrap();
    with_timeout(stream.flush()).await.unwrap();
    expect_bytes(&mut client, b"\x8A\x0Cping between\x82\x04\x20\x02\0\0").await;
}

#[tokio::test]
async fn frames_may_arrive_in_single_bytes() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    client.set_nodelay(true).unwrap();
    let long = vec![0x5A; 300];
    let sent = [frame(0x02, b"a"), frame(0x89, b""), frame(0x80, &long)].concat();
    let writing = async {
        for byte in sent {
            client.write_all(&[byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
    };
    let reading = async {
        let mut received = Vec::new();
        while received.len() < 301 {
            received.push(stream.read_u8().await.unwrap());
        }
        received
    };
    let ((), received) = with_timeout(async { tokio::join!(writing, reading) }).await;
    assert_eq!(received, [b"a", &long[..]].concat());
}

#[tokio::test]
async fn data_sent_with_the_request_is_received() {
    let mut server = start(WebSocketSettings::default());
    let mut client = server.connect().await;
    let request_with_data = [REQUEST.as_bytes(), &frame(0x82, b"eager")].concat();
    let (mut stream, _, ()) = server
        .accept_client(async { client.write_all(&request_with_data).await.unwrap() })
        .await;
    expect_bytes(&mut stream, b"eager").await;
}

#[tokio::test]
async fn a_write_of_several_slices_is_one_frame() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    let slices = [
        std::io::IoSlice::new(b"head"),
        std::io::IoSlice::new(b"payload"),
    ];
    assert_eq!(
        with_timeout(stream.write_vectored(&slices)).await.unwrap(),
        11
    );
    expect_bytes(&mut client, b"\x82\x0Bheadpayload").await;
}

#[tokio::test]
async fn protocol_violations_are_closed_with_the_right_code() {
    let mut server = start(WebSocketSettings::default());
    let mut unmasked = frame(0x82, b"");
    unmasked[1] = 0;
    unmasked.truncate(2);
    let table: &[(Vec<u8>, u16)] = &[
        (frame(0x81, b"text"), 1003),
        (unmasked, 1002),
        (frame(0x83, b""), 1002),
        (frame(0x80, b"continues nothing"), 1002),
        ([frame(0x02, b"a"), frame(0x82, b"b")].concat(), 1002),
        (frame(0xC2, b"compressed"), 1002),
        (frame(0x09, b"fragmented ping"), 1002),
        (frame(0x89, &[0; 126]), 1002),
        (frame(0x88, b"\x03"), 1002),
        (frame(0x88, b"\x03\xED"), 1002),
        (frame(0x88, b"\x03\xE8\xFF"), 1007),
    ];
    for (violation, code) in table {
        let (mut stream, mut client) = upgraded(&mut server).await;
        client
            .write_all(&[&frame(0x82, b"before"), &violation[..]].concat())
            .await
            .unwrap();
        let mut received = Vec::new();
        let error = with_timeout(stream.read_to_end(&mut received))
            .await
            .unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
        assert!(received.starts_with(b"before"), "{violation:02X?}");
        expect_bytes(&mut client, &[&[0x88, 2][..], &code.to_be_bytes()].concat()).await;
    }
}

#[tokio::test]
async fn close_frames_are_answered() {
    let mut server = start(WebSocketSettings::default());
    for (close, answer) in [
        (frame(0x88, b"\x03\xE9bye"), &b"\x88\x02\x03\xE9"[..]),
        (frame(0x88, b""), b"\x88\x00"),
    ] {
        let (mut stream, mut client) = upgraded(&mut server).await;
        let sent = [frame(0x82, b"last"), close, frame(0x82, b"too late")].concat();
        client.write_all(&sent).await.unwrap();
        let mut received = Vec::new();
        with_timeout(stream.read_to_end(&mut received))
            .await
            .unwrap();
        assert_eq!(received, b"last");
        expect_bytes(&mut client, answer).await;
        with_timeout(stream.write_all(b"too late"))
            .await
            .unwrap_err();
        with_timeout(stream.shutdown()).await.unwrap();
        assert_eq!(
            with_timeout(client.read(&mut [0])).await.unwrap(),
            0,
            "no second close"
        );
    }
}

#[tokio::test]
async fn shutdown_sends_a_close_frame() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, mut client) = upgraded(&mut server).await;
    with_timeout(stream.shutdown()).await.unwrap();
    expect_bytes(&mut client, b"\x88\x02\x03\xE8").await;
    assert_eq!(with_timeout(client.read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn slow_readers_receive_everything() {
    let mut server = start(WebSocketSettings::default());
    let (mut stream, client) = upgraded(&mut server).await;
    exchange_bytes(&mut stream, &mut client_bytes(client).await).await;
}

#[tokio::test]
async fn websocket_runs_over_tls() {
    let authority = Authority::new("Test authority");
    let mut settings = settings();
    settings.tls = Some(authority.issue_server());
    settings.websocket = Some(WebSocketSettings::default());
    let mut server = Server::start(&settings);
    let client = server.connect().await;
    let connecting = async {
        let connector = authority.connector(&TLS13, None);
        let stream = connector
            .connect("localhost".try_into().unwrap(), client)
            .await
            .unwrap();
        let headers = [("Sec-WebSocket-Protocol", "mqtt")];
        tokio_tungstenite::client_async(request("/mqtt", &headers), stream)
            .await
            .unwrap()
            .0
    };
    let (mut stream, peer, client) = server.accept_client(connecting).await;
    assert_eq!(peer.protocol, Protocol::Wss);
    exchange_bytes(&mut stream, &mut client_bytes(client.into_inner()).await).await;
}

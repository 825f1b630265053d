//! Measures the cost of clients that connect and immediately disconnect, and their time to CONNACK.

use crate::error::Error;
use crate::fleet::Target;
use crate::histogram::Histogram;
use crate::process::{Process, SPARE_FILES, allow_open_files};
use crate::reactor::Reactor;
use crate::report::{Latency, ShortConnectionsReport};
use crate::transport::Closing;
use dunlin_codec::{Connect, Decoded, Disconnect, Packet, Version, decode, encode};
use dunlin_net::client::ReadWrite;
use std::{
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    ops::Range,
    thread::sleep,
    time::{Duration, Instant},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

/// Time for the broker to finish background work after the last client.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// Maximum time to connect or disconnect over TLS, WebSocket or QUIC. Allows for repeated packet loss in a handshake,
/// which doubles the time until each retransmission.
const VISIT_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum size of a CONNACK.
const MAX_CONNACK_BYTES: usize = 1024;

/// Connects and disconnects `count` clients in groups of `concurrent`, and measures the CPU time of the broker's
/// `process`.
pub fn run(
    target: Target,
    process: Process,
    count: usize,
    concurrent: usize,
) -> Result<ShortConnectionsReport, Error> {
    // A slow QUIC handshake uses a second socket.
    allow_open_files(2 * concurrent as u64 + SPARE_FILES)?;
    let reactor = (!target.transport.is_plain()).then(Reactor::new);
    let reactor = reactor
        .transpose()
        .map_err(Error::system("start a runtime"))?;
    let mut connacks = Histogram::default();
    let before = process.cpu_time()?;
    let started = Instant::now();
    for first in (0..count).step_by(concurrent) {
        let clients = first..count.min(first + concurrent);
        let visited = match &reactor {
            Some(reactor) => reactor.block_on(connect_and_disconnect_async(
                &target,
                clients,
                &mut connacks,
            )),
            None => connect_and_disconnect_over_tcp(&target, clients, &mut connacks),
        };
        visited.map_err(Error::system("connect to the broker"))?;
    }
    let seconds = started.elapsed().as_secs_f64();
    drop(reactor);
    sleep(SETTLE_TIME);
    let cpu = process.cpu_time()?.saturating_sub(before);
    Ok(ShortConnectionsReport {
        clients: count,
        clients_per_second: count as f64 / seconds,
        broker_cpu_us: cpu.as_secs_f64() * 1e6 / count as f64,
        connack: Latency::from_histogram(&connacks),
    })
}

/// Connects a group of clients with blocking TCP sockets, and then disconnects them.
fn connect_and_disconnect_over_tcp(
    target: &Target,
    clients: Range<usize>,
    connacks: &mut Histogram,
) -> io::Result<()> {
    let sockets = clients.map(|client| {
        let started = Instant::now();
        let mut socket = TcpStream::connect(target.address())?;
        socket.set_nodelay(true)?;
        socket.write_all(&connect_packet(target, client)?)?;
        Ok((socket, started))
    });
    let mut sockets = sockets.collect::<io::Result<Vec<_>>>()?;
    for (socket, started) in &mut sockets {
        let mut response = [0; MAX_CONNACK_BYTES];
        let length = socket.read(&mut response)?;
        connacks.record(started.elapsed().as_nanos() as u64);
        check_connack(&response[..length], target.version)?;
    }
    let disconnect = disconnect_packet(target)?;
    sockets
        .iter_mut()
        .try_for_each(|(socket, _)| socket.write_all(&disconnect))
}

/// Connects a group of clients over TLS, WebSocket or QUIC, and then disconnects them.
async fn connect_and_disconnect_async(
    target: &Target,
    clients: Range<usize>,
    connacks: &mut Histogram,
) -> io::Result<()> {
    let connecting = clients.map(|client| with_timeout(connect(target.clone(), client)));
    let connected = connecting.collect::<JoinSet<_>>().join_all().await;
    let mut disconnecting = JoinSet::new();
    for result in connected {
        let (mut stream, time_to_connack) = result?;
        connacks.record(time_to_connack.as_nanos() as u64);
        let disconnect = disconnect_packet(target)?;
        disconnecting.spawn(with_timeout(async move {
            stream.write_all(&disconnect).await?;
            // Fails if the broker has already closed the connection in response to the DISCONNECT.
            let _ = stream.shutdown().await;
            Ok(())
        }));
    }
    disconnecting.join_all().await.into_iter().collect()
}

/// Connects a client. Returns its stream, and the time from the start of the first handshake to the CONNACK.
async fn connect(target: Target, client: usize) -> io::Result<(Box<dyn ReadWrite>, Duration)> {
    let packet = connect_packet(&target, client)?;
    let (address, version) = (target.address(), target.version);
    let started = Instant::now();
    let mut stream = target
        .transport
        .connect(address, None, Closing::Normal, VISIT_TIMEOUT)
        .await?;
    stream.write_all(&packet).await?;
    stream.flush().await?;
    let mut response = [0; MAX_CONNACK_BYTES];
    let length = stream.read(&mut response).await?;
    let time_to_connack = started.elapsed();
    check_connack(&response[..length], version)?;
    Ok((stream, time_to_connack))
}

async fn with_timeout<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let message = |_| format!("no response for {VISIT_TIMEOUT:?}");
    let result = tokio::time::timeout(VISIT_TIMEOUT, step).await;
    result.map_err(|elapsed| io::Error::new(ErrorKind::TimedOut, message(elapsed)))?
}

fn check_connack(response: &[u8], version: Version) -> io::Result<()> {
    match decode(response, version, u32::MAX) {
        Ok(Decoded::Packet {
            packet: Packet::Connack(connack),
            ..
        }) if !connack.reason.is_error() => Ok(()),
        _ => Err(io::Error::other("the broker refused a client")),
    }
}

fn connect_packet(target: &Target, client: usize) -> io::Result<Vec<u8>> {
    let credentials = target.credentials.as_ref();
    let connect = Connect {
        version: target.version,
        username: credentials.map(|(username, _)| username.as_str()),
        password: credentials.map(|(_, password)| password.as_bytes()),
        clean_start: true,
        client_id: &format!("load-{client}"),
        ..Connect::default()
    };
    encoded(&Packet::Connect(connect), target.version)
}

fn disconnect_packet(target: &Target) -> io::Result<Vec<u8>> {
    encoded(&Packet::Disconnect(Disconnect::default()), target.version)
}

fn encoded(packet: &Packet<'_>, version: Version) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    encode(packet, version, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

//! Runs the bare router on 127.0.0.1 until the process is killed.
//!
//! Usage: `dunlin-bare PORT [--peer-port P --peer Q] [--log DIRECTORY]`. P is the UDP port of this node, and Q is that
//! of its peer.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use dunlin_bare::{BareRouter, Options};

fn main() -> io::Result<()> {
    let mut options = Options::default();
    let mut mqtt = None;
    let mut local = None;
    let mut peer = None;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(usage);
        match argument.as_str() {
            "--peer-port" => local = Some(loopback(&value()?)?),
            "--peer" => peer = Some(loopback(&value()?)?),
            "--log" => options.log = Some(value()?.into()),
            port if mqtt.is_none() => mqtt = Some(loopback(port)?),
            _ => return Err(usage()),
        }
    }
    let mqtt = mqtt.ok_or_else(usage)?;
    match (local, peer) {
        (None, None) => {}
        (Some(local), Some(peer)) if local != peer => {
            let socket = UdpSocket::bind(local)?;
            socket.connect(peer)?;
            options.peer = Some(socket);
        }
        _ => return Err(usage()),
    }
    let mut router = BareRouter::with_options(mqtt, options)?;
    loop {
        router.turn(None)?;
    }
}

fn loopback(port: &str) -> io::Result<SocketAddr> {
    let port: u16 = port.parse().map_err(|_| usage())?;
    Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}

fn usage() -> io::Error {
    io::Error::other("usage: dunlin-bare PORT [--peer-port P --peer Q] [--log DIRECTORY]")
}

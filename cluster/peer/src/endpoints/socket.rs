//! UDP sockets that share one port. The connections of a link are distributed among these sockets, but a node needs
//! only one address.
//!
//! The kernel selects the socket by the first byte of the destination connection ID (RFC 9000, 17.2 and 17.3), in which
//! the node that generates the ID puts the socket's number. Packets without QUIC's fixed bit go to an additional
//! socket. Each worker thread has a socket as well.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, Protocol, Socket, Type};

/// Number of QUIC sockets of a node. The number is part of the protocol between nodes, because the initiator of a
/// connection selects the peer's socket.
pub(crate) const SOCKET_COUNT: u8 = 4;

/// Marks a QUIC packet as destined for a worker thread, if the lowest three bits of the first byte of its connection ID
/// have this value. The next two bytes of the ID, modulo the number of workers, then select the worker's socket.
pub(crate) const WORKER_SOCKETS: u8 = 7;

/// Size of the socket buffers, limited by `net.core.rmem_max` and `net.core.wmem_max`. They hold packets while a thread
/// is busy.
const BUFFER_BYTES: usize = 4 << 20;

/// Sockets that share the port of a node.
pub(crate) struct Sockets {
    /// QUIC sockets of the transport's own threads.
    pub quic: Vec<UdpSocket>,
    /// Socket for datagrams other than QUIC packets.
    pub other: Option<UdpSocket>,
    /// One QUIC socket for each worker.
    pub workers: Vec<UdpSocket>,
}

/// Binds [`SOCKET_COUNT`] QUIC sockets to `address`, one for other datagrams and one for each worker. If the system
/// cannot distribute packets among sockets, binds only a single QUIC socket.
pub(crate) fn bind(address: SocketAddr, workers: u16) -> io::Result<Sockets> {
    // The first socket is bound without SO_REUSEPORT, so that binding fails if another process already uses the port.
    let first = socket(address)?;
    first.bind(&address.into())?;
    let mut sockets = vec![first];
    if let Err(error) = add_reuseport_sockets(&mut sockets, workers) {
        tracing::warn!(%error, "cannot distribute UDP packets among sockets, using one thread for all links to other nodes, which limits their throughput");
        sockets.truncate(1);
    }
    let mut sockets = sockets.into_iter().map(Into::into);
    Ok(Sockets {
        quic: sockets.by_ref().take(SOCKET_COUNT.into()).collect(),
        other: sockets.next(),
        workers: sockets.collect(),
    })
}

/// Binds a socket to a free port, on the IP address of `address`.
pub(crate) fn bind_free_port(mut address: SocketAddr) -> io::Result<UdpSocket> {
    address.set_port(0);
    let socket = socket(address)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn add_reuseport_sockets(sockets: &mut Vec<Socket>, workers: u16) -> io::Result<()> {
    let address = sockets[0].local_addr()?;
    sockets[0].set_reuse_port(true)?;
    for _ in 0..usize::from(SOCKET_COUNT) + usize::from(workers) {
        let socket = socket(address.as_socket().ok_or(io::ErrorKind::Unsupported)?)?;
        socket.set_reuse_port(true)?;
        socket.bind(&address)?;
        sockets.push(socket);
    }
    steering::attach_socket_selector(&sockets[0], workers)
}

fn socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    if address.is_ipv6() {
        // An IPv6 socket accepts IPv4 packets as well, if the system supports it.
        let _ = socket.set_only_v6(false);
    }
    // Errors are ignored, because small buffers only reduce performance.
    let _ = socket.set_recv_buffer_size(BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(BUFFER_BYTES);
    Ok(socket)
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no dependency has this socket option")]
mod steering {
    use std::io;
    use std::os::fd::AsRawFd;

    use socket2::{SockFilter, Socket};

    use super::{SOCKET_COUNT, WORKER_SOCKETS};

    /// `SO_ATTACH_REUSEPORT_CBPF` of socket(7), which the libc crate lacks.
    const SO_ATTACH_REUSEPORT_CBPF: libc::c_int = 51;

    /// Attaches a BPF program that selects a socket for each packet. Sockets are numbered in the order in which they
    /// were bound.
    pub fn attach_socket_selector(socket: &Socket, workers: u16) -> io::Result<()> {
        const LOAD_BYTE: u16 = 0x30;
        const SET_OFFSET: u16 = 0x01;
        const LOAD_BYTE_AT_OFFSET: u16 = 0x50;
        const LOAD_TWO_BYTES_AT_OFFSET: u16 = 0x48;
        const JUMP_IF_SET: u16 = 0x45;
        const JUMP_IF_EQUAL: u16 = 0x15;
        const ADD: u16 = 0x04;
        const AND: u16 = 0x54;
        const BPF_OPCODE_MODULO: u16 = 0x94;
        const RETURN_ACCUMULATOR: u16 = 0x16;
        const RETURN_CONSTANT: u16 = 0x06;
        let mut program = [
            SockFilter::new(LOAD_BYTE, 0, 0, 0),
            SockFilter::new(JUMP_IF_SET, 1, 0, 0x40),
            SockFilter::new(RETURN_CONSTANT, 0, 0, u32::from(SOCKET_COUNT)),
            // The first bit of a QUIC packet is set if the packet has a long header. The connection ID is then at
            // another position.
            SockFilter::new(SET_OFFSET, 0, 0, 1),
            SockFilter::new(JUMP_IF_SET, 0, 1, 0x80),
            SockFilter::new(SET_OFFSET, 0, 0, 6),
            SockFilter::new(LOAD_BYTE_AT_OFFSET, 0, 0, 0),
            SockFilter::new(AND, 0, 0, 0b111),
            SockFilter::new(JUMP_IF_EQUAL, 2, 0, u32::from(WORKER_SOCKETS)),
            SockFilter::new(AND, 0, 0, u32::from(SOCKET_COUNT - 1)),
            SockFilter::new(RETURN_ACCUMULATOR, 0, 0, 0),
            // The packet is for a worker: load the next two bytes of the connection ID, and turn them into the index of
            // a worker's socket. If there are no workers, no socket has that index, and the kernel selects an arbitrary
            // one.
            SockFilter::new(LOAD_TWO_BYTES_AT_OFFSET, 0, 0, 1),
            SockFilter::new(BPF_OPCODE_MODULO, 0, 0, u32::from(workers.max(1))),
            SockFilter::new(ADD, 0, 0, u32::from(SOCKET_COUNT + 1)),
            SockFilter::new(RETURN_ACCUMULATOR, 0, 0, 0),
        ];
        let program = libc::sock_fprog {
            len: program.len() as u16,
            filter: program.as_mut_ptr().cast(),
        };
        // SAFETY: `program` and the filter that it points to outlive the call, and the kernel copies both. `SockFilter`
        // is a transparent wrapper of `sock_filter`.
        let result = unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                SO_ATTACH_REUSEPORT_CBPF,
                (&raw const program).cast(),
                size_of::<libc::sock_fprog>() as libc::socklen_t,
            )
        };
        if result == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod steering {
    pub fn attach_socket_selector(_: &socket2::Socket, _: u16) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_is_taken_is_refused() {
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let sockets = bind(address, 1).expect("a free port");
        let address = sockets.quic[0].local_addr().expect("an address");
        let error = bind(address, 1).err().expect("another node has it");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn connection_ids_select_the_socket() {
        let sockets = bind(SocketAddr::from(([127, 0, 0, 1], 0)), 5).expect("a free port");
        let address = sockets.quic[0].local_addr().expect("an address");
        let sender = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        for id in 0..32 {
            let mut long = [id; 16];
            long[..6].copy_from_slice(&[0xC0, 0, 0, 0, 1, 8]);
            let mut short = [id; 16];
            short[0] = 0x40;
            let socket = if id % 8 == WORKER_SOCKETS {
                &sockets.workers[usize::from(u16::from_be_bytes([id, id]) % 5)]
            } else {
                &sockets.quic[usize::from(id % SOCKET_COUNT)]
            };
            let bound = Some(std::time::Duration::from_secs(5));
            socket.set_read_timeout(bound).expect("a timeout");
            for packet in [long, short] {
                sender.send_to(&packet, address).expect("sent");
                let mut received = [0; 32];
                let length = socket.recv(&mut received).expect("the packet");
                assert_eq!(&received[..length], packet);
            }
        }
        sender.send_to(&[1; 33], address).expect("sent");
        let mut received = [0; 64];
        let length = sockets.other.expect("one more").recv(&mut received);
        assert_eq!(length.expect("the packet"), 33);
    }
}

//! Tests that the names and numbers sent between nodes never change, because nodes of different releases must
//! understand each other. Message formats are tested in the modules that define them.

use std::net::UdpSocket;
use std::num::NonZeroU64;
use std::time::Duration;

use dunlin_meta::NodeId;
use quinn::VarInt;

use crate::endpoints::close_reason::CloseReason;
use crate::endpoints::connection::{
    BULK_CONNECTION, CONTROL_CONNECTION, LARGE_MESSAGE_CONNECTION, REGISTRATION_CONNECTION,
    STREAMS_CONNECTION, WORKER_CONNECTION_NUMBER, connection_number, random_cid,
};
use crate::endpoints::tls;
use crate::identity::certificate::{authority_name, node_name};
use crate::link::hello::MESSAGE_PATHS_FEATURE_BIT;
use crate::{Channel, ClusterId, exit_notice};

#[test]
fn names_in_certificates_are_unchanged() {
    let (cluster, node) = (ClusterId(0x0102), NodeId(NonZeroU64::MIN));
    let zeros = "0000000000000000000000000000";
    let name = format!("0000000000000001.{zeros}0102.dunlin");
    assert_eq!(node_name(cluster, node), name);
    let name = format!("authority.{zeros}0102.dunlin");
    assert_eq!(authority_name(cluster), name);
}

#[test]
fn protocol_names_and_connection_numbers_are_unchanged() {
    assert_eq!(tls::LINK_ALPN, b"dunlin-link");
    assert_eq!(tls::REGISTRATION_ALPN, b"dunlin-register");
    assert_eq!(tls::SERVER_NAME, "node.dunlin");
    let messages = [0, 1, 2].map(|stream| connection_number(Channel::Messages, stream));
    assert_eq!(messages, [0, 1, 0]);
    assert_eq!(
        [
            BULK_CONNECTION,
            CONTROL_CONNECTION,
            STREAMS_CONNECTION,
            REGISTRATION_CONNECTION
        ],
        [2, 3, 4, 6]
    );
    assert_eq!([LARGE_MESSAGE_CONNECTION, WORKER_CONNECTION_NUMBER], [5, 7]);
    assert_eq!(MESSAGE_PATHS_FEATURE_BIT, 1);
    let id = random_cid(WORKER_CONNECTION_NUMBER, 0x0102);
    assert_eq!([id[0] & 7, id[1], id[2]], [7, 1, 2]);
}

#[test]
fn close_codes_are_unchanged() {
    for (closing, code) in [
        (CloseReason::Duplicate, 1),
        (CloseReason::LinkEnded, 2),
        (CloseReason::ShuttingDown, 3),
        (CloseReason::Removed, 4),
        (CloseReason::CertificateExpired, 5),
        (CloseReason::IncompatibleVersion, 6),
        (CloseReason::ProtocolViolation, 7),
        (CloseReason::Replaced, 8),
        (CloseReason::TooManyRequests, 9),
    ] {
        assert_eq!(closing.code(), VarInt::from_u32(code), "{closing:?}");
    }
}

#[test]
fn exit_notice_format_is_unchanged() {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let timeout = Duration::from_secs(20);
    socket.set_read_timeout(Some(timeout)).expect("a socket");
    let address = socket.local_addr().expect("an address").to_string();
    exit_notice::send(&[7; 32], &[address]);
    let mut datagram = [0; 64];
    let length = socket.recv(&mut datagram).expect("a datagram");
    assert_eq!(datagram[..length], [&[1][..], &[7; 32]].concat());
}

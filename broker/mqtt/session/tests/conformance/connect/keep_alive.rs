//! Keep Alive and Server Keep Alive.

use super::*;

#[test]
fn mqtt5_3_1_2_22_a_silent_client_is_closed_after_one_and_a_half_keep_alives() {
    let mut server = v5();
    assert_eq!(server.wait(14_999), Ok(()));
    server.sends(b"\xC0\x00", b"\xD0\x00");
    assert_eq!(server.wait(14_999), Ok(()));
    assert_eq!(
        server.session.deadline(),
        Some(dunlin_time::Monotonic(29_998 + 1))
    );
    assert_eq!(
        server.wait(1).expect_err("too long").reason,
        ReasonCode::KeepAliveTimeout
    );
}

#[test]
fn mqtt5_3_1_2_10_keep_alive_0_disables_the_timeout() {
    let mut server = server(b"\x10\x0E\x00\x04MQTT\x05\x02\x00\x00\x00\x00\x01c");
    assert_eq!(server.session.deadline(), None);
    assert_eq!(server.wait(u64::from(u32::MAX)), Ok(()));
}

#[test]
fn mqtt5_3_1_2_21_server_keep_alive_replaces_the_clients() {
    let server_options = ServerOptions {
        maximum_keep_alive: Some(4),
        ..ServerOptions::default()
    };
    let (mut server, connack) = accept(server_options, CONNECT_5, None);
    assert_eq!(connack[connack.len() - 3..], [0x13, 0, 4]);
    assert!(server.wait(6_000).is_err());
}

#[test]
fn mqtt5_3_1_2_21_server_keep_alive_replaces_keep_alive_0() {
    let server_options = || ServerOptions {
        maximum_keep_alive: Some(4),
        ..ServerOptions::default()
    };
    let connect = b"\x10\x0E\x00\x04MQTT\x05\x02\x00\x00\x00\x00\x01c";
    let (mut server, connack) = accept(server_options(), connect, None);
    assert_eq!(connack[connack.len() - 3..], [0x13, 0, 4]);
    assert!(server.wait(6_000).is_err());
}

#[test]
fn version_3_keeps_a_long_keep_alive_unless_the_maximum_is_enforced() {
    let connect = |server_options| negotiate(server_options, crate::table::CONNECT_311);
    let server_options = |maximum_keep_alive| ServerOptions {
        maximum_keep_alive: Some(maximum_keep_alive),
        ..ServerOptions::default()
    };
    let kept = connect(server_options(9)).expect("MQTT 3.1.1 has no field for a shorter one");
    assert_eq!(kept.keep_alive, 10);
    let enforced = |maximum_keep_alive| ServerOptions {
        enforce_keep_alive: true,
        ..server_options(maximum_keep_alive)
    };
    let refused = connect(enforced(9)).expect_err("10 s exceed the maximum");
    assert_eq!(refused.reason, ReasonCode::ClientIdentifierNotValid);
    let granted = connect(enforced(10)).expect("10 s are within the maximum");
    assert_eq!(granted.keep_alive, 10);
}

#[test]
fn mqtt5_3_2_2_22_without_server_keep_alive_the_clients_value_applies() {
    let server_options = ServerOptions {
        maximum_keep_alive: Some(10),
        ..ServerOptions::default()
    };
    let (mut server, connack) = accept(server_options, CONNECT_5, None);
    assert_eq!(connack, CONNACK_5);
    assert_eq!(server.wait(14_999), Ok(()));
}

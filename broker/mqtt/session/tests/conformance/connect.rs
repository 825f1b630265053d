//! CONNECT, CONNACK and Keep Alive of MQTT 5 (sections 3.1 and 3.2).

mod keep_alive;

use dunlin_codec::{Decoded, Packet, Qos, ReasonCode, Version, decode};
use dunlin_session::{AcceptOptions, Failure, Handshake, ServerOptions, SessionId, SessionState};
use dunlin_time::Now;

use crate::table::{
    CONNACK_5, CONNECT_5, accept, connect_5, delivery, fails, negotiate, refused, server,
    server_with, v5,
};

/// Defines tests for refused clients as rows of `name: options, CONNECT => CONNACK`.
macro_rules! refuses {
    ($($name:ident: $server_options:expr, $connect:expr => $connack:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_eq!(refused($server_options, $connect), $connack);
        }
    )*};
}

fn qos_1() -> ServerOptions {
    ServerOptions {
        maximum_qos: Qos::AtLeastOnce,
        ..ServerOptions::default()
    }
}

fn no_retain() -> ServerOptions {
    ServerOptions {
        retain_available: false,
        ..ServerOptions::default()
    }
}

fn named_only() -> ServerOptions {
    ServerOptions {
        assign_client_ids: false,
        ..ServerOptions::default()
    }
}

/// Returns server options that limit topics to one level and three bytes, and payloads to two bytes.
fn narrow() -> ServerOptions {
    ServerOptions {
        maximum_topic_levels: 1,
        maximum_topic_bytes: 3,
        maximum_payload_bytes: 2,
        ..ServerOptions::default()
    }
}

/// Returns [`CONNECT_5`] with a QoS 0 will.
fn with_will(topic: &str, payload: &str) -> Vec<u8> {
    let length = 19 + topic.len() + payload.len();
    let mut connect = vec![0x10, length as u8];
    connect.extend(b"\x00\x04MQTT\x05\x06\x00\x0A\x00\x00\x01c\x00");
    for field in [topic, payload] {
        connect.extend([0, field.len() as u8]);
        connect.extend(field.as_bytes());
    }
    connect
}

refuses! {
    mqtt5_3_1_2_2_unknown_level_gets_return_code_1: ServerOptions::default(),
        b"\x10\x0E\x00\x04MQTT\x06\x02\x00\x0A\x00\x00\x01c" => b"\x20\x02\x00\x01";
    mqtt5_3_1_2_3_reserved_flag: ServerOptions::default(),
        b"\x10\x0E\x00\x04MQTT\x05\x03\x00\x0A\x00\x00\x01c" => b"\x20\x03\x00\x81\x00";
    mqtt5_3_1_4_1_receive_maximum_0: ServerOptions::default(),
        &connect_5(b"\x21\x00\x00") => b"\x20\x03\x00\x82\x00";
    mqtt5_3_1_3_8_client_id_required: named_only(),
        b"\x10\x0D\x00\x04MQTT\x05\x02\x00\x0A\x00\x00\x00" => b"\x20\x03\x00\x85\x00";
    mqtt5_3_2_2_12_will_qos_too_high: qos_1(),
        b"\x10\x14\x00\x04MQTT\x05\x16\x00\x0A\x00\x00\x01c\x00\x00\x01w\x00\x00" =>
        b"\x20\x03\x00\x9B\x00";
    mqtt5_3_2_2_13_will_retain_not_available: no_retain(),
        b"\x10\x14\x00\x04MQTT\x05\x26\x00\x0A\x00\x00\x01c\x00\x00\x01w\x00\x00" =>
        b"\x20\x03\x00\x9A\x00";
    mqtt5_3_1_3_11_will_topic_with_wildcard: ServerOptions::default(),
        b"\x10\x14\x00\x04MQTT\x05\x06\x00\x0A\x00\x00\x01c\x00\x00\x01#\x00\x00" =>
        b"\x20\x03\x00\x81\x00";
    mqtt5_3_1_3_11_will_topic_with_too_many_levels: narrow(), &with_will("w/x", "p") =>
        b"\x20\x03\x00\x90\x00";
    mqtt5_3_1_3_11_will_topic_too_long: narrow(), &with_will("wwww", "") =>
        b"\x20\x03\x00\x90\x00";
    mqtt5_3_1_3_12_will_payload_too_long: narrow(), &with_will("w", "pqr") =>
        b"\x20\x03\x00\x97\x00";
}

#[test]
fn mqtt5_3_1_2_5_a_will_at_the_limits_is_accepted() {
    let server_options = || ServerOptions {
        maximum_qos: Qos::AtLeastOnce,
        ..narrow()
    };
    let connect = b"\x10\x18\x00\x04MQTT\x05\x2E\x00\x0A\x00\x00\x01c\x00\x00\x03www\x00\x02pq";
    assert!(
        negotiate(server_options(), connect)
            .expect("accepted")
            .will
            .is_some()
    );
    let unretained = ServerOptions {
        retain_available: false,
        ..server_options()
    };
    assert!(
        negotiate(unretained, &with_will("w", "p"))
            .expect("accepted")
            .will
            .is_some()
    );
}

#[test]
fn mqtt5_3_1_0_1_the_first_packet_is_connect() {
    let failure = negotiate(ServerOptions::default(), b"\xC0\x00").expect_err("refused");
    assert_eq!(failure.reason, ReasonCode::ProtocolError);
}

fails! {
    mqtt5_3_1_0_2_second_connect: v5(), CONNECT_5 => ProtocolError;
    mqtt5_2_1_2_connack_from_a_client: v5(), b"\x20\x03\x00\x00\x00" => ProtocolError;
    mqtt5_2_1_2_suback_from_a_client: v5(), b"\x90\x04\x00\x01\x00\x00" => ProtocolError;
    mqtt5_2_1_2_unsuback_from_a_client: v5(), b"\xB0\x04\x00\x01\x00\x00" => ProtocolError;
    mqtt5_2_1_2_pingresp_from_a_client: v5(), b"\xD0\x00" => ProtocolError;
}

#[test]
fn mqtt5_3_1_4_5_an_accepted_connect_gets_success() {
    assert_eq!(
        accept(ServerOptions::default(), CONNECT_5, None).1,
        CONNACK_5
    );
}

#[test]
fn mqtt5_3_1_2_6_and_3_2_2_3_session_present_is_0_without_a_session() {
    assert_eq!(
        accept(ServerOptions::default(), &connect_5(b""), None).1[2],
        0
    );
}

#[test]
fn mqtt5_3_1_2_5_and_3_2_2_3_session_present_is_1_with_a_session() {
    let state = Some(SessionState::default());
    assert_eq!(
        accept(ServerOptions::default(), CONNECT_5, state).1[..4],
        [0x20, 0x0E, 1, 0]
    );
}

#[test]
fn an_unsupported_version_is_refused() {
    let server_options = |version| ServerOptions {
        versions: [version].into(),
        ..ServerOptions::default()
    };
    for (version, other, connect) in [
        (Version::Mqtt5, Version::Mqtt311, CONNECT_5),
        (Version::Mqtt311, Version::Mqtt31, crate::table::CONNECT_311),
    ] {
        assert!(negotiate(server_options(version), connect).is_ok());
        let refused = negotiate(server_options(other), connect).expect_err("unsupported version");
        assert_eq!(refused.reason, ReasonCode::UnsupportedProtocolVersion);
    }
}

#[test]
fn mqtt5_3_1_2_11_2_session_expiry_is_granted_or_lowered() {
    let server_options = || ServerOptions {
        maximum_session_expiry: 60,
        ..ServerOptions::default()
    };
    let (server, connack) = accept(server_options(), &connect_5(b"\x11\x00\x00\x00\x3C"), None);
    assert_eq!(
        (server.session.session_expiry(), &*connack),
        (60, CONNACK_5)
    );
    let (server, connack) = accept(server_options(), &connect_5(b"\x11\x00\x00\x00\x3D"), None);
    assert_eq!(server.session.session_expiry(), 60);
    assert_eq!(connack[..10], *b"\x20\x13\x00\x00\x10\x11\x00\x00\x00\x3C");
    assert_eq!(
        server_with(server_options(), CONNECT_5)
            .session
            .session_expiry(),
        0
    );
}

#[test]
fn mqtt5_3_1_3_6_and_3_2_2_16_a_client_without_id_gets_an_assigned_id() {
    let nameless = b"\x10\x0D\x00\x04MQTT\x05\x02\x00\x0A\x00\x00\x00";
    let (_, connack) = accept(ServerOptions::default(), nameless, None);
    let assigned = b"\x12\x00\x08assigned";
    assert!(
        connack
            .windows(assigned.len())
            .any(|bytes| bytes == assigned)
    );
}

#[test]
fn mqtt5_3_1_3_5_plain_client_ids_of_23_bytes_are_accepted() {
    let mut connect = b"\x10\x24\x00\x04MQTT\x05\x02\x00\x0A\x00\x00\x17".to_vec();
    connect.extend(b"0123456789abcABCXYZxyz9");
    let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
    assert_eq!(&*negotiated.client_id, "0123456789abcABCXYZxyz9");
}

#[test]
fn mqtt5_3_1_2_7_the_will_is_kept_with_its_properties_in_order() {
    // Properties of the will: Will Delay 5 s, Message Expiry 9 s, User Properties b and a.
    let properties =
        b"\x18\x00\x00\x00\x05\x02\x00\x00\x00\x09\x26\x00\x01b\x00\x00\x26\x00\x01a\x00\x00";
    let mut connect = b"\x10\x2C\x00\x04MQTT\x05\x36\x00\x0A\x00\x00\x01c".to_vec();
    connect.push(properties.len() as u8);
    connect.extend(properties);
    connect.extend(b"\x00\x01w\x00\x02hi");
    let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
    let will = negotiated.will.expect("a will");
    assert_eq!((will.delay.as_secs(), will.expiry), (5, Some(9)));
    assert_eq!((will.qos, will.retain), (Qos::ExactlyOnce, true));
    assert_eq!((&*will.topic, &*will.payload), ("w", &b"hi"[..]));
    // User Properties keep their order [MQTT-3.1.3-10]. The Will Delay Interval isn't forwarded to subscribers.
    let message = will.to_message(SessionId::new(0, 7), "w", Now::default().wall);
    let users: Vec<_> = message.properties().user_properties().collect();
    assert_eq!(users, [("b", ""), ("a", "")]);
    assert_eq!(message.properties().will_delay_interval(), None);
}

#[test]
fn mqtt5_3_1_2_28_no_response_information_without_a_request() {
    let (_, connack) = accept(ServerOptions::default(), &connect_5(b"\x19\x00"), None);
    assert_eq!(connack, CONNACK_5);
}

#[test]
fn mqtt5_3_2_2_9_unsupported_features_are_announced() {
    let server_options = ServerOptions {
        retain_available: false,
        topic_alias_maximum: 0,
        ..qos_1()
    };
    let (_, connack) = accept(server_options, CONNECT_5, None);
    assert_eq!(
        connack,
        b"\x20\x0F\x00\x00\x0C\x21\x04\x00\x24\x01\x25\x00\x27\x00\x10\x00\x00"
    );
}

#[test]
fn mqtt5_3_2_2_19_a_reason_string_fits_the_clients_maximum_packet_size() {
    let failure = Failure::new(ReasonCode::NotAuthorized, "no");
    let refused = |maximum| {
        let mut out = Vec::new();
        let connect = connect_5(&[&b"\x27"[..], &u32::to_be_bytes(maximum)].concat());
        let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
        negotiated.refuse(&failure, &mut out);
        out
    };
    assert_eq!(refused(10), b"\x20\x08\x00\x87\x05\x1F\x00\x02no");
    assert_eq!(refused(9), b"\x20\x03\x00\x87\x00");
    // No CONNACK is sent if it is too large for the client even without reason string [MQTT-3.1.2-24].
    assert_eq!(refused(4), b"");
}

#[test]
fn the_negotiated_options_are_accessible() {
    let connect = connect_5(b"\x27\x00\x00\x00\x40");
    let negotiated = negotiate(narrow(), &connect).expect("accepted");
    assert_eq!(negotiated.maximum_packet_size(), 64);
    assert_eq!(negotiated.options(), &narrow());
    let server = server_with(narrow(), &connect);
    assert_eq!(server.session.options(), &narrow());
    assert_eq!(server.session.authentication_method(), None);
}

#[test]
fn mqtt5_3_1_2_24_the_size_of_connack_is_checked_in_advance() {
    let check = |maximum, data| {
        let connect = connect_5(&[&b"\x27"[..], &u32::to_be_bytes(maximum)].concat());
        let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
        negotiated
            .check_connack_size(data)
            .map_err(|failure| failure.reason)
    };
    let length = CONNACK_5.len() as u32;
    assert_eq!(check(length, None), Ok(()));
    assert_eq!(check(length - 1, None), Err(ReasonCode::PacketTooLarge));
    assert_eq!(check(length, Some(b"x")), Err(ReasonCode::PacketTooLarge));
}

#[test]
fn mqtt5_3_1_2_24_an_auth_packet_that_is_too_large_is_not_sent() {
    let connect = connect_5(b"\x15\x00\x01M\x27\x00\x00\x00\x1A");
    let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
    let (fits, out) = ([b'?'; 15], &mut Vec::new());
    let too_large = Err(ReasonCode::PacketTooLarge);
    let reason = |result: Result<(), Failure>| result.map_err(|failure| failure.reason);
    assert_eq!(reason(negotiated.challenge(&fits, out)), Ok(()));
    assert_eq!(out.len(), 26);
    assert_eq!(reason(negotiated.challenge(&[b'?'; 16], out)), too_large);
    let mut session = server(&connect).session;
    assert_eq!(reason(session.challenge(&[b'?'; 16], out)), too_large);
    assert_eq!(
        reason(session.accept_reauthentication(&[b'!'; 16], out)),
        too_large
    );
    assert_eq!(out.len(), 26);
}

#[test]
fn mqtt5_4_12_authentication_data_is_sent_with_the_method() {
    let connect = connect_5(b"\x15\x00\x01M");
    let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
    let mut out = Vec::new();
    negotiated.challenge(b"?", &mut out).expect("it fits");
    assert_eq!(out, b"\xF0\x0A\x18\x08\x15\x00\x01M\x16\x00\x01?");
    let accepted = AcceptOptions {
        state: None,
        authentication_data: Some(b"!".to_vec()),
    };
    out.clear();
    let mut session = negotiated.accept(Now::default(), accepted, &mut out);
    assert!(out.ends_with(b"\x15\x00\x01M\x16\x00\x01!"));
    assert_eq!(session.authentication_method(), Some("M"));
    out.clear();
    session.challenge(b"", &mut out).expect("it fits");
    assert_eq!(out, b"\xF0\x06\x18\x04\x15\x00\x01M");
}

#[test]
fn mqtt5_3_2_2_6_a_maximum_packet_size_without_effect_is_not_announced() {
    // A limit of 268,435,455 or more isn't announced, because this is the largest possible Remaining Length (1.5.5).
    let announced = |maximum_packet_size| {
        let server_options = ServerOptions {
            maximum_packet_size,
            ..ServerOptions::default()
        };
        accept(server_options, CONNECT_5, None).1.contains(&0x27)
    };
    assert!(announced(268_435_454));
    assert!(!announced(268_435_455));
}

#[test]
fn mqtt5_3_1_2_30_during_authentication_only_auth_and_disconnect_are_accepted() {
    let connect = connect_5(b"\x15\x00\x01M");
    let negotiated = negotiate(ServerOptions::default(), &connect).expect("accepted");
    let response = |bytes| match decode(bytes, Version::Mqtt5, u32::MAX) {
        Ok(Decoded::Packet { packet, .. }) => negotiated
            .auth_data_from_response(&packet)
            .map_err(|failure| failure.reason),
        other => panic!("{other:?}"),
    };
    let auth = b"\xF0\x0A\x18\x08\x15\x00\x01M\x16\x00\x01!";
    assert_eq!(response(auth), Ok(&b"!"[..]));
    assert_eq!(response(b"\xE0\x00"), Err(ReasonCode::Success));
    for wrong in [
        &b"\xF0\x06\x18\x04\x15\x00\x01N"[..],
        b"\xF0\x06\x19\x04\x15\x00\x01M",
        b"\xC0\x00",
    ] {
        assert_eq!(response(wrong), Err(ReasonCode::ProtocolError), "{wrong:?}");
    }
}

#[test]
fn mqtt5_3_2_2_8_a_reason_unknown_to_connack_is_sent_as_0x80() {
    for reason in [
        ReasonCode::Success,
        ReasonCode::SessionTakenOver,
        ReasonCode::KeepAliveTimeout,
    ] {
        let mut out = Vec::new();
        Handshake::refuse_with_limit(
            u32::MAX,
            Version::Mqtt5,
            &Failure::new(reason, ""),
            &mut out,
        );
        assert_eq!(out, b"\x20\x03\x00\x80\x00", "{reason:?}");
    }
}

#[test]
fn mqtt5_3_1_2_29_without_problem_information_no_acknowledgement_has_a_reason_string() {
    let mut server = server(&connect_5(b"\x17\x00"));
    server.sends(b"\x62\x02\x00\x09", b"\x70\x03\x00\x09\x92");
}

#[test]
fn mqtt5_4_12_enhanced_authentication() {
    let negotiated = || {
        negotiate(
            ServerOptions::default(),
            &connect_5(b"\x15\x00\x01M\x16\x00\x01x"),
        )
        .expect("accepted")
    };
    let (connecting, mut out) = (negotiated(), Vec::new());
    assert_eq!(connecting.authentication_method.as_deref(), Some("M"));
    // AUTH and CONNACK contain the authentication method of CONNECT [MQTT-4.12.0-2] [MQTT-4.12.0-5].
    connecting.challenge(b"?", &mut out).expect("it fits");
    assert_eq!(out, b"\xF0\x0A\x18\x08\x15\x00\x01M\x16\x00\x01?");
    let response = |bytes| match decode(bytes, Version::Mqtt5, u32::MAX) {
        Ok(Decoded::Packet { packet, .. }) => response_of(&negotiated(), &packet),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        response(b"\xF0\x0A\x18\x08\x15\x00\x01M\x16\x00\x01!"),
        Ok(b"!".to_vec())
    );
    let refused = Err(ReasonCode::ProtocolError);
    // The server refuses AUTH with another reason code [MQTT-4.12.0-3] or another method [MQTT-4.12.0-5], and PINGREQ
    // before CONNACK [MQTT-3.1.2-30].
    assert_eq!(response(b"\xF0\x06\x19\x04\x15\x00\x01M"), refused);
    assert_eq!(response(b"\xF0\x06\x18\x04\x15\x00\x01N"), refused);
    assert_eq!(response(b"\xC0\x00"), refused);
    let accepted = AcceptOptions {
        state: None,
        authentication_data: Some(b"ok".to_vec()),
    };
    let mut out = Vec::new();
    connecting.accept(Now::default(), accepted, &mut out);
    assert!(out.ends_with(b"\x15\x00\x01M\x16\x00\x02ok"));
}

fn response_of(
    negotiated: &dunlin_session::Negotiated,
    packet: &Packet<'_>,
) -> Result<Vec<u8>, ReasonCode> {
    negotiated
        .auth_data_from_response(packet)
        .map(<[u8]>::to_vec)
        .map_err(|failure| failure.reason)
}

#[test]
fn mqtt5_4_9_0_1_the_send_quota_is_the_clients_receive_maximum() {
    let server = server(&connect_5(b"\x21\x00\x02"));
    assert_eq!(server.session.send_quota(), 2);
    let mut server = server_with(
        ServerOptions {
            maximum_inflight: 1,
            ..ServerOptions::default()
        },
        CONNECT_5,
    );
    assert_eq!(server.session.send_quota(), 1);
    server.delivers(delivery(Qos::AtLeastOnce));
    assert_eq!(server.session.send_quota(), 0);
}

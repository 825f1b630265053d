use dunlin_codec::Qos;
use dunlin_time::WallTime;

use super::*;
use crate::{Message, MessageParts, SessionId};

fn provenance_of(client_id: &str, user_name: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let provenance = Provenance {
        accepted_ms: u64::MAX,
        serial: u64::MAX,
        client_id,
        user_name,
    };
    provenance.encode(&mut bytes);
    bytes
}

/// Creates a message, and checks that it and a copy from its parts have the given bytes and their size.
fn checked_message(forwarded: &[u8], provenance: &[u8], expires: Option<WallTime>) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtMostOnce,
        retain: true,
        expires,
        topic: "t",
        forwarded,
        provenance,
        payload: b"on",
    };
    let message = Message::new(parts, &mut Vec::new());
    let copy = Message::new(message.parts(), &mut Vec::new());
    for message in [&message, &copy] {
        let expected = (Cow::Borrowed(forwarded), provenance);
        assert_eq!(message.parts().expanded(), expected);
        assert_eq!(
            (message.expanded_properties(), message.provenance()),
            expected
        );
        assert_eq!(message.memory_bytes(), parts.memory_bytes());
        assert_eq!(message.parts().memory_bytes(), parts.memory_bytes());
        assert_eq!(message.payload(), b"on");
        assert_eq!(message.expires(), expires);
        assert_eq!(
            Provenance::decode(message.parts().provenance),
            Provenance::decode(provenance)
        );
        assert_eq!(
            message.parts().user_property(SOURCE_PROPERTY),
            parts.user_property(SOURCE_PROPERTY)
        );
    }
    copy
}

#[test]
fn a_source_that_repeats_the_provenance_takes_one_byte() {
    for (client_id, user) in [("pump", Some("änn")), ("pump", None), ("", None)] {
        let provenance = provenance_of(client_id, user.unwrap_or_default());
        for (is_checked, others, expires) in [
            (true, &[][..], None),
            (false, &[][..], Some(WallTime(9))),
            (false, &[1, 1][..], None),
        ] {
            let source = Message::encode_source(client_id, user, is_checked);
            let message = checked_message(&[&source[..], others].concat(), &provenance, expires);
            assert_eq!(message.encoded_forwarded_properties(), others);
            assert_eq!(message.parts().provenance.len(), provenance.len() + 1);
            assert_eq!(
                message.publisher_client_id_and_user(),
                Some((client_id, user))
            );
            assert_eq!(message.was_published_without_access_rules(), !is_checked);
        }
    }
}

#[test]
fn other_sources_stay_in_the_properties() {
    let source = Message::encode_source("pump", Some("ann"), true);
    let two_properties = &source[..source.len() - ENCODED_SOURCE_PREFIX.len() - 2];
    let other_third = [two_properties, ENCODED_SOURCE_PREFIX, &b"\0\x01x"[..]].concat();
    let claimed = Message::encode_source("admin", Some("admin"), false);
    let followed = [&source[..], &claimed[..]].concat();
    for (forwarded, provenance) in [
        (two_properties, provenance_of("pump", "ann")),
        (&other_third[..], provenance_of("pump", "ann")),
        (&followed[..], provenance_of("pump", "ann")),
        (&source[..], provenance_of("pum", "pann")),
        (&source[..], provenance_of("pump", "")),
        (&source[..], b"abc".to_vec()),
        (&source[..], Vec::new()),
    ] {
        let message = checked_message(forwarded, &provenance, None);
        assert_eq!(message.encoded_forwarded_properties(), forwarded);
        assert_eq!(
            message.publisher_client_id_and_user(),
            Some(("pump", Some("ann")))
        );
        assert!(!message.was_published_without_access_rules());
    }
}

#[test]
fn a_provenance_alone_is_no_source() {
    let message = checked_message(&[], &provenance_of("pump", "ann"), None);
    assert_eq!(message.publisher_client_id_and_user(), None);
    assert!(matches!(message.expanded_properties(), Cow::Borrowed(_)));
}

//! Tests of the bytes of calls. Nodes of other releases read these bytes, so don't adapt them.

#[path = "../fuzz/checks.rs"]
mod checks;

use std::fmt::Debug;
use std::fs;
use std::future::{pending, ready};
use std::io::{self, Cursor, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{Certificate, CertificateDetails, Grant, GrantedRules, Login, Permission};
use dunlin_connection::PreAuthenticated;
use dunlin_wire::{DecodeError, decode};
use tokio::io::{Join, duplex, join};

use crate::version_5::Version5Frame;
use crate::{
    ApiCaller, BackupReply, BackupRequest, Call, Confirmation, FilePiece, RelayedClient, Request,
    Serial,
};

/// Stream that reads fixed bytes, and records what is written.
type Recorded = Join<Cursor<Vec<u8>>, Vec<u8>>;

#[tokio::test]
async fn requests_have_the_bytes_of_versions_5_and_6() {
    let bare = |request, listener, number| (request, description(listener, ""), vec![number]);
    let cases = [
        (
            relay(&client_with_everything()),
            frame(
                br##"{"listener":"#0","address":"192.0.2.7:1024","username":"ada","expires":{"secs":1,"nanos":5},"attributes":[["site","7"]],"rules":[[0,"a"],[1,"b"],[2,"c"],[3,"d"]],"data":[1,2],"login":2,"certificate":["a","CN=a"],"certificate_details":{"dns":["a"],"email":["b"],"uri":["c"],"ip":["::1"],"fingerprint":"0f"},"certificate_serial":[[[1],[2],[3]],[[4],[5],[6]]],"confirm":true,"relay":9,"tenant":"t"}"##,
            ),
            [
                &b"\x01\x02#0\x01\x0e192.0.2.7:1024\x01\x03ada\x01\x01\x05\x01\x04site\x017"[..],
                b"\x01\x04\x00\x01a\x01\x01b\x02\x01c\x03\x01d\x01\x02\x01\x02\x02",
                b"\x01\x01\x01a\x04CN=a\x01\x01\x01a\x01\x01b\x01\x01c\x01\x03::1\x01\x020f",
                b"\x01\x02\x01\x01\x01\x02\x01\x03\x01\x04\x01\x05\x01\x06\x01\x09\x01\x01t",
            ]
            .concat(),
        ),
        (
            relay(&client_of_listener("a")),
            description("a", r#","confirm":true"#),
            [&b"\x01\x01a"[..], &[0; 12]].concat(),
        ),
        (
            Request::Revocation {
                client_id: "pump".into(),
                serial: Serial::from_parts(&[[vec![1], vec![2], vec![3]]]).expect("a serial"),
            },
            [
                description("$revocation", r#","certificate_serial":[[[1],[2],[3]]]"#),
                frame(b"pump"),
            ]
            .concat(),
            b"\x02\x04pump\x01\x01\x01\x01\x02\x01\x03".to_vec(),
        ),
        (
            api(None),
            api_description(r#"["role","admin"]"#),
            b"\x03\x01\x03ada\x05admin\x00\x01\x07[::1]:7".to_vec(),
        ),
        (
            api(Some("t")),
            api_description(r#"["caller-tenant","t"],["tenant-role","admin"]"#),
            b"\x03\x01\x03ada\x05admin\x01\x01t\x01\x07[::1]:7".to_vec(),
        ),
        bare(Request::QueuedMessages {}, "$node", 4),
        bare(Request::Feed {}, "$feed", 5),
        bare(Request::Move {}, "$move", 6),
        bare(Request::Replica {}, "$copy", 7),
        bare(Request::Repair {}, "$repair", 8),
        bare(Request::Handover {}, "$handover", 9),
        bare(Request::Backup {}, "$backup", 10),
        (
            Request::Upload { digest: [7; 32] },
            [description("$upload", ""), vec![7; 32]].concat(),
            [&[11][..], &[7; 32]].concat(),
        ),
    ];
    for (request, version_5, version_6) in &cases {
        // A process that doesn't know the cluster version yet has a lower one.
        for (version, expected) in [(0, version_5), (5, version_5), (6, &frame(version_6))] {
            let mut call = open(request, version).await.expect("there is room");
            assert_eq!(call.stream().writer(), expected, "{request:?}");
            let (accepted, mut call) = accept(&[expected, &b"next"[..]].concat())
                .await
                .expect("a request");
            assert_eq!(&accepted, request);
            assert_eq!(call.stream().reader().position(), expected.len() as u64);
        }
    }
    for number in 0..=u8::MAX {
        let is_known =
            decode::<Request>(&[number]) != Err(DecodeError("unknown variant of Request"));
        let is_tested = cases.iter().any(|(_, _, bytes)| bytes[0] == number);
        assert_eq!(
            is_known, is_tested,
            "request {number} needs its expected bytes"
        );
    }
}

#[tokio::test]
async fn frames_have_the_bytes_of_versions_5_and_6() {
    expect_frame(Confirmation::Done {}, b"\x01", b"\x01").await;
    expect_frame(FilePiece(b"ab".into()), b"ab", b"\x02ab").await;
    expect_frame(FilePiece(Vec::new()), b"", b"\x00").await;
    let largest = vec![7; FilePiece::MAX_LENGTH];
    let encoded = [&b"\x80\x80\x01"[..], &largest].concat();
    expect_frame(FilePiece(largest.clone()), &largest, &encoded).await;
    expect_frame(BackupRequest::EndHere {}, b"\x01", b"\x01").await;
    expect_frame(BackupRequest::Send {}, b"\x02", b"\x02").await;
    let pinned = BackupReply::Pinned { newest: (2, 48) };
    expect_frame(pinned, &frame(br#"{"pinned":[2,48]}"#), b"\x01\x02\x30").await;
    let segments = vec![(1, 9)];
    let cut = BackupReply::Cut { segments };
    expect_frame(cut, &frame(br#"{"cut":[[1,9]]}"#), b"\x02\x01\x01\x09").await;
    let reason = "no".into();
    let refused = BackupReply::Refused { reason };
    expect_frame(refused, &frame(br#"{"refused":"no"}"#), b"\x03\x02no").await;
}

#[test]
fn a_relayed_client_keeps_all_its_properties() {
    for client in [client_with_everything(), client_of_listener("a")] {
        let relayed = RelayedClient::new(&client)
            .into_client()
            .expect("valid rules");
        assert_eq!(format!("{relayed:?}"), format!("{client:?}"));
    }
    for rule in [(4, "a".into()), (1, "#/a".into())] {
        let mut relayed = RelayedClient::new(&client_of_listener("a"));
        relayed.rules = Some(vec![rule]);
        assert!(relayed.into_client().is_err());
    }
}

#[tokio::test]
async fn a_tenants_caller_of_version_5_has_its_role_in_the_tenant() {
    let attributes = r#"["role","metrics"],["caller-tenant","t"],["tenant-role","admin"]"#;
    let (request, _) = accept(&api_description(attributes))
        .await
        .expect("a request");
    assert_eq!(request, api(Some("t")));
}

#[tokio::test]
async fn the_name_of_a_listener_is_never_taken_for_a_request() {
    let request = relay(&client_of_listener("$api"));
    assert!(open(&request, 5).await.is_err());
    let mut call = open(&request, 6).await.expect("there is room");
    let version_5 = description("$api", r#","confirm":true"#);
    for bytes in [call.stream().writer(), &version_5] {
        assert_eq!(accept(bytes).await.expect("a request").0, request);
    }
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    for bytes in [
        frame(b""),
        frame(b"\x06\x00"),
        frame(b"\x02\x04pump\x00"),
        b"\0\x10\0\x01".to_vec(),
        description("$unknown", ""),
        description("$revocation", ""),
    ] {
        let error = accept(&bytes).await.err().expect("no request");
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
}

#[tokio::test(start_paused = true)]
async fn both_ends_of_a_call_have_a_deadline() {
    let opened = Call::<Recorded>::open(pending(), &Request::Move {}, 6).await;
    assert_eq!(opened.err().expect("no stream").kind(), ErrorKind::TimedOut);
    let (silent, _open) = duplex(1);
    let accepted = Call::accept(silent).await;
    assert_eq!(
        accepted.err().expect("no request").kind(),
        ErrorKind::TimedOut
    );
}

#[test]
fn the_fuzz_corpus_passes() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/request");
    for entry in fs::read_dir(corpus).expect("corpus directory") {
        let input = fs::read(entry.expect("directory entry").path()).expect("readable input");
        for length in 0..=input.len() {
            checks::request(&input[..length]);
        }
    }
}

/// Checks that a reply has the form of its request, for the called and for the calling node.
async fn expect_frame<F: Version5Frame + Debug + PartialEq>(
    value: F,
    version_5: &[u8],
    version_6: &[u8],
) {
    for (version, request, expected) in [
        (5, description("$move", ""), version_5.to_vec()),
        (6, frame(b"\x06"), frame(version_6)),
    ] {
        let (request, mut called) = accept(&request).await.expect("a request");
        called.send(&value).await.expect("there is room");
        assert_eq!(called.stream().writer(), &expected);
        let calling = Call::open(ready(Ok(recorded(&expected))), &request, version).await;
        let received = calling.expect("there is room").receive::<F>().await;
        assert_eq!(received.expect("a frame"), value);
    }
}

fn recorded(input: &[u8]) -> Recorded {
    join(Cursor::new(input.to_vec()), Vec::new())
}

async fn open(request: &Request, version: u16) -> io::Result<Call<Recorded>> {
    Call::open(ready(Ok(recorded(b""))), request, version).await
}

async fn accept(bytes: &[u8]) -> io::Result<(Request, Call<Recorded>)> {
    Call::accept(recorded(bytes)).await
}

fn frame(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[..], content].concat()
}

/// Returns a request of version 5 with empty required fields, and `more` at its end.
fn description(listener: &str, more: &str) -> Vec<u8> {
    let json = format!(
        r#"{{"listener":"{listener}","address":null,"username":null,"expires":null,"attributes":[],"rules":null,"data":null{more}}}"#
    );
    frame(json.as_bytes())
}

fn api_description(attributes: &str) -> Vec<u8> {
    let json = format!(
        r#"{{"listener":"$api","address":"[::1]:7","username":"ada","expires":null,"attributes":[{attributes}],"rules":null,"data":null}}"#
    );
    frame(json.as_bytes())
}

fn api(tenant: Option<&str>) -> Request {
    let caller = ApiCaller {
        name: Some("ada".into()),
        role: "admin".into(),
        tenant: tenant.map(Into::into),
        address: Some("[::1]:7".parse().expect("an address")),
    };
    Request::Api { caller }
}

fn relay(client: &PreAuthenticated) -> Request {
    let client = Box::new(RelayedClient::new(client));
    Request::Relay { client }
}

fn client_of_listener(listener: &str) -> PreAuthenticated {
    PreAuthenticated {
        listener: listener.into(),
        ..PreAuthenticated::default()
    }
}

fn client_with_everything() -> PreAuthenticated {
    let rules = [
        (Permission::Deny, "a"),
        (Permission::Read, "b"),
        (Permission::Write, "c"),
        (Permission::ReadWrite, "d"),
    ];
    let chain = [[vec![1], vec![2], vec![3]], [vec![4], vec![5], vec![6]]];
    PreAuthenticated {
        grant: Grant {
            username: Some("ada".into()),
            expires_in: Some(Duration::new(1, 5)),
            attributes: vec![("site".into(), "7".into())],
            rules: Some(GrantedRules::new(rules).expect("filters")),
            data: Some(vec![1, 2].into()),
            login: Login::Certificate,
            password_version: None,
        },
        address: Some("192.0.2.7:1024".parse().expect("an address")),
        listener: "#0".into(),
        certificate: Some(Certificate {
            common_name: Some("a".into()),
            subject: "CN=a".into(),
            details: Some(Arc::new(CertificateDetails {
                dns: vec!["a".into()],
                email: vec!["b".into()],
                uri: vec!["c".into()],
                ip: vec!["::1".into()],
                fingerprint: Some("0f".into()),
            })),
        }),
        certificate_serial: Serial::from_parts(&chain).map(|serial| serial.0),
        relay_id: Some(9),
        tenant: Some("t".into()),
    }
}

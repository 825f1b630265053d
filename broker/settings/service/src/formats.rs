//! Tests of the bytes of calls. Nodes of other releases read these bytes, so don't adapt them.

#[path = "../fuzz/checks.rs"]
mod checks;

use std::fmt::Debug;
use std::fs;
use std::future::{pending, ready};
use std::io::{self, Cursor, ErrorKind};
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{
    Certificate, CertificateDetails, Grant, GrantedRules, Login, PasswordVersion, Permission,
    UserGeneration,
};
use dunlin_connection::PreAuthenticated;
use dunlin_framing::Frame;
use dunlin_wire::{DecodeError, decode};
use tokio::io::{Join, duplex, join};

use crate::{
    ApiCaller, BackupReply, BackupRequest, Call, Confirmation, FilePiece, RelayedClient, Request,
    Serial,
};

/// Stream that reads fixed bytes, and records what is written.
type Recorded = Join<Cursor<Vec<u8>>, Vec<u8>>;

/// Request of version 7 for a client of the first listener, which is named `[::]:1` on the calling node.
const RELAY_WITH_LISTENER: &[u8] = b"\x0c\x02#0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x06[::]:1\0";

#[tokio::test]
async fn requests_have_the_bytes_of_version_6() {
    let cases = [
        (
            relay(&client_with_everything()),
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
            [&b"\x01\x01a"[..], &[0; 12]].concat(),
        ),
        (
            Request::Revocation {
                client_id: "pump".into(),
                serial: Serial::from_parts(&[[vec![1], vec![2], vec![3]]]).expect("a serial"),
            },
            b"\x02\x04pump\x01\x01\x01\x01\x02\x01\x03".to_vec(),
        ),
        (
            api(None),
            b"\x03\x01\x03ada\x05admin\x00\x01\x07[::1]:7".to_vec(),
        ),
        (
            api(Some("t")),
            b"\x03\x01\x03ada\x05admin\x01\x01t\x01\x07[::1]:7".to_vec(),
        ),
        (Request::QueuedMessages {}, vec![4]),
        (Request::Feed {}, vec![5]),
        (Request::Move {}, vec![6]),
        (Request::Replica {}, vec![7]),
        (Request::Repair {}, vec![8]),
        (Request::Handover {}, vec![9]),
        (Request::Backup {}, vec![10]),
        (
            Request::Upload { digest: [7; 32] },
            [&[11][..], &[7; 32]].concat(),
        ),
    ];
    for (request, bytes) in &cases {
        let expected = frame(bytes);
        let mut call = open(request, 6).await.expect("there is room");
        assert_eq!(call.stream().writer(), &expected, "{request:?}");
        let (accepted, mut call) = accept(&[&expected[..], b"next"].concat())
            .await
            .expect("a request");
        assert_eq!(&accepted, request);
        assert_eq!(call.stream().reader().position(), expected.len() as u64);
    }
    for number in 0..=u8::MAX {
        let is_known =
            decode::<Request>(&[number]) != Err(DecodeError("unknown variant of Request"));
        let is_tested =
            cases.iter().any(|(_, bytes)| bytes[0] == number) || number == RELAY_WITH_LISTENER[0];
        assert_eq!(
            is_known, is_tested,
            "request {number} needs its expected bytes"
        );
    }
}

#[tokio::test]
async fn the_name_of_a_listener_is_sent_from_version_7() {
    let client = PreAuthenticated {
        listener_name: Some("[::]:1".into()),
        ..client_of_listener("#0")
    };
    assert_eq!(Request::relay(&client, 6), relay(&client_of_listener("#0")));
    let request = Request::relay(&client, 7);
    assert!(open(&request, 6).await.is_err());
    let expected = frame(RELAY_WITH_LISTENER);
    let mut call = open(&request, 7).await.expect("there is room");
    assert_eq!(call.stream().writer(), &expected);
    assert_eq!(accept(&expected).await.expect("a request").0, request);
}

#[tokio::test]
async fn the_version_of_a_managed_password_is_sent_from_version_7() {
    let mut client = client_of_listener("a");
    client.grant.login = Login::PasswordFile(UserGeneration::default());
    client.grant.password_version = NonZeroU32::new(9).map(PasswordVersion);
    assert_eq!(Request::relay(&client, 7), relay(&client));

    client.grant.login = Login::Managed(UserGeneration::default());
    assert!(matches!(relay(&client), Request::Relay { .. }));
    let request = Request::relay(&client, 7);
    let expected = frame(b"\x0c\x01a\0\0\0\0\0\0\x06\0\0\0\0\0\0\x01\x09");
    let mut call = open(&request, 7).await.expect("there is room");
    assert_eq!(call.stream().writer(), &expected);
    assert_eq!(accept(&expected).await.expect("a request").0, request);
}

#[tokio::test]
async fn frames_have_the_bytes_of_version_6() {
    expect_frame(Confirmation::Done {}, b"\x01").await;
    expect_frame(FilePiece(b"ab".into()), b"\x02ab").await;
    expect_frame(FilePiece(Vec::new()), b"\x00").await;
    let largest = vec![7; FilePiece::MAX_LENGTH];
    let encoded = [&b"\x80\x80\x01"[..], &largest].concat();
    expect_frame(FilePiece(largest), &encoded).await;
    expect_frame(BackupRequest::EndHere {}, b"\x01").await;
    expect_frame(BackupRequest::Send {}, b"\x02").await;
    let pinned = BackupReply::Pinned { newest: (2, 48) };
    expect_frame(pinned, b"\x01\x02\x30").await;
    let segments = vec![(1, 9)];
    expect_frame(BackupReply::Cut { segments }, b"\x02\x01\x01\x09").await;
    let reason = "no".into();
    expect_frame(BackupReply::Refused { reason }, b"\x03\x02no").await;
}

#[test]
fn a_relayed_client_keeps_all_its_properties() {
    for client in [client_with_everything(), client_of_listener("a")] {
        let relayed = RelayedClient::new(&client)
            .into_client(client.listener_name.as_deref().map(Into::into))
            .expect("valid rules");
        assert_eq!(format!("{relayed:?}"), format!("{client:?}"));
    }
    for rule in [(4, "a".into()), (1, "#/a".into())] {
        let mut relayed = RelayedClient::new(&client_of_listener("a"));
        relayed.rules = Some(vec![rule]);
        assert!(relayed.into_client(None).is_err());
    }
}

#[tokio::test]
async fn a_request_is_not_sent_before_all_nodes_know_it() {
    let error = open(&Request::Move {}, 0).await.err().expect("no call");
    assert_eq!(error.to_string(), "not all nodes are updated yet");
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    for bytes in [
        frame(b""),
        frame(b"\x06\x00"),
        frame(b"\x02\x04pump\x00"),
        b"\0\x10\0\x01".to_vec(),
        frame(br#"{"listener":"$move"}"#),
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

/// Checks the bytes of a frame, for the called and for the calling node.
async fn expect_frame<F: Frame + Debug + PartialEq>(value: F, bytes: &[u8]) {
    let expected = frame(bytes);
    let (request, mut called) = accept(&frame(b"\x06")).await.expect("a request");
    called.send(&value).await.expect("there is room");
    assert_eq!(called.stream().writer(), &expected);
    let calling = Call::open(ready(Ok(recorded(&expected))), &request, 6).await;
    let received = calling.expect("there is room").receive::<F>().await;
    assert_eq!(received.expect("a frame"), value);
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
    Request::relay(client, 6)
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
        listener_name: Some("[::]:1".into()),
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

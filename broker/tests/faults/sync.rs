//! If the disk reports an error for a sync, the broker stops, and loses no acknowledged message.

use dunlin_codec::{Packet, Publish, Qos};
use dunlin_testkit::{Daemon, LISTENER, id};
use tempfile::TempDir;

use crate::faulty::{Fault, dunlin};

/// Exit code of a broker whose disk has failed (EX_IOERR).
const DISK_FAILED: i32 = 74;

#[test]
fn a_failed_sync_stops_the_broker() {
    let home = TempDir::new().expect("a directory");
    let sign = home.path().join("sign");
    let program = dunlin(home.path(), Fault::FailSync, &sign);
    let mut daemon = Daemon::within(program, home, LISTENER);
    let mut client = daemon.client("one");
    client.publish_retained("t", b"acknowledged", Qos::AtLeastOnce);
    std::fs::write(&sign, "").expect("a file");
    client.send(&Packet::Publish(Publish {
        topic: "t",
        payload: b"not acknowledged",
        qos: Qos::AtLeastOnce,
        retain: true,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    client.expect_close();
    let (code, said) = daemon.last_words();
    assert_eq!(code, Some(DISK_FAILED), "{said}");
    let line = said.lines().last().unwrap_or_default();
    for part in [
        "cannot read or write data_dir, exiting to protect stored data: check the disk, then start the broker again",
        "0000000000000001.log",
        "(os error 5)",
        "nothing more can be acknowledged. Check the disk, then start again",
    ] {
        assert!(line.contains(part), "{part}: {said}");
    }
    std::fs::remove_file(&sign).expect("it was there");
    daemon.start_again();
    let mut client = daemon.client("two");
    client.subscribe("t", Qos::AtMostOnce);
    // After the restart, the retained message is either the acknowledged one, or the newer one that was never
    // acknowledged.
    let frame = client.receive();
    let payload = frame.publish().payload.to_owned();
    assert!([&b"acknowledged"[..], b"not acknowledged"].contains(&&*payload));
}

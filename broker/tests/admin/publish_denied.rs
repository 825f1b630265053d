//! `POST publish` reports subscribers that may not read the message as dropped.

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::succeed;
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::json;

#[test]
fn denied_deliveries_count_as_dropped() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), "pattern read cmd/%u\n").expect("a file");
    let daemon = Daemon::prepared(directory, &format!("access.acl_file = \"acl\"\n{LISTENER}"));
    let subscribe = |name: &str, filter: &str| {
        let mut client = Device::new(name, name).persistent().connect(&daemon);
        client.subscribe(filter, Qos::AtLeastOnce);
        client
    };
    let _online = subscribe("online", "cmd/+");
    subscribe("offline", "cmd/+").disconnect();
    let _members = ["first", "second"].map(|name| subscribe(name, "$share/g/cmd/+"));
    for qos in 0..=2 {
        for (topic, dropped) in [("cmd/online", 2), ("cmd/second", 2), ("cmd/other", 3)] {
            let body = json!({ "topic": topic, "qos": qos });
            let expected = json!({ "matched": 3, "dropped": dropped, "reason_code": 0 });
            let answer = succeed(&daemon, "POST", "publish", &body);
            assert_eq!(answer, expected, "{body}");
        }
    }
    let body = json!({ "topic": "cmd/other", "reply_timeout_ms": 30_000 });
    let start = std::time::Instant::now();
    let answer = succeed(&daemon, "POST", "publish", &body);
    assert!(start.elapsed().as_secs() < 30, "{answer}");
    assert_eq!(answer["dropped"], 3, "{answer}");
}

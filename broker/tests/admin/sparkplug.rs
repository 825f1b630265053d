//! Decoded Sparkplug B payloads in the API and in `dunlin topic`.

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use super::commands::dunlin;

pub const BIRTH: &[u8] = include_bytes!("../../../sdk/tests/sdk/sparkplug/birth.bin");
const DATA: &[u8] = include_bytes!("../../../sdk/tests/sdk/sparkplug/data.bin");

/// Returns the decoded payload in the list of topics.
fn decoded(daemon: &Daemon, topic: &str) -> Value {
    let (_, text) = daemon.http("GET", &format!("/api/v1/topics/list?filter={topic}"), "");
    super::json(&text)["topics"][0]["value"]["sparkplug"].take()
}

#[test]
fn aliases_get_their_names_from_the_certificate_of_the_same_publisher_and_mount_point() {
    let daemon = Daemon::with("");
    let mut edge = daemon.client("edge");
    let certificate = "a/$sparkplug/certificates/spBv1.0/g/DBIRTH/n/d";
    edge.publish_retained(certificate, BIRTH, Qos::AtLeastOnce);
    assert_eq!(decoded(&daemon, certificate)["metrics"][0]["value"], "21");
    // A repeated field replaces the timestamp.
    let before_birth = [DATA, b"\x08\x01"].concat();
    for (topic, payload, name) in [
        ("a/spBv1.0/g/DCMD/n/d", DATA, json!("Hall/Temperature")),
        ("a/spBv1.0/g/DCMD/n/d", &before_birth, Value::Null),
        ("a/spBv1.0/g/DDATA/n/other", DATA, Value::Null),
        ("b/spBv1.0/g/DDATA/n/d", DATA, Value::Null),
    ] {
        edge.publish_retained(topic, payload, Qos::AtLeastOnce);
        let metric = &decoded(&daemon, topic)["metrics"][0];
        assert_eq!((&metric["name"], &metric["alias"]), (&name, &json!(7)));
    }

    edge.publish("a/spBv1.0/g/DDATA/n/d", DATA, Qos::AtLeastOnce);
    let output = Wait::seconds(30).ok(|| {
        let (_, output) = dunlin(&daemon, &["topic", "a/spBv1.0/g/DDATA/n/d"]);
        if output.contains("edge") {
            Ok(output)
        } else {
            Err(output)
        }
    });
    for expected in ["Hall/Temperature=-5, Levels=[-1,2]", "Int8Array"] {
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn long_payloads_are_decoded_in_part_and_invalid_ones_get_a_reason() {
    let daemon = Daemon::with("");
    let mut edge = daemon.client("edge");
    let mut decode = |topic, payload: &[u8]| {
        edge.publish_retained(topic, payload, Qos::AtLeastOnce);
        decoded(&daemon, topic)
    };
    let long = decode("spBv1.0/g/NBIRTH/n", &BIRTH.repeat(100));
    assert_eq!(long["truncated"], true);
    assert_eq!(long["metrics"][29]["name"], "Levels");
    let error = "the payload is not valid Sparkplug B: a field is incomplete";
    assert_eq!(decode("spBv1.0/g/NDATA/n", &DATA[..12])["error"], error);
    assert_eq!(decode("spBv1.0/STATE/host", b"{}"), Value::Null);
    assert_eq!(decode("other/g/NDATA/n", DATA), Value::Null);
}

//! Connectors in a running broker, with the plugin `influx` and a web server that plays the database.

#[cfg(feature = "cluster")]
mod cluster;
mod configuration;
mod database;
mod delivery;

use std::ops::Range;
use std::path::PathBuf;

use database::Database;
use dunlin_codec::{Packet, Publish, Qos};
use dunlin_testkit::Daemon;
use serde_json::Value;

/// Maximum number of messages in a batch.
const BATCH: usize = 20;

/// Returns the path of a plugin that is included with Dunlin.
fn dist(name: &str) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.join("../../plugins/dist").join(format!("{name}.wasm"))
}

/// Returns the configuration of the connector `db`, which sends the topic `t` to the database.
fn connector(database: &Database) -> String {
    let origin = database.origin();
    format!(
        "[[connectors]]\nname = \"db\"\npath = {:?}\ntopics = [\"t\"]\nbatch_messages = {BATCH}\n\
         restart_pause = \"20ms\"\nrestart_pause_max = \"100ms\"\ngrants.http = [\"{origin}\"]\n\
         config = {{ url = \"{origin}\", database = \"test\", measurement = \"m\" }}\n",
        dist("influx")
    )
}

/// Publishes each number with QoS 1, and waits for all acknowledgements.
fn publish(broker: &Daemon, numbers: Range<u32>) {
    let mut client = broker.client("publisher");
    let numbers: Vec<_> = numbers.collect();
    for chunk in numbers.chunks(500) {
        for (number, id) in chunk.iter().zip(1..) {
            client.send(&Packet::Publish(Publish {
                topic: "t",
                payload: number.to_string().as_bytes(),
                qos: Qos::AtLeastOnce,
                packet_id: Some(dunlin_testkit::id(id)),
                ..Publish::default()
            }));
        }
        for _ in chunk {
            assert!(!client.receive().puback().1.is_error());
        }
    }
}

/// Returns the state of the only connector in the API.
fn state(broker: &Daemon) -> Value {
    let (_, body) = broker.http("GET", "/api/v1/bridges", "");
    let mut body: Value = serde_json::from_str(&body).expect("JSON");
    body["bridges"][0].take()
}

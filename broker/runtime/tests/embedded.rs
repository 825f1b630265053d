//! Brokers inside this process.

use std::io::{Read, Write};
use std::net::TcpStream;

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_runtime::{EmbeddedBroker, Error};
use dunlin_testkit::Client;
use tempfile::TempDir;

fn start(config: &str) -> EmbeddedBroker {
    EmbeddedBroker::start(config).expect("the broker starts")
}

#[test]
fn brokers_without_settings_run_side_by_side_and_write_no_files() {
    let brokers = [start(""), start("")];
    let mut clients = brokers
        .each_ref()
        .map(|broker| Client::clean(&broker.address(), Version::Mqtt5, "same"));
    for client in &mut clients {
        client.subscribe("topic", Qos::AtMostOnce);
        client.publish("topic", b"payload", Qos::AtMostOnce);
        client.expect_message("topic", b"payload");
    }
    assert!(brokers[0].address().ip().is_loopback());
    assert_eq!(brokers[0].admin_address(), None);
    assert!(!std::path::Path::new("dunlin-data").exists());
}

#[test]
fn stopping_disconnects_clients_and_closes_the_ports() {
    let broker = start("admin.address = \"127.0.0.1:0\"");
    let (mqtt, admin) = (
        broker.address(),
        broker.admin_address().expect("an address"),
    );
    let mut http = TcpStream::connect(admin).expect("a connection");
    http.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")
        .expect("a request");
    let mut response = String::new();
    http.read_to_string(&mut response).expect("a response");
    assert!(response.contains(" 200 "), "{response}");

    let mut client = Client::clean(&mqtt, Version::Mqtt5, "client");
    broker.stop();
    client.expect_end(ReasonCode::ServerShuttingDown);
    assert!(TcpStream::connect(mqtt).is_err());
    assert!(TcpStream::connect(admin).is_err());
}

#[test]
fn the_next_broker_finds_the_stored_messages() {
    let directory = TempDir::new().expect("a directory");
    let config = format!("data_dir = {:?}", directory.path());
    let first = start(&config);
    let (mut subscriber, _) = Client::resuming(&first.address(), Version::Mqtt5, "subscriber");
    subscriber.subscribe("topic", Qos::AtLeastOnce);
    subscriber.disconnect();
    let mut publisher = Client::clean(&first.address(), Version::Mqtt5, "publisher");
    publisher.publish("topic", b"payload", Qos::AtLeastOnce);
    publisher.disconnect();
    first.stop();

    let second = start(&config);
    let (mut subscriber, has_session) =
        Client::resuming(&second.address(), Version::Mqtt5, "subscriber");
    assert!(has_session);
    subscriber.expect_message("topic", b"payload");
}

#[test]
fn errors_name_their_cause() {
    let refused = |config: &str| EmbeddedBroker::start(config).expect_err("an error");
    let error = refused("wrokers = 1");
    assert!(matches!(error, Error::Config(_)), "{error}");
    assert!(error.to_string().contains("workers"), "{error}");

    let error = refused(
        "data_dir = \"unused\"\ncluster.join = [\"127.0.0.1:1\"]\ncluster.secret = \"0123456789abcdef0123456789abcdef\"",
    );
    assert!(matches!(error, Error::EmbeddedInCluster), "{error}");

    let other = start("");
    let address = other.address().to_string();
    let error = refused(&format!("[[listeners]]\naddress = \"{address}\""));
    assert!(matches!(error, Error::Listener(_)), "{error}");
    assert!(error.to_string().contains(&address), "{error}");
}

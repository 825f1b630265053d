//! Receiving from logs in which other records get the offsets of consumed ones.

use dunlin_sdk::{Connector, mock};
use serde_json::json;

use crate::{
    client::{Client, WAIT, payloads, real_network},
    server::Server,
};

pub fn a_topic_that_is_created_again_is_read_from_its_beginning(server: &Server) {
    let create_again = |lines| {
        server.delete_topic("again");
        server.create_topic("again", &[&[1]], &[]);
        server.write("again", &[], lines);
    };
    server.create_topic("again", &[&[1]], &[]);
    let consumer = || Client::consumer(server, "again", json!({}));
    let mut client = consumer();
    server.write("again", &[], "a:1\n");
    assert_eq!(payloads(&client.receive(1)), ["1"]);

    // The connector never sees the topic missing, and its offset exists in the new one.
    create_again("a:2\na:3\n");
    mock::pass(std::time::Duration::from_secs(2));
    assert_eq!(payloads(&client.receive(1)), ["2"]);
    assert_eq!(payloads(&client.poll(1)), ["3"]);

    // The commit for the old topic reaches the new one.
    create_again("a:4\na:5\na:6\n");
    WAIT.until("commit", || client.plugin.commit().is_ok());
    assert_eq!(payloads(&consumer().receive(1)), ["4"]);
}

/// Consumes three records in each of two topics, and removes the last two from Kafka's file, as a power failure can. Returns
/// the consumer of the first topic.
pub fn lose_records_at_the_next_crash(server: &Server) -> Client {
    real_network();
    let topics = ["lost-running", "lost-stopped"];
    let [running, _] = topics.map(|topic| {
        server.create_topic(topic, &[&[1]], &[]);
        let mut client = Client::consumer(server, topic, json!({}));
        server.write(topic, &[], "a:kept\n");
        let length = server.segment(topic).metadata().unwrap().len();
        server.write(topic, &[], "a:lost\na:lost\n");
        assert_eq!(client.receive(3).len(), 3);
        server.segment(topic).set_len(length).unwrap();
        client
    });
    running
}

pub fn records_at_the_offsets_of_lost_ones_are_read(server: &Server, running: Client) {
    for topic in ["lost-running", "lost-stopped"] {
        server.write(topic, &[], "a:1\na:2\na:3\n");
    }
    for mut client in [running, Client::consumer(server, "lost-stopped", json!({}))] {
        assert_eq!(payloads(&client.receive(1)), ["1"]);
        assert_eq!(payloads(&client.receive(2)), ["2", "3"]);
    }
}

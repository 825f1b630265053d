//! Failures between the write of a record batch and its confirmation.

use std::{process::Command, sync::mpsc, thread};

use dunlin_sdk::connector::Message;
use serde_json::json;

use crate::{
    client::{Client, DEADLINE, WAIT, message, payloads, real_network},
    server::Server,
};

const BATCH: usize = 100;

pub fn lost_response_causes_no_duplicates(server: &Server) {
    let loss = real_network();
    for (topic, idempotent) in [("lost", true), ("lost-twice", false)] {
        let mut client =
            Client::producer(server, json!({"topic": topic, "idempotent": idempotent}));
        client.send(batch(0));
        loss.set(Some(Box::new(|| {})));
        client.send(batch(1));
        client.send(batch(2));
        let records = server.read(topic, "%s");
        if idempotent {
            assert_complete(records.iter().map(String::as_str), 3);
        } else {
            // The lost response does cause duplicates without idempotence.
            assert!(records.len() > 3 * BATCH);
        }
    }
}

pub fn killed_broker_causes_no_loss_and_no_duplicates(server: &mut Server) {
    let loss = real_network();
    server.create_topic("killed", &[&[1][..]; 3], &[]);
    let mut consumer = Client::consumer(server, "killed", json!({}));
    let mut producer = Client::producer(server, json!({"topic": "killed"}));
    producer.send(batch(0));
    let mut received = consumer.receive(BATCH / 2);

    let (pid, (killed, wait_for_kill)) = (server.pid(), mpsc::channel());
    loss.set(Some(Box::new(move || {
        signal("KILL", pid);
        killed.send(()).unwrap();
    })));
    let restarting = &mut *server;
    thread::scope(|scope| {
        scope.spawn(move || {
            wait_for_kill.recv_timeout(DEADLINE).unwrap();
            restarting.restart();
        });
        producer.send(batch(1));
    });
    producer.send(batch(2));
    assert_complete(server.read("killed", "%s").iter().map(String::as_str), 3);
    received.extend(consumer.receive(3 * BATCH - received.len()));
    assert_complete(payloads(&received).into_iter(), 3);
}

pub fn leader_change_causes_no_loss_and_no_duplicates(server: &Server) {
    let loss = real_network();
    let second = Server::start(Some(server));
    WAIT.until("both brokers are known", || {
        server.describe("none").contains("2 brokers")
    });
    server.create_topic("moved", &[&[2, 1], &[1, 2], &[2, 1]], &[]);
    WAIT.until("the second broker is a leader", || {
        server.describe("moved").contains("leader 2")
    });
    // The clients only have the address of the broker that stops.
    let mut consumer = Client::consumer(&second, "moved", json!({}));
    let mut producer = Client::producer(&second, json!({"topic": "moved", "partition": "0"}));
    Client::producer(&second, json!({"topic": "moved"})).send(batch(0));
    let mut received = consumer.receive(BATCH);

    let pid = second.pid();
    loss.set(Some(Box::new({
        let mut describe = server.kcat(&["-L", "-t", "moved"]);
        move || {
            signal("TERM", pid);
            WAIT.until("the leaders move", || {
                let description = String::from_utf8(describe.output().unwrap().stdout).unwrap();
                description.matches("leader 1").count() == 3
            });
        }
    })));
    producer.send(batch(1));
    producer.send(batch(2));
    assert_complete(server.read("moved", "%s").iter().map(String::as_str), 3);
    received.extend(consumer.receive(2 * BATCH));
    assert_complete(payloads(&received).into_iter(), 3);
}

/// Returns consecutively numbered messages. The MQTT topic depends on the batch and on the number's last digit.
fn batch(index: usize) -> impl Iterator<Item = Message> {
    (index * BATCH..(index + 1) * BATCH)
        .map(move |n| message(&format!("{index}/{}", n % 10), n.to_string()))
}

/// Asserts that each number of the batches occurs once, and in order for each MQTT topic.
fn assert_complete<'a>(payloads: impl Iterator<Item = &'a str>, batches: usize) {
    let mut numbers: Vec<usize> = payloads.map(|payload| payload.parse().unwrap()).collect();
    let mut expected = Vec::from_iter(0..batches * BATCH);
    for list in [&mut numbers, &mut expected] {
        list.sort_by_key(|n| (n / BATCH, n % 10));
    }
    assert_eq!(numbers, expected);
}

fn signal(name: &str, pid: u32) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status();
    assert!(status.unwrap().success());
}

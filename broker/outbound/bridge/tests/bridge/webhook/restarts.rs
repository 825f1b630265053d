//! Tests restarts of the broker and the webhook while messages are in flight: no message above QoS 0 gets lost.

use std::collections::HashSet;

use dunlin_bridge::Qos;

use super::server::{Reply, Server};
use super::{numbers, publish, start, subscribe, webhook_settings};
use crate::brokers::{Dunlin, WAIT};

const MESSAGES: u32 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    NearCrashes,
    WebhookStops,
    WebhookCrashes,
}

/// Sends [`MESSAGES`] messages to the web server during a failure, and returns the number of duplicates.
fn count_duplicates(failure: Failure, qos: Qos) -> usize {
    let mut near = Dunlin::start();
    // The web server is overloaded now and then.
    let server = Server::start(|number, _| match number % 50 {
        7 => Reply::Status(503),
        _ => Reply::Status(200),
    });
    let settings = webhook_settings(server.url(), qos);
    subscribe(&settings, &near);
    let all = numbers(MESSAGES);
    let (first, second) = all.split_at(all.len() / 2);
    publish(&near, qos, first);
    let mut running = start(&settings, &near);
    WAIT.until("its part", || {
        server.accepted_payloads().len() >= first.len() / 4
    });
    assert!(server.accepted_payloads().len() < first.len(), "too late");
    match failure {
        Failure::NearCrashes => near.crash_and_restart(),
        Failure::WebhookStops => {
            running.stop().expect("no error");
            running = start(&settings, &near);
        }
        Failure::WebhookCrashes => {
            running.crash();
            running = start(&settings, &near);
        }
    }
    publish(&near, qos, second);
    publish(&near, qos, ["end"]);
    WAIT.until("the end", || {
        server
            .accepted_payloads()
            .last()
            .is_some_and(|last| last == "end")
    });
    running.stop().expect("no error");
    let taken = server.accepted_payloads();
    let different: HashSet<_> = taken.iter().map(String::as_str).collect();
    let lost = all.iter().filter(|one| !different.contains(one.as_str()));
    assert_eq!(lost.count(), 0);
    taken.len() - different.len()
}

/// At QoS 1, the broker resends messages whose acknowledgement it hadn't stored before the crash. These may be more
/// messages than the Receive Maximum allows in flight.
#[test]
fn broker_crashes() {
    let twice = count_duplicates(Failure::NearCrashes, Qos::AtLeastOnce);
    println!("our broker crashed, QoS 1: {twice} twice");
    let twice = count_duplicates(Failure::NearCrashes, Qos::ExactlyOnce);
    println!("our broker crashed, QoS 2: {twice} twice");
    assert_eq!(twice, 0);
}

#[test]
fn webhook_stops() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        assert_eq!(count_duplicates(Failure::WebhookStops, qos), 0, "{qos:?}");
    }
}

#[test]
fn webhook_crashes() {
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let twice = count_duplicates(Failure::WebhookCrashes, qos);
        println!("webhook crashed, {qos:?}: {twice} twice");
        // One batch of 100 messages and the acknowledgements of another batch were in flight during the crash.
        assert!(twice <= 200, "{twice}");
    }
}

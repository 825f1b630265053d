//! Messages of a queue that wait in a worker while it processes older ones.

use std::thread::sleep;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;

use crate::consumer::{Received, consumer, publish, publish_numbers, queue};

#[test]
fn messages_do_not_time_out_while_the_worker_acknowledges_older_ones_of_any_queue() {
    const JOB_TIME: Duration = Duration::from_millis(100);
    let jobs = queue("ack_timeout = \"3s\"");
    let mails = jobs.replace("jobs", "mails");
    let daemon = Daemon::with(&format!("{jobs}{mails}"));
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 100);
    worker.subscribe("$queue/mails", Qos::AtLeastOnce);
    publish_numbers(&daemon, "jobs/a", 0..40);
    let prefetched = Vec::from_iter((0..40).map(|_| Received::by(&mut worker)));
    publish(&daemon, &[("mails/a", "mail")]);
    let mail = Received::by(&mut worker);
    for message in prefetched.into_iter().chain([mail]) {
        sleep(JOB_TIME);
        message.accept(&mut worker);
    }
    for (name, count) in [("jobs", 40), ("mails", 1)] {
        let metric = |event| format!("queue_{event}_total{{queue=\"{name}\"}}");
        daemon.expect_metric(&metric("acknowledged"), count);
        assert_eq!(daemon.metric(&metric("retried")), 0, "{name}");
    }
}

#[test]
fn an_orderly_disconnect_is_no_failure() {
    let daemon = Daemon::with(&queue("max_deliveries = 1"));
    publish_numbers(&daemon, "jobs/a", 0..30);
    for done in 0..30 {
        let mut worker = consumer(&daemon, "worker", "$queue/jobs", 100);
        let mut prefetched = Vec::from_iter((done..30).map(|_| Received::by(&mut worker)));
        let first = prefetched.remove(0).accept(&mut worker);
        assert_eq!(first.attempt(), (&*done.to_string(), 1));
        worker.disconnect();
    }
}

#[test]
fn a_lost_connection_fails_only_the_current_message() {
    let daemon = Daemon::with(&queue("max_deliveries = 1\nretry_delay = \"10ms\""));
    publish(&daemon, &[("jobs/a", "poison"), ("jobs/a", "prefetched")]);
    let mut crashing = consumer(&daemon, "crashing", "$queue/jobs", 10);
    for text in ["poison", "prefetched"] {
        assert_eq!(Received::by(&mut crashing).text, text);
    }
    crashing.lose();
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(Received::by(&mut worker).attempt(), ("prefetched", 2));
    daemon.expect_metric("queue_dead_letters{queue=\"jobs\"}", 1);
}

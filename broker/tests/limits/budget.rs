//! The owner that exceeds its share of the disk budget pays for it.

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::backlog::{drain, fill, offer};
use dunlin_testkit::fleet::{self, Device};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Client, Daemon, Wait};

const BUDGET: u64 = 32 << 20;
const DISK: &str = "limits.disk = \"32 MiB\"\n";

fn abandon(daemon: &Daemon, client_id: &str, filter: &str) {
    let mut client = Client::resuming(daemon, Version::Mqtt5, client_id).0;
    client.subscribe(filter, Qos::AtLeastOnce);
    client.disconnect();
}

fn messages(daemon: &Daemon, path: &str) -> u64 {
    get(daemon, path)["messages"].as_u64().expect("a number")
}

#[test]
fn abandoned_sessions_pay_before_queues_and_streams() {
    let feeds = "queues = [{ name = 'jobs', topics = ['jobs'] }]\nstreams = [{ name = 'log', topics = ['log'] }]\n";
    let daemon = Daemon::with(&format!("{DISK}limits.when_full = 'drop_new'\n{feeds}"));
    let mut publisher = daemon.client("publisher");
    for start in 0..40 {
        abandon(&daemon, &format!("app-{start}"), "#");
        for number in 0..150 {
            offer(&mut publisher, "other", number);
        }
        for topic in ["jobs", "log"] {
            assert_eq!(offer(&mut publisher, topic, start), ReasonCode::Success);
        }
    }
    assert_eq!(messages(&daemon, "queues/jobs"), 40);
    assert_eq!(messages(&daemon, "streams/log"), 40);
    assert!(daemon.metric("messages_dropped_queue_full_total") > 0);
    Wait::seconds(30).until("the budget is kept", || {
        daemon.metric("backlog_bytes") < BUDGET / 4 * 5
    });
}

#[test]
fn a_queue_without_a_worker_is_refused_and_displaces_nothing() {
    let daemon = Daemon::with(&format!(
        "{DISK}queues = [{{ name = 'jobs', topics = ['jobs'] }}]\n"
    ));
    abandon(&daemon, "away", "t");
    let mut publisher = daemon.client("publisher");
    fill(&mut publisher, 0..400);
    let is_refused =
        |number: &u32| offer(&mut publisher, "jobs", *number) == ReasonCode::QuotaExceeded;
    let accepted = (0..4000).find(is_refused).expect("a refusal");
    assert_eq!(messages(&daemon, "queues/jobs"), u64::from(accepted));
    drain(
        &mut Client::resuming(&daemon, Version::Mqtt5, "away").0,
        0..400,
    );
}

#[test]
fn a_stream_without_a_size_is_refused_and_loses_nothing() {
    let daemon =
        Daemon::with("limits.disk = '16 MiB'\nstreams = [{ name = 'log', topics = ['t'] }]\n");
    let mut publisher = daemon.client("publisher");
    let is_refused =
        |number: &u32| offer(&mut publisher, "t", *number) == ReasonCode::QuotaExceeded;
    let accepted = (0..4000).find(is_refused).expect("a refusal");
    let mut reader = daemon.client("reader");
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    drain(&mut reader, 0..accepted);
}

/// Returns a broker with the tenants `a` and `b`, each with its own listener.
fn with_tenants(settings: &str, quotas: [&str; 2]) -> Daemon {
    let tenant = |(name, quota)| {
        format!(
            "[[tenants]]\nname = '{name}'\nmax_stored_bytes = '{quota}'\n\
             [[listeners]]\nname = '{name}'\naddress = '127.0.0.1:0'\ntenant = '{name}'\n"
        )
    };
    let tenants = String::from_iter(["a", "b"].into_iter().zip(quotas).map(tenant));
    Daemon::with(&format!("{settings}{tenants}"))
}

/// Returns how many of `count` messages of 10 kB the broker accepts from a tenant.
fn accepted(daemon: &Daemon, listener: usize, count: usize) -> u64 {
    let mut client = Device::new("publisher", "").on(listener).connect(daemon);
    let is_accepted =
        |_: &usize| fleet::offer(&mut client, "t", &[b'x'; 10_000]) == ReasonCode::Success;
    (0..count).filter(is_accepted).count() as u64
}

#[test]
fn the_jobs_of_a_tenant_count_towards_its_quota_also_after_a_crash() {
    let queue = "queues = [{ name = 'jobs', topics = ['$tenant/+/t'] }]\n";
    let mut daemon = with_tenants(&format!("{DISK}{queue}"), ["2 MiB", "16 MiB"]);
    let jobs = accepted(&daemon, 0, 300);
    assert!((200..210).contains(&jobs), "{jobs}");
    daemon.crash();
    daemon.start_again();
    assert_eq!([accepted(&daemon, 0, 5), accepted(&daemon, 1, 5)], [0, 5]);
}

#[test]
fn a_tenant_beyond_its_quota_pays_in_a_shared_stream() {
    let stream = "streams = [{ name = 'log', topics = ['$tenant/+/t'] }]\n";
    let daemon = with_tenants(&format!("{DISK}{stream}"), ["2 MiB", "16 MiB"]);
    for _ in 0..50 {
        assert_eq!(
            [accepted(&daemon, 1, 2), accepted(&daemon, 0, 100)],
            [2, 100]
        );
    }
    Wait::seconds(30).until("the budget is kept", || {
        daemon.metric("backlog_bytes") < BUDGET / 8 * 9
    });
    let mut reader = Device::new("reader", "").on(1).connect(&daemon);
    reader.subscribe("$stream/log@earliest", Qos::AtMostOnce);
    for _ in 0..100 {
        reader.expect_message("t", &[b'x'; 10_000]);
    }
}

#[test]
fn expired_messages_free_the_quota_of_a_tenant() {
    let daemon = with_tenants(
        "limits.default_message_expiry = '5s'\n",
        ["100 KiB", "1 MiB"],
    );
    let mut sink = Device::new("sink", "").persistent().on(0).connect(&daemon);
    sink.subscribe("t", Qos::AtLeastOnce);
    sink.disconnect();
    assert!(accepted(&daemon, 0, 30) < 30);
    Wait::seconds(30).until("the tenant has room", || accepted(&daemon, 0, 1) == 1);
}

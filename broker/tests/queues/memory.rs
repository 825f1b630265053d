//! Queues and readers share a bounded memory, and none stops another.

use dunlin_codec::ReasonCode;
use dunlin_testkit::Daemon;
use dunlin_testkit::managed::get;

use crate::consumer::{
    Received, consumer, expect_numbers, publish, publish_numbers, queue, stream, take,
};

/// With this limit, all queues together have 16 MiB, and so have all readers.
const MEMORY: &str = "limits.memory = \"256 MiB\"\n";

/// Number of messages of 1 kB that exceeds this memory.
const MANY: u32 = 36_000;

/// Settings of a queue whose workers keep a job for as long as a test takes.
const HELD_KEYS: &str = "key = \"topic\"\nack_timeout = \"1h\"";

fn fill(daemon: &Daemon, topic: &str, numbers: std::ops::Range<u32>) {
    let reasons = publish_numbers(daemon, topic, numbers);
    assert!(reasons.iter().all(|reason| *reason == ReasonCode::Success));
}

#[test]
fn other_keys_overtake_a_stuck_one_and_all_keep_their_order_through_a_crash() {
    let mut daemon = Daemon::with(&format!("{MEMORY}{}", queue(HELD_KEYS)));
    let mut stuck = consumer(&daemon, "stuck", "$queue/jobs", 1);
    for round in 0..4 {
        fill(&daemon, "jobs/a", round * MANY / 4..(round + 1) * MANY / 4);
        fill(&daemon, "jobs/b", round * 5..round * 5 + 5);
    }
    assert_eq!(Received::by(&mut stuck).topic, "jobs/a");
    let mut idle = consumer(&daemon, "idle", "$queue/jobs", 1);
    expect_numbers(&mut idle, 0..12);
    // The next message shows that the previous ones are stored as acknowledged.
    assert_eq!(Received::by(&mut idle).text.trim(), "12");

    daemon.crash();
    daemon.start_again();
    expect_numbers(&mut consumer(&daemon, "b", "$queue/jobs/jobs/b", 1), 12..20);
    expect_numbers(&mut consumer(&daemon, "a", "$queue/jobs/jobs/a", 1), 0..20);
}

#[test]
fn messages_without_a_consumer_stop_no_others() {
    let daemon = Daemon::with(&format!("{MEMORY}{}", queue("")));
    let mut scanner = consumer(&daemon, "scanner", "$queue/jobs/jobs/scan", 8);
    fill(&daemon, "jobs/print", 0..MANY);
    publish(&daemon, &[("jobs/scan", "page")]);
    assert_eq!(take(&mut scanner, 1), ["page"]);
    expect_numbers(
        &mut consumer(&daemon, "printer", "$queue/jobs/jobs/print", 64),
        0..MANY,
    );
}

#[test]
fn a_queue_returns_messages_to_the_disk_when_others_need_the_memory() {
    let others = (0..15).map(|n| format!("[[queues]]\nname = \"q{n}\"\ntopics = [\"q/{n}\"]\n"));
    let others = String::from_iter(others);
    let daemon = Daemon::with(&format!("{MEMORY}{}{others}", queue(HELD_KEYS)));
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 8);
    fill(&daemon, "jobs/a", 0..6000);
    let first = Received::by(&mut worker);

    let join = |n| consumer(&daemon, &format!("q{n}"), &format!("$queue/q{n}"), 1);
    let _others = Vec::from_iter((0..15).map(join));
    publish(&daemon, &[("jobs/b", "overtakes")]);
    assert_eq!(take(&mut worker, 1), ["overtakes"]);
    dunlin_testkit::Wait::seconds(30).until("the jobs are on the disk", || {
        daemon.metric("backlog_bytes") > 5_000_000
    });
    first.accept(&mut worker);
    expect_numbers(&mut worker, 1..1000);
}

#[test]
fn drop_oldest_keeps_the_newest_messages_of_a_stuck_key() {
    let keys = "key = \"topic\"\nmax_bytes = \"100 KiB\"\nwhen_full = \"drop_oldest\"";
    let daemon = Daemon::with(&queue(keys));
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 8);
    fill(&daemon, "jobs/a", 0..1);
    let first = Received::by(&mut worker);
    fill(&daemon, "jobs/a", 1..1000);
    dunlin_testkit::Wait::seconds(30).until("the oldest are dropped", || {
        let bytes = get(&daemon, "queues/jobs")["bytes"].as_u64();
        bytes.is_some_and(|bytes| bytes <= 100 << 10)
            && daemon.metric("messages_dropped_queue_full_total") >= 900
    });
    first.accept(&mut worker);
    let next: u32 = take(&mut worker, 1)[0].trim().parse().expect("a number");
    assert!((900..920).contains(&next), "{next}");
    expect_numbers(&mut worker, next + 1..1000);
}

#[test]
fn dead_letters_fill_a_queue_although_it_is_empty() {
    let daemon = Daemon::with(&queue("max_bytes = \"10 KiB\"\nmax_deliveries = 1"));
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 8);
    let is_refused = |number: &u32| {
        let reason = publish_numbers(&daemon, "jobs/a", *number..number + 1)[0];
        if reason == ReasonCode::Success {
            Received::by(&mut worker).reject(&mut worker);
        }
        reason == ReasonCode::QuotaExceeded
    };
    let accepted = (0..30).find(is_refused).expect("a refusal");
    assert!(accepted >= 7, "{accepted}");
}

#[test]
fn stalled_readers_give_up_large_messages_and_get_them_later() {
    let daemon = Daemon::with(&format!(
        "{MEMORY}limits.packet_size = \"4 MiB\"\n{}",
        stream("")
    ));
    let texts = ["a", "b", "c"].map(|letter| letter.repeat(3 << 20));
    publish(
        &daemon,
        &texts.each_ref().map(|text| ("log/picture", &**text)),
    );
    let join = |n| consumer(&daemon, &format!("reader-{n}"), "$stream/log@earliest", 1);
    let mut readers = Vec::from_iter((0..12).map(join));
    for reader in readers.iter_mut().rev() {
        assert!(take(reader, 3) == texts);
    }
}

#[test]
fn large_jobs_that_one_worker_holds_stop_no_worker_with_another_filter() {
    let limits = "limits.memory = \"256 MiB\"\nlimits.packet_size = \"16 MiB\"\n";
    let daemon = Daemon::with(&format!("{limits}{}", queue(HELD_KEYS)));
    let large = "x".repeat(9 << 20);
    let mut holder = consumer(&daemon, "a", "$queue/jobs/jobs/a/#", 8);
    publish(
        &daemon,
        &[
            ("jobs/a/1", &large),
            ("jobs/a/2", &large),
            ("jobs/a/3", &large),
        ],
    );
    let _held = Received::by(&mut holder);
    let mut idle = consumer(&daemon, "b", "$queue/jobs/jobs/b/#", 8);
    publish(&daemon, &[("jobs/b/1", &large), ("jobs/b/2", "small")]);
    let mut sizes = Vec::from_iter(take(&mut idle, 2).iter().map(String::len));
    sizes.sort_unstable();
    assert_eq!(sizes, [5, large.len()]);
}

#[test]
fn a_stream_frees_the_space_of_expired_messages() {
    let daemon = Daemon::with(&format!(
        "limits.max_message_expiry = \"1s\"\n{}",
        stream("")
    ));
    fill(&daemon, "log/a", 0..12_000);
    dunlin_testkit::Wait::seconds(30).until("the stream is empty", || {
        daemon.metric("backlog_bytes") == 0
    });
}

#[test]
fn the_jobs_of_a_crashed_worker_return_to_the_disk_and_keep_their_counts() {
    let others = (0..15).map(|n| format!("[[queues]]\nname = \"q{n}\"\ntopics = [\"q/{n}\"]\n"));
    let jobs = queue("retry_delay = \"10ms\"");
    let daemon = Daemon::with(&format!("{MEMORY}{jobs}{}", String::from_iter(others)));
    let mut crashing = consumer(&daemon, "crashing", "$queue/jobs", 64);
    let payload = "x".repeat(200_000);
    publish(&daemon, &[("jobs/large", payload.as_str()); 20]);
    for _ in 0..20 {
        Received::by(&mut crashing);
    }
    crashing.lose();

    let join = |n| consumer(&daemon, &format!("q{n}"), &format!("$queue/q{n}"), 1);
    let _others = Vec::from_iter((0..15).map(join));
    dunlin_testkit::Wait::seconds(30).until("the jobs are on the disk", || {
        daemon.metric("backlog_bytes") > 3_000_000
    });
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 1);
    for _ in 0..20 {
        let job = Received::by(&mut worker).accept(&mut worker);
        assert_eq!(job.number("delivery-count"), 2);
    }
}

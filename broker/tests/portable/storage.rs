//! Files that the broker creates, replaces and removes while it runs.

use dunlin_codec::{Qos, Version};
use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::settings::expect_output;
use dunlin_testkit::{Client, Daemon, LISTENER, Wait};

use crate::support::run;

/// Enough messages for a backlog in files of its own.
const MESSAGES: u32 = 1_500;

fn expect_backlog(broker: &Daemon) {
    let (mut subscriber, is_present) = Client::resuming(broker, Version::Mqtt5, "offline");
    assert!(is_present);
    drain(&mut subscriber, 0..MESSAGES);
    subscriber.ping();
}

#[test]
fn a_backlog_survives_a_kill_and_a_restore() {
    let mut broker = Daemon::with("");
    let (mut subscriber, _) = Client::resuming(&broker, Version::Mqtt5, "offline");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    subscriber.disconnect();
    fill(&mut broker.client("publisher"), 0..MESSAGES);
    expect_output(&broker, "backup saved", "Saved");
    broker.crash();
    broker.start_again();
    expect_backlog(&broker);

    broker.crash();
    run(&broker, "restore saved --replace --data-dir dunlin-data").succeed();
    run(&broker, "store check dunlin-data").succeed();
    broker.start_again();
    expect_backlog(&broker);
}

#[test]
fn scheduled_backups_replace_each_other() {
    let mut broker = Daemon::with("backup = { interval = '1s', keep = 1 }\n");
    for _ in 0..3 {
        broker.expect_log("scheduled backup saved");
    }
    Wait::seconds(30).until("one backup is left", || {
        broker
            .file("dunlin-data/backups")
            .read_dir()
            .unwrap()
            .count()
            == 1
    });
}

#[test]
fn the_last_accepted_configuration_brings_its_files() {
    let mut broker = Daemon::with("");
    broker.crash();
    broker.write("acl", "topic readwrite allowed\n");
    broker.configure(&format!("access.acl_file = 'acl'{LISTENER}"));
    let start = |broker: &Daemon| run(broker, "serve --config dunlin.toml --fallback-config");
    start(&broker).line_with("ready for clients");
    std::fs::remove_file(broker.file("acl")).unwrap();
    broker.write("dunlin.toml", "misspelled = 1");
    start(&broker).line_with("ready for clients");
}

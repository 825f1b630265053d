//! Messages that a client may not read don't enter its queue, and don't count towards its limits.

use dunlin_codec::{Connect, Qos, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, dial};
use rustix::process::Signal;

/// Value of `limits.queued_messages`.
const LIMIT: usize = 5;
const WRITER: &str = "user writer\ntopic write #\n";
const OFFICE: &str = "user eve\ntopic read office/#\n";
const BOTH: &str = "user eve\ntopic read office/#\ntopic read plant/#\n";

fn settings(listeners: &str) -> String {
    format!(
        "limits.queued_messages = {LIMIT}\nlimits.when_full = \"drop_new\"\nlimits.inflight_messages = 1\n{listeners}"
    )
}

fn with_acl() -> String {
    settings(&format!("access.acl_file = \"{{dir}}/acl\"\n{LISTENER}"))
}

fn start(rules: &str, settings: &str) -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), format!("{WRITER}{rules}")).expect("a file");
    Daemon::prepared(directory, settings)
}

fn reload(daemon: &mut Daemon, rules: &str) {
    daemon.write("acl", &format!("{WRITER}{rules}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
}

/// Returns a CONNECT for a persistent session. Without a password file, the broker accepts every user name.
fn login<'a>(client_id: &'a str, user: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt311,
        client_id,
        username: Some(user),
        ..Connect::default()
    }
}

fn connect(daemon: &Daemon, user: &str) -> Client {
    daemon.client_with(&login(user, user))
}

fn subscribe(daemon: &Daemon, user: &str, filter: &str) -> Client {
    let mut client = connect(daemon, user);
    client.subscribe(filter, Qos::AtLeastOnce);
    client
}

/// Publishes more messages to `plant/1` than a queue holds, and then one to `office/1`.
fn flood(daemon: &Daemon) {
    let mut writer = connect(daemon, "writer");
    for _ in 0..3 * LIMIT {
        writer.publish("plant/1", b"", Qos::AtLeastOnce);
    }
    writer.publish("office/1", b"", Qos::AtLeastOnce);
}

fn expect_only_office(mut client: Client) {
    client.expect_message("office/1", b"");
    client.ping();
}

#[test]
fn an_offline_client_gets_only_what_it_could_read_when_it_was_published() {
    let mut daemon = start(OFFICE, &with_acl());
    subscribe(&daemon, "eve", "#").disconnect();
    flood(&daemon);
    let logged = daemon.expect_log("delivery denied");
    assert!(
        logged.contains("user=\"eve\"") && logged.contains("no rule allows"),
        "{logged}"
    );
    assert_eq!(daemon.metric("deliveries_denied_total"), 3 * LIMIT as u64);
    assert_eq!(daemon.metric("queued_messages"), 1);
    let (_, explained) = daemon.http("GET", "/api/v1/explain?client=writer&topic=plant/1", "");
    assert!(
        explained.contains("eve may not read this topic"),
        "{explained}"
    );
    reload(&mut daemon, BOTH);
    expect_only_office(connect(&daemon, "eve"));
}

#[test]
fn denied_messages_do_not_fill_the_queue_of_a_slow_reader() {
    let daemon = start(OFFICE, &with_acl());
    let mut eve = subscribe(&daemon, "eve", "#");
    connect(&daemon, "writer").publish("office/0", b"", Qos::AtLeastOnce);
    let unacknowledged = eve.receive().publish().packet_id.expect("QoS 1");
    flood(&daemon);
    eve.puback(unacknowledged);
    expect_only_office(eve);
}

#[test]
fn denied_retained_messages_are_not_queued() {
    let daemon = start(OFFICE, &with_acl());
    let mut writer = connect(&daemon, "writer");
    for topic in ["office/0", "plant/1", "plant/2"] {
        writer.publish_retained(topic, b"1", Qos::AtLeastOnce);
    }
    let mut eve = subscribe(&daemon, "eve", "#");
    assert_eq!(eve.receive().publish().topic, "office/0");
    daemon.expect_metric("deliveries_denied_total", 2);
    assert_eq!(daemon.metric("queued_messages"), 0);
}

#[test]
fn the_last_user_and_listener_apply_after_a_restart() {
    let acl = "access.acl_file = \"{dir}/acl\"\n";
    let rules = format!("{OFFICE}user ann\ntopic read #\n");
    let mut daemon = start(&rules, &settings(&format!("{LISTENER}{LISTENER}{acl}")));
    let on_second = |daemon: &Daemon, user| {
        Client::request_over(dial(daemon.listener(1)), &login("tablet", user)).0
    };
    let mut ann = on_second(&daemon, "ann");
    ann.subscribe("#", Qos::AtLeastOnce);
    ann.disconnect();
    on_second(&daemon, "eve").disconnect();
    // The first listener has no ACL file.
    subscribe(&daemon, "eve", "plant/1").disconnect();
    daemon.crash();
    daemon.start_again();
    flood(&daemon);
    expect_only_office(on_second(&daemon, "eve"));
    connect(&daemon, "eve").expect_message("plant/1", b"");
}

#[test]
fn an_acl_file_that_is_added_applies_to_offline_clients() {
    for is_restart in [false, true] {
        let mut daemon = start(OFFICE, &settings(LISTENER));
        subscribe(&daemon, "eve", "#").disconnect();
        if is_restart {
            daemon.crash();
            daemon.configure(&with_acl());
            daemon.start_again();
        } else {
            daemon.configure(&with_acl());
            reload(&mut daemon, OFFICE);
        }
        flood(&daemon);
        assert_eq!(daemon.metric("queued_messages"), 1);
        expect_only_office(connect(&daemon, "eve"));
    }
}

#[test]
fn messages_that_are_no_longer_allowed_make_room_for_others() {
    let mut daemon = start(BOTH, &with_acl());
    let mut eve = subscribe(&daemon, "eve", "plant/#");
    eve.subscribe("office/#", Qos::AtLeastOnce);
    eve.disconnect();
    flood(&daemon);
    assert_eq!(daemon.metric("queued_messages"), LIMIT as u64);
    reload(&mut daemon, OFFICE);
    flood(&daemon);
    assert_eq!(daemon.metric("queued_messages"), 1);
    expect_only_office(connect(&daemon, "eve"));
}

#[test]
fn subscriptions_outside_the_mount_point_do_not_fill_the_queue() {
    let mut daemon = start("", &settings(LISTENER));
    subscribe(&daemon, "eve", "#").disconnect();
    let listeners = ["office", "plant"].map(|it| format!("{LISTENER}mount_point = \"{it}/\"\n"));
    daemon.configure(&settings(&listeners.concat()));
    daemon.crash();
    daemon.start_again();
    let in_office = |user| connect(&daemon, user);
    in_office("eve").disconnect();
    let mut in_plant = Client::request_over(dial(daemon.listener(1)), &login("w", "w")).0;
    for _ in 0..3 * LIMIT {
        in_plant.publish("1", b"plant", Qos::AtLeastOnce);
    }
    in_office("clerk").publish("1", b"office", Qos::AtLeastOnce);
    in_office("eve").expect_message("1", b"office");
}

#[test]
fn a_shared_message_goes_to_a_member_that_may_read_it() {
    let daemon = start("pattern read jobs/%u\n", &with_acl());
    let users: Vec<_> = (0..12).map(|number| format!("u{number}")).collect();
    let join = |user: &String| subscribe(&daemon, user, "$share/g/jobs/+");
    let mut members: Vec<_> = users.iter().map(join).collect();
    members.pop().expect("a member").disconnect();
    let mut writer = connect(&daemon, "writer");
    for user in users.iter().rev() {
        writer.publish(&format!("jobs/{user}"), b"", Qos::AtLeastOnce);
    }
    writer.publish("jobs/unknown", b"", Qos::AtLeastOnce);
    members.push(connect(&daemon, "u11"));
    for (user, member) in users.iter().zip(&mut members) {
        member.expect_message(&format!("jobs/{user}"), b"");
    }
    assert_eq!(daemon.metric("deliveries_denied_total"), 1);
}

#[test]
fn a_queued_shared_message_moves_on_if_its_member_loses_access() {
    let ann = "user ann\ntopic read plant/#\n";
    // Until the reload, only Eve may get the message. Ann is offline by then, so it has no other reason to move.
    let rules = format!("{BOTH}user ann\ntopic read office/#\n");
    let mut daemon = start(&rules, &with_acl());
    subscribe(&daemon, "eve", "$share/g/+/1").disconnect();
    subscribe(&daemon, "ann", "$share/g/+/1").disconnect();
    connect(&daemon, "writer").publish("plant/1", b"", Qos::AtLeastOnce);
    let denied = daemon.metric("deliveries_denied_total");
    reload(&mut daemon, &format!("{OFFICE}{ann}"));
    // SUBACK is sent once the message has moved on disk, too.
    let mut eve = connect(&daemon, "eve");
    daemon.expect_metric("deliveries_denied_total", denied + 1);
    eve.subscribe("office/2", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    assert_eq!(daemon.metric("queued_messages"), 1);
    connect(&daemon, "ann").expect_message("plant/1", b"");
}

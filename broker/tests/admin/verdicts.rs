//! `explain` and the alarms say what a publisher experiences.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Client, Daemon, Wait};

fn leave_session(broker: &Daemon, user: &str) {
    let mut sink = Device::new("sink", user).persistent().connect(broker);
    sink.subscribe("t", Qos::AtLeastOnce);
    sink.disconnect();
    broker.expect_metric("clients_connected", 0);
}

fn fill_tenant(pump: &mut Client) {
    let is_refused = |reason: &ReasonCode| *reason == ReasonCode::QuotaExceeded;
    Wait::seconds(30)
        .every_ms(20)
        .matching(|| offer(pump, "t", &[0; 2000]), is_refused);
}

#[track_caller]
fn expect_explanation(broker: &Daemon, client_id: &str, arrives: bool, part: &str) {
    let explained = get(broker, &format!("explain?client={client_id}&topic=t"));
    assert_eq!(explained["arrives"], arrives, "{explained}");
    assert!(explained.to_string().contains(part), "{explained}");
}

fn expect_problem(broker: &Daemon, part: &str) {
    Wait::seconds(30).matching(
        || get(broker, "overview")["attention"].to_string(),
        |problems| problems.contains(part),
    );
}

#[test]
fn a_full_tenant_stops_the_explanation_and_names_its_largest_session() {
    let broker = Daemon::with("tenants = [{ name = 'acme', max_stored_bytes = 5000 }]\n");
    leave_session(&broker, "ada@acme");
    let mut pump = Device::new("pump", "ada@acme").connect(&broker);
    expect_explanation(&broker, "$tenant/acme/pump", true, "is offline");
    fill_tenant(&mut pump);
    expect_explanation(&broker, "$tenant/acme/pump", false, "(max_stored_bytes)");
    expect_problem(&broker, "Largest part: the session $tenant/acme/sink");
}

#[test]
fn the_alarm_of_a_full_tenant_names_its_declared_queue() {
    let broker = Daemon::with(
        "tenants = [{ name = 'acme', max_stored_bytes = 5000 }]\nqueues = [{ name = 'jobs', topics = ['$tenant/+/t'] }]\n",
    );
    let mut pump = Device::new("pump", "ada@acme").connect(&broker);
    fill_tenant(&mut pump);
    expect_problem(&broker, "dead letters in queue jobs");
}

#[test]
fn explanation_alarm_and_publisher_agree_about_a_full_queue() {
    for (when_full, explanation, effect) in [
        ("auto", "no subscriber gets it", "New messages are refused"),
        (
            "refuse",
            "no subscriber gets it",
            "New messages are refused",
        ),
        (
            "drop_new",
            "sink does not get the message",
            "New messages are dropped",
        ),
        (
            "drop_oldest",
            "drops its oldest message",
            "The oldest messages are dropped",
        ),
    ] {
        let broker = Daemon::with(&format!(
            "limits.queued_messages = 2\nlimits.when_full = '{when_full}'\n"
        ));
        leave_session(&broker, "ada");
        let mut pump = broker.client("pump");
        for _ in 0..2 {
            assert_eq!(offer(&mut pump, "t", b"old"), ReasonCode::Success);
        }
        let mut other = broker.client("other");
        other.subscribe("t", Qos::AtLeastOnce);
        let arrives = when_full.starts_with("drop");
        expect_explanation(&broker, "pump", arrives, explanation);
        expect_problem(&broker, effect);
        let reason = offer(&mut pump, "t", b"new");
        if arrives {
            other.expect_message("t", b"new");
        } else {
            assert_eq!(reason, ReasonCode::QuotaExceeded);
            other.ping();
        }
    }
}

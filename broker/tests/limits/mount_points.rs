//! A client can't take over the session of a client behind another mount point.

use dunlin_codec::ReasonCode;
use dunlin_testkit::tenants::{LISTENERS, connect, expect_refusals, expect_session, leave_session};
use dunlin_testkit::{Daemon, LISTENER};

#[test]
fn a_stored_session_is_protected_also_after_a_restart() {
    let mut broker = Daemon::with(LISTENERS);
    leave_session(&broker);
    expect_refusals(&broker);
    broker.expect_log("another mount_point");
    broker.crash();
    broker.start_again();
    expect_refusals(&broker);
    expect_session(&broker);
}

#[test]
fn a_connected_client_is_protected_until_its_session_ends() {
    let broker = Daemon::with(LISTENERS);
    let (mut first, ..) = connect(&broker, 0, true, 0);
    expect_refusals(&broker);
    first.ping();
    first.disconnect();
    broker.expect_metric("sessions_ended_total", 1);
    assert_eq!(connect(&broker, 1, true, 0).1, ReasonCode::Success);
}

#[test]
fn a_session_is_released_if_its_mount_point_is_removed() {
    let mut broker = Daemon::with(LISTENERS);
    leave_session(&broker);
    broker.configure(&format!("{}{LISTENER}", LISTENERS.replace("a/", "b/")));
    broker.crash();
    broker.start_again();
    assert_eq!(connect(&broker, 1, true, 0).1, ReasonCode::Success);
}

//! A client can't take over the session of a client behind another mount point, on whichever node it connects.

use dunlin_codec::ReasonCode;
use dunlin_testkit::tenants::{LISTENERS, connect, expect_refusals, expect_session, leave_session};
use dunlin_testkit::{Daemon, free_port};

use crate::nodes::{expect_voters, init_cluster, node};

#[test]
fn sessions_are_protected_on_all_nodes() {
    let ((directory, token), port) = (init_cluster(), free_port());
    let one = &Daemon::prepared(directory, &node(port, LISTENERS));
    let join =
        format!("cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n{LISTENERS}");
    let [two, _three] = &[(); 2].map(|()| Daemon::start(&node(0, &join)));
    expect_voters(two, 3);
    let (mut first, ..) = connect(one, 0, true, 0);
    expect_refusals(two);
    first.ping();
    // The same customer still takes over its own session through any node.
    let relays = two.metric("relays_opened_total");
    let (second, reason, _) = connect(two, 0, true, 0);
    assert_eq!(reason, ReasonCode::Success);
    assert_eq!(two.metric("relays_opened_total"), relays);
    first.expect_end(ReasonCode::SessionTakenOver);
    second.disconnect();
    leave_session(one);
    expect_refusals(two);
    expect_session(two);
}

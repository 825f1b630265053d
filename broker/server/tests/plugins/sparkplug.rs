//! The plugin `sparkplug`.

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, tenants};

use crate::{outcome, plugin};

#[test]
fn the_last_births_of_each_mount_point_are_retained() {
    const BIRTHS: [&str; 2] = ["spBv1.0/g/NBIRTH/n", "spBv1.0/g/DBIRTH/n/d"];
    let sparkplug = plugin(
        "sparkplug",
        "grants.broker = true\nlimits.deadline = \"5s\"",
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}{sparkplug}", tenants::LISTENERS));
    let connect = |daemon: &Daemon, n: u8| {
        Client::clean(&daemon.listener(n.into()), Version::Mqtt5, &format!("c{n}"))
    };
    let certificate = |birth| format!("$sparkplug/certificates/{birth}");
    for listener in 0..3 {
        let mut node = connect(&daemon, listener);
        for birth in BIRTHS {
            node.publish(birth, b"outdated", Qos::AtMostOnce);
            node.publish(birth, &[0xff, listener], Qos::AtMostOnce);
            assert_eq!(
                outcome(&mut node, &certificate(birth)),
                ReasonCode::NotAuthorized
            );
        }
        node.publish("spBv1.0/g/NDATA/n", b"data", Qos::AtLeastOnce);
    }
    daemon.signal(rustix::process::Signal::TERM);
    daemon.wait();
    daemon.start_again();
    for listener in 0..3 {
        let mut host = connect(&daemon, listener);
        // Neither the births themselves nor data messages are retained.
        host.subscribe("spBv1.0/#", Qos::AtMostOnce);
        host.subscribe(&certificate("+/+/NDATA/#"), Qos::AtMostOnce);
        for topic in BIRTHS.map(certificate) {
            host.subscribe(&topic, Qos::AtMostOnce);
            assert!(
                host.expect_message(&topic, &[0xff, listener])
                    .publish()
                    .retain
            );
        }
    }
}

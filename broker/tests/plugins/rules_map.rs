//! The plugin `rules` as the `map` of bridges, webhooks and connectors.

use dunlin_codec::{Qos, Version};
use dunlin_testkit::{Client, Daemon, LISTENER};

use crate::rules::{SPLIT, rules, subscribe_offline};
use crate::web_sink::WebSink;

#[test]
fn webhooks_and_connectors_get_the_results_instead_of_the_original() {
    let sink = WebSink::start();
    let keys = "topics = ['batch']\nmap = 'rules'";
    let daemon = Daemon::start(
        &[
            LISTENER,
            &rules(SPLIT),
            &sink.webhook("app", keys),
            &sink.connector(keys),
        ]
        .concat(),
    );
    let (mut local, mut client) = (daemon.client("local"), daemon.client("c"));
    local.subscribe("item", Qos::AtMostOnce);
    client.publish("batch", b"[71, 72]", Qos::AtLeastOnce);
    let received = sink.expect(&["\"71\"", "\"72\"", "=71 ", "=72 "]);
    assert!(!received.contains("batch"), "{received}");
    // A plugin in a `map` is no filter.
    client.publish("item", b"first", Qos::AtMostOnce);
    local.expect_message("item", b"first");
}

#[test]
fn a_split_message_stays_queued_until_all_its_parts_are_delivered() {
    let far = Daemon::with("limits = { when_full = \"refuse\", queued_messages = 3 }\n");
    subscribe_offline(&far, "reader", "item");
    let mut near = Daemon::start(&format!(
        "{LISTENER}{}[[bridges]]\nname = \"cloud\"\naddresses = [\"{}\"]\nmap = \"rules\"\n\
         topics = [{{ filter = \"batch\", qos = 1 }}]\n",
        rules(SPLIT),
        far.listener(0)
    ));
    near.expect_metric("bridge_connected{bridge=\"cloud\"}", 1);
    let mut client = near.client("c");
    client.publish("batch", b"[1, 2]", Qos::AtLeastOnce);
    client.publish("batch", b"[3, 4]", Qos::AtLeastOnce);
    near.expect_log("temporarily refused a message");
    near.signal(rustix::process::Signal::TERM);
    near.wait();
    let mut reader = Client::resuming(&far, Version::Mqtt5, "reader").0;
    for item in [b"1", b"2", b"3"] {
        reader.expect_message("item", item);
    }
    near.start_again();
    for item in [b"3", b"4"] {
        reader.expect_message("item", item);
    }
}

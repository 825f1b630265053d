//! The plugin `rules` as the `map` of bridges, webhooks and connectors.

use std::sync::mpsc;
use std::time::Duration;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Client, Daemon, LISTENER};

use crate::dist;
use crate::rules::{SPLIT, rules, subscribe_offline};

#[test]
fn webhooks_and_connectors_get_the_results_instead_of_the_original() {
    let (sender, bodies) = mpsc::channel();
    let server = HttpServer::start(move |request| {
        // The test may be over.
        let _ = sender.send(String::from_utf8_lossy(&request.body).into_owned());
        ServerAction::Send(response("204 No Content", "", ""))
    });
    let origin = format!("http://{}", server.detach());
    let daemon = Daemon::start(&format!(
        "{LISTENER}{}[[webhooks]]\nname = \"app\"\nurl = \"{origin}\"\ntopics = [\"batch\"]\nmap = \"rules\"\n\
         [[connectors]]\nname = \"db\"\npath = {:?}\ntopics = [\"batch\"]\nmap = \"rules\"\ngrants.http = [\"{origin}\"]\n\
         config = {{ url = \"{origin}\", database = \"test\", measurement = \"m\" }}\n",
        rules(SPLIT),
        dist("influx")
    ));
    let (mut local, mut client) = (daemon.client("local"), daemon.client("c"));
    local.subscribe("item", Qos::AtMostOnce);
    client.publish("batch", b"[71, 72]", Qos::AtLeastOnce);
    let mut received = String::new();
    while !["\"71\"", "\"72\"", "=71 ", "=72 "]
        .iter()
        .all(|it| received.contains(it))
    {
        received += &bodies
            .recv_timeout(Duration::from_secs(60))
            .expect(&received);
    }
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

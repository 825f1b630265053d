//! Plugins, bridges, webhooks and connectors.

use std::sync::mpsc::channel;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::Daemon;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::managed::log_in_with;
use dunlin_testkit::settings::{LOGIN_KEYS, expect_output, log_in_with_plugin, write_login_plugin};

#[test]
fn a_deployed_login_plugin_decides_also_after_a_restart() {
    let mut broker = Daemon::with("");
    write_login_plugin(&broker, 1);
    expect_output(
        &broker,
        &format!("plugin deploy auth.wasm {LOGIN_KEYS}"),
        "applied",
    );
    log_in_with_plugin(&broker, "first").ping();
    broker.crash();
    broker.start_again();
    assert!(!broker.has_logged("cache"));
    log_in_with_plugin(&broker, "second").ping();
    assert_ne!(
        log_in_with(&broker, "ada", "no token").1,
        ReasonCode::Success
    );
}

#[test]
fn a_message_reaches_a_bridge_a_webhook_and_a_connector() {
    let remote = Daemon::with("");
    let mut subscriber = remote.client("subscriber");
    subscriber.subscribe("#", Qos::AtLeastOnce);
    let (sender, requests) = channel();
    let server = HttpServer::start(move |request| {
        sender.send(request).unwrap();
        ServerAction::Send(response("204 No Content", "", ""))
    });
    let url = format!("http://{}", server.address);
    let broker = Daemon::with(&format!(
        "bridges = [{{ name = 'cloud', addresses = ['{}'], topics = [{{ filter = 't', direction = 'out', qos = 1 }}] }}]\n\
         webhooks = [{{ name = 'app', url = '{url}/hook', topics = ['t'] }}]\n\
         connectors = [{{ name = 'influx', path = 'builtin:influx', topics = ['t'], grants.http = ['{url}'], \
         config = {{ url = '{url}', database = 'mqtt' }} }}]\n",
        remote.listener(0)
    ));
    broker
        .client("sensor")
        .publish("t", b"21.5", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"21.5");
    let mut missing = vec!["/hook", "/write"];
    while !missing.is_empty() {
        let request = requests.recv_timeout(Duration::from_secs(60)).unwrap();
        let has_value = String::from_utf8_lossy(&request.body).contains("21.5");
        missing.retain(|path| !(has_value && request.head.contains(path)));
    }
}

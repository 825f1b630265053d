//! Tests webhooks between a `dunlin` process and a web server in the test.

mod delivering;
mod failing;
mod restarts;
mod server;
mod speed;

use std::sync::Arc;
use std::time::Duration;

use dunlin_bridge::{BatchSettings, IdentityMapper, Mapper, Qos, RestartDelay, WebhookSettings};
use dunlin_session::client::Options;

use crate::brokers::{Dunlin, RunningBridge, WAIT};
use crate::client::TestClient;

/// Settings of a webhook for `t/#`, with short retry delays.
fn webhook_settings(url: String, qos: Qos) -> WebhookSettings {
    WebhookSettings {
        url,
        batches: BatchSettings {
            name: "hook".into(),
            topics: vec![("t/#".into(), qos)],
            batch_delay: Duration::from_millis(20),
            restart: RestartDelay {
                base: Duration::from_millis(50),
                cap: Some(Duration::from_millis(200)),
            },
            ..BatchSettings::default()
        },
        ..WebhookSettings::default()
    }
}

/// Like [`webhook_settings`], for a webhook with another name.
fn named_settings(name: String, url: String, qos: Qos) -> WebhookSettings {
    let mut settings = webhook_settings(url, qos);
    settings.batches.name = name;
    settings
}

fn start(settings: &WebhookSettings, near: &Dunlin) -> RunningBridge {
    start_with_mapper(settings, near, Arc::new(IdentityMapper))
}

fn start_with_mapper(
    settings: &WebhookSettings,
    near: &Dunlin,
    map: Arc<dyn Mapper>,
) -> RunningBridge {
    let running = RunningBridge::start_with_mapper(settings.clone(), near.socket(), map);
    WAIT.until("its local broker", || running.status().local_connected);
    running
}

/// Runs the webhook once to create its session and subscriptions. The broker then stores all messages for it that are
/// published from now on.
fn subscribe(settings: &WebhookSettings, near: &Dunlin) {
    start(settings, near).stop().expect("no error");
}

/// Publishes each payload to `t/x`.
fn publish<P: AsRef<[u8]>>(near: &Dunlin, qos: Qos, payloads: impl IntoIterator<Item = P>) {
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    for payload in payloads {
        here.publish("t/x", payload.as_ref(), qos, false);
    }
    here.wait_acknowledged();
}

/// Returns the numbers from 0 to `count - 1` as text.
fn numbers(count: u32) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

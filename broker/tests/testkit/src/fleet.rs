//! Clients of tenants, and watchers of client events.

use std::time::Duration;

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version};
use serde_json::Value;

use crate::{Client, Daemon, dial, id, properties};

/// Filter for the events of all clients.
pub const EVENTS: &str = "$SYS/brokers/+/clients/+/+";

/// Names and settings with which a client connects.
#[derive(Clone, Copy, Default)]
pub struct Device<'a> {
    pub listener: usize,
    pub client_id: &'a str,
    pub user: &'a str,
    pub password: &'a str,
    pub is_persistent: bool,
}

impl<'a> Device<'a> {
    pub fn new(client_id: &'a str, user: &'a str) -> Self {
        Device {
            client_id,
            user,
            ..Device::default()
        }
    }

    #[must_use]
    pub fn persistent(self) -> Self {
        Device {
            is_persistent: true,
            ..self
        }
    }

    #[must_use]
    pub fn on(self, listener: usize) -> Self {
        Device { listener, ..self }
    }

    /// Sends CONNECT without waiting for the answer.
    pub fn send_connect(self, client: &mut Client) {
        let expiry = properties(&[Property::SessionExpiryInterval(
            3600 * u32::from(self.is_persistent),
        )]);
        client.send_if_there(&Packet::Connect(Connect {
            version: Version::Mqtt5,
            client_id: self.client_id,
            clean_start: !self.is_persistent,
            username: Some(self.user),
            password: Some(self.password.as_bytes()),
            properties: expiry.as_properties(),
            ..Connect::default()
        }));
    }

    pub fn ask(self, broker: &Daemon) -> (Client, ReasonCode) {
        let mut client = Client::over(dial(broker.listener(self.listener)), Version::Mqtt5);
        client.set_timeout(Duration::from_secs(60));
        self.send_connect(&mut client);
        let reason = client.receive().connack().reason;
        (client, reason)
    }

    #[track_caller]
    pub fn connect(self, broker: &Daemon) -> Client {
        let (client, reason) = self.ask(broker);
        assert_eq!(
            reason,
            ReasonCode::Success,
            "{} {}",
            self.client_id,
            self.user
        );
        client
    }
}

/// Publishes a message with QoS 1, and returns the reason code of its PUBACK.
pub fn offer(client: &mut Client, topic: &str, payload: &[u8]) -> ReasonCode {
    let (qos, packet_id) = (Qos::AtLeastOnce, Some(id(1)));
    client.send(&Packet::Publish(Publish {
        topic,
        payload,
        qos,
        packet_id,
        ..Publish::default()
    }));
    client.receive().puback().1
}

/// Receives and acknowledges a message. Returns its topic and its JSON payload.
pub fn receive_json(client: &mut Client) -> (String, Value) {
    let frame = client.receive();
    let publish = frame.publish();
    publish.packet_id.inspect(|it| client.puback(*it));
    (
        publish.topic.into(),
        serde_json::from_slice(publish.payload).expect("JSON"),
    )
}

/// Receives events or states, and checks that they are `"connected"` or a disconnect with the expected reason.
#[track_caller]
pub fn expect_events(watcher: &mut Client, expected: &[&str]) {
    for expected in expected {
        let (_, event) = receive_json(watcher);
        assert_eq!(
            event["reason"].as_str().unwrap_or("connected"),
            *expected,
            "{event}"
        );
    }
}

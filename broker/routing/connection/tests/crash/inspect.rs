//! Checks of the broker's state after a start and at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_codec::{Qos, Version};

use crate::broker::Broker;
use crate::client::{ClientEvent, TestClient};
use crate::messages::Published;
use crate::model::Violation;
use crate::world::{DiskFailed, TOPICS, World, profile};

impl World {
    /// Checks the state of a broker that has just started, before clients reconnect.
    pub async fn inspect(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        for (client, peer) in self.peers.iter().enumerate() {
            let Some(subscriber) = broker.router.session(peer.profile.name) else {
                continue;
            };
            let filters = broker.router.subscriptions_of(&subscriber);
            let outcome = self.model.sessions[client].check_filters(&filters, broker.now().wall);
            let what = outcome.err().map(|what| format!("client {client}: {what}"));
            self.model.violations.extend(what.map(Violation::Other));
        }
        self.inspect_retained(broker).await
    }

    /// Lets all clients reconnect and receive their messages. Then publishes one message per topic and checks that all
    /// subscribers get it.
    pub async fn finish(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        if self.rng.one_in(2) {
            self.settle(broker).await?;
            broker.advance(Duration::from_secs(60)).await;
        }
        self.settle(broker).await?;
        for client in 0..self.peers.len() {
            if self.peers[client].is_offline() {
                self.connect_as(broker, client, false, false);
            }
        }
        self.settle(broker).await?;
        for topic in TOPICS {
            let published = Published {
                topic: topic.to_owned(),
                qos: Qos::ExactlyOnce,
                retain: false,
                sent: 0,
                sent_at: broker.now().wall,
                accepted: None,
                expiry: None,
                empty: false,
                void: false,
            };
            self.send(broker, 1, published, 10);
            self.settle(broker).await?;
        }
        let stuck = self.peers.iter().find(|peer| !peer.is_quiet());
        if let Some(peer) = stuck {
            let what = format!("{} waits for a response", peer.profile.name);
            self.model.violations.push(Violation::Other(what));
        }
        self.inspect_retained(broker).await?;
        self.model.finish(broker.now().wall);
        Ok(())
    }

    /// Checks the retained messages that a new subscriber gets.
    async fn inspect_retained(&mut self, broker: &Broker) -> Result<(), DiskFailed> {
        let profile = profile("observer", Version::Mqtt5, 0, 100);
        let mut observer = TestClient::new(profile);
        observer.connect(broker.now(), broker.accept(), (true, true), None);
        let mut events = Vec::new();
        for round in 0..6 {
            broker.run(8).await;
            observer.handle_input(broker.now(), &mut events);
            if round == 1 {
                observer.subscribe(broker.now(), "r/+", Qos::AtMostOnce);
            }
            // QoS 2 messages are delivered only after all earlier changes are committed.
            while round == 3 && broker.commit()? {}
        }
        observer.disconnect(false);
        broker.run(8).await;
        let model = &mut self.model;
        let mut values = BTreeMap::new();
        let mut subscribed = false;
        for event in events {
            match event {
                ClientEvent::Message(received) => {
                    let number = model.messages.recognize(&received);
                    values.insert(received.topic, number.ok().flatten());
                }
                ClientEvent::Subscribed { .. } => subscribed = true,
                _ => {}
            }
        }
        assert!(subscribed, "the observer got no answer");
        let topics: Vec<_> = model.retained.topics().map(str::to_owned).collect();
        for topic in topics {
            let value = values.get(&topic).copied().flatten();
            let now = broker.now().wall;
            let outcome = model.retained.check(&model.messages, &topic, value, now);
            model.violations.extend(outcome.err().map(Violation::Other));
        }
        Ok(())
    }
}

//! Transfers messages between the two connections of a bridge.

use dunlin_codec::Qos;
use dunlin_session::Client;
use dunlin_session::client::Event;
use dunlin_time::Now;

use super::BridgeTask;
use crate::client::error::ConnectionError;
use crate::mqtt::features::Feature;
use crate::mqtt::send_rules::SendRules;
use crate::mqtt::settings::StartMode;
use crate::session::pending::has_room;
use crate::session::policy::IntakePolicy;
use crate::session::skipped::Skipped;
use crate::topics::BrokerSide;

impl BridgeTask {
    /// Processes the packets received from the local or remote broker.
    ///
    /// # Errors
    /// The broker violated the protocol or disconnected.
    pub(super) fn receive(&mut self, side: BrokerSide, now: Now) -> Result<(), ConnectionError> {
        let forwards_to_remote = side == BrokerSide::Local;
        let policy = IntakePolicy {
            now: now.monotonic,
            topics: &self.topics,
            identity: &self.identity,
            loop_detection: self.settings.loop_detection && self.remote.has_properties(),
            keep_retain: !forwards_to_remote || self.settings.outgoing_retain,
            queue_messages: !(forwards_to_remote
                && self.is_cut_off
                && self.settings.is_local_clean()),
            queue_qos_0: if forwards_to_remote {
                self.accepts_qos_0()
            } else {
                self.local.is_up()
            },
            pending_bytes: self.settings.pending_bytes,
        };
        let (outgoing, incoming) = match side {
            BrokerSide::Local => (&mut self.egress, &mut self.ingress),
            BrokerSide::Remote => (&mut self.ingress, &mut self.egress),
        };
        let (last_message, isolation) = (&mut self.last_message, &mut self.isolation);
        let mut refuses_status = false;
        let handle_event = |event: Event<'_>, client: &mut Client, output: &mut Vec<u8>| match event
        {
            Event::Message(message) => {
                *last_message = now.monotonic;
                outgoing.accept(message, &policy, client, output);
            }
            Event::Published { packet_id, reason } if forwards_to_remote => {
                // The packet ID belongs to an incoming message, or to a dead letter of either direction.
                incoming.on_ack(now, packet_id, reason);
                for pipe in [&mut *outgoing, &mut *incoming] {
                    let dead_letters = &mut pipe.intake.dead_letters;
                    dead_letters.on_ack(now.monotonic, packet_id, reason);
                }
            }
            Event::Published { packet_id, reason } => {
                if let Some(answer) = incoming.on_ack(now, packet_id, reason) {
                    isolation.on_answer(now.monotonic, answer.sequence, answer.is_accepted);
                    if answer.is_accepted {
                        isolation.on_acknowledged(answer.message.topic_bytes(), answer.is_status);
                    }
                    refuses_status |= answer.refuses_status;
                }
            }
            _ => {}
        };
        let link = match side {
            BrokerSide::Local => &mut self.local.link,
            BrokerSide::Remote => &mut self.remote.link,
        };
        let result = link.receive(now, handle_event);
        if let Some(connection) = link.connection() {
            outgoing.relay.receive_pubrels(connection);
            incoming.receive_pubrecs(connection);
        }
        if refuses_status {
            self.remote.fall_back(now, Feature::Status.into());
        }
        self.report_refused_subscriptions(side);
        self.report_oversized_messages(now);
        result
    }

    fn report_oversized_messages(&mut self, now: Now) {
        let Some(remote) = self.remote.connection() else {
            return;
        };
        for message in remote.oversized.drain(..) {
            let skipped = Skipped {
                topic: &message.topic,
                // Nothing is left that would be worth storing.
                qos: Qos::AtMostOnce,
                ..Skipped::default()
            };
            let reason = format!(
                "the packet has {} bytes and exceeds limits.packet_size, so its payload was discarded",
                message.packet_bytes
            );
            self.ingress
                .intake
                .skip_message(now.monotonic, skipped, &reason);
        }
    }

    fn report_refused_subscriptions(&mut self, side: BrokerSide) {
        let connection = match side {
            BrokerSide::Local => self.local.connection(),
            BrokerSide::Remote => self.remote.connection(),
        };
        let refused = connection.map(|connection| connection.subscriptions.take_refused());
        for (topic, reason) in refused.unwrap_or_default() {
            let broker = match side {
                BrokerSide::Local => "local broker".into(),
                BrokerSide::Remote => self.remote.address(),
            };
            let (bridge, reason) = (self.settings.name.as_str(), reason.name());
            let status = &self.context.status;
            status.set_error(format!(
                "{broker}: refused the subscription to {topic:?}: {reason}"
            ));
            tracing::warn!(
                bridge,
                broker,
                topic,
                reason,
                "broker refused a subscription of the bridge, so this topic is not forwarded: check the reason and that broker's access rules"
            );
        }
    }

    /// Forwards queued messages and sends acknowledgements, in both directions. Forwards nothing while the bridge
    /// stops.
    pub(super) fn transfer(&mut self, now: Now) {
        let map = &*self.context.map;
        self.egress.map(now, map);
        self.ingress.map(now, map);
        self.relay_exchanges();
        if !self.is_stopping {
            self.publish_to_remote(now);
            // Dead letters come first, so that incoming messages can't use up the send quota.
            self.publish_dead_letters(now);
            if let Some(local) = self.local.connection() {
                self.ingress
                    .publish_pending(now, local, SendRules::default());
            }
        }
        self.publish_dead_letters(now);
        self.egress
            .intake
            .acknowledgements
            .send(self.local.connection());
        self.ingress
            .intake
            .acknowledgements
            .send(self.remote.connection());
        let in_flight = self.egress.in_flight() + self.ingress.in_flight();
        self.context.status.set_in_flight(in_flight);
    }

    fn publish_to_remote(&mut self, now: Now) {
        if let Some(remote) = self.remote.connection()
            && !self
                .isolation
                .run_timers_and_check_connection_usable(now.monotonic, remote)
        {
            return self.remote.link.fail(ConnectionError::IgnoresQos2);
        }
        self.remote
            .fall_back(now, self.isolation.take_features_rejected_by_broker());
        if self.remote.is_up() && !self.should_read_remote() {
            // The answer may have arrived unread, so the wait starts again.
            self.egress.relay.id_wait = None;
        }
        let rules = SendRules {
            largest: self
                .settings
                .max_outgoing_packet_bytes
                .filter(|most| *most > 0),
            fallbacks: self.remote.refresh_turned_off_features(now),
            isolation: Some(&mut self.isolation),
        };
        if let Some(remote) = self.remote.connection() {
            self.egress.publish_pending(now, remote, rules);
            if self
                .egress
                .id_wait_deadline()
                .is_some_and(|at| at <= now.monotonic)
            {
                self.remote.link.fail(ConnectionError::RequestUnanswered);
            }
        }
    }

    fn publish_dead_letters(&mut self, now: Now) {
        for pipe in [&mut self.egress, &mut self.ingress] {
            pipe.intake
                .publish_dead_letters(now, self.local.connection());
        }
    }

    /// Whether QoS 0 messages may be queued: the remote broker is connected or about to be, or the bridge connects on
    /// demand and its last connection hasn't failed.
    pub(super) fn accepts_qos_0(&self) -> bool {
        let is_lazy = matches!(self.settings.start, StartMode::Lazy { .. });
        self.remote.is_up() || self.is_reconnecting_fast || is_lazy && !self.is_cut_off
    }

    pub(super) fn should_read_remote(&self) -> bool {
        // MQTT 3 has no Receive Maximum, so limit the number of queued messages here.
        let max_queued = 2 * usize::from(self.settings.receive_maximum) + 1000;
        let queued_bytes = self.ingress.queued_bytes();
        has_room(
            queued_bytes,
            self.settings.pending_bytes,
            &*self.context.broker,
        ) && self.ingress.queued() <= max_queued
    }
}

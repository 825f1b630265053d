//! Reading, decoding and handling of a client's packets.

use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use dunlin_codec::{
    AckKind, Decoded, Packet, PacketId, Properties, Publish, ReasonCode, decode, decode_publish,
    decode_short_ack, packet_length,
};
use dunlin_metrics::Counter;
use dunlin_net::ReadinessSource;
use dunlin_router::{EventDetails, Traffic};
use dunlin_session::{ClientRequest, Delivery, Failure};
use dunlin_topic::TopicName;

use crate::close_reason::{CloseReason, PACKET_SIZE_SETTINGS, decode_failure};
use crate::connection::Connection;
use crate::connection::packet_memory::PacketMemory;
use crate::listener::ClientKind;
use crate::publisher::burst;
use crate::subscriber::node_refusals::report_if_refused;
use crate::subscriber::subscribe::budget_cost_of_topic_filters;
use crate::worker::turn::Turn;

/// Maximum number of reads each time a connection is polled. TLS and WebSocket may return data in small portions.
const MAX_READS: usize = 4;
/// If a full read buffer held fewer messages than this, the messages count as large. The connection then keeps reading,
/// because they are cheap to route, and subscribers should get several of them with one write.
const MAX_LARGE_MESSAGES: u64 = 32;
/// Number of missing bytes above which an incomplete packet counts as activity for Keep Alive, as in Mosquitto: on a
/// slow connection, a large packet may take longer than the Keep Alive interval. A client that sends slowly on purpose
/// gains no more than with PINGREQ, and its buffered data is limited by the maximum packet size.
const MIN_MISSING_BYTES_TO_EXTEND_KEEP_ALIVE: usize = 1000;

impl Connection {
    /// Reads available data, up to a limit, and handles the complete packets in it. Returns the number of bytes read.
    pub fn read(&mut self, turn: &mut Turn<'_, '_>) -> Result<usize, CloseReason> {
        let worker = turn.worker;
        let mut scratch = worker.input.borrow_mut();
        let mut total = 0;
        for _ in 0..MAX_READS {
            if self.partial_packet.needs_memory() {
                self.reserve_memory(turn)?;
            }
            if self.is_reading_paused(turn) {
                return Ok(total);
            }
            let read = self
                .socket
                .read(turn.context, &worker.counters, &mut scratch);
            let count = match read {
                Poll::Pending => {
                    worker.check_memory(self.partial_packet.len())?;
                    return Ok(total);
                }
                Poll::Ready(count) => count?,
            };
            self.handle_input(turn, &scratch[..count])?;
            total += count;
            // Keep reading if the full buffer held only a few large messages. They are cheap to route, and their
            // subscribers should get several with one write.
            if total >= scratch.len() && !(1..MAX_LARGE_MESSAGES).contains(&turn.messages.received)
            {
                break;
            }
        }
        // The socket may have more data, which is read when the connection is polled next.
        turn.schedule_next_poll();
        Ok(total)
    }

    /// Reads from the socket even if the runtime has not reported it as readable. Used before the client is closed for
    /// inactivity, and while the connection is closing.
    pub fn read_ignoring_readiness(
        &mut self,
        turn: &mut Turn<'_, '_>,
    ) -> Result<usize, CloseReason> {
        self.socket.set_readiness_source(ReadinessSource::Socket);
        let outcome = self.read(turn);
        self.socket.set_readiness_source(ReadinessSource::Runtime);
        outcome
    }

    /// Handles packets that were read from the socket together with CONNECT. The runtime won't report this data again.
    pub fn handle_early_packets(&mut self) -> Result<(), CloseReason> {
        let bytes = std::mem::take(&mut self.partial_packet).take();
        let worker = self.worker.clone();
        let mut out = Vec::new();
        // No waker is needed, because the connection is polled right after this.
        let context = &mut Context::from_waker(Waker::noop());
        let turn = &mut Turn::new(&worker, context, &mut out);
        let outcome = self.handle_input(turn, &bytes);
        self.count_messages(turn);
        turn.finish();
        self.client.trace_output(turn);
        self.output.push(turn, self.client.mqtt.version());
        outcome
    }

    /// Adds the messages of a turn to the client's totals and rates.
    pub fn count_messages(&mut self, turn: &Turn<'_, '_>) {
        let messages = turn.messages;
        if messages.received == 0 && messages.sent == 0 {
            return;
        }
        let traffic = Traffic {
            received: messages.received.try_into().unwrap_or(u32::MAX),
            sent: messages.sent.try_into().unwrap_or(u32::MAX),
            received_bytes: messages.received_bytes,
            sent_bytes: messages.sent_bytes,
        };
        let session = &self.client.session;
        session.count_traffic(turn.now.monotonic, traffic);
        if let Some(tenant) = self.client.rates.tenant() {
            let account = &tenant.account;
            account.received.add(messages.received);
            account.received_bytes.add(messages.received_bytes);
            account.sent.add(messages.sent);
            account.sent_bytes.add(messages.sent_bytes);
        }
    }

    /// Returns whether the broker doesn't read from the client at the moment, because of limits or back-pressure.
    pub fn is_reading_paused(&self, turn: &Turn<'_, '_>) -> bool {
        let back_pressure = &self.publisher.back_pressure;
        // While other packets are delayed, the rest of a large packet isn't read. The complete packet would have to be
        // delayed too, which would copy it.
        let would_copy = back_pressure.is_blocked() && self.partial_packet.is_large();
        would_copy
            || (self.partial_packet.memory()).is_some_and(PacketMemory::is_waiting)
            || back_pressure.is_full()
            || self.output.pauses_reading(&self.client) && !self.draining.is_active()
            || !self.client.rates.is_unlimited() && self.is_rate_limited(turn)
    }

    /// Reserves memory for the large packet that the client is sending. Reading pauses until there is enough.
    #[cold]
    fn reserve_memory(&mut self, turn: &Turn<'_, '_>) -> Result<(), Failure> {
        let now = turn.now.monotonic;
        if self.partial_packet.memory().is_none()
            && let Some(length) = packet_length(self.partial_packet.bytes())
        {
            let first_byte = self.partial_packet.bytes()[0];
            let is_accepted = self.client.kind != ClientKind::Ordinary;
            let memory = PacketMemory::reserve(turn.worker, first_byte, length, is_accepted, now)?;
            self.partial_packet.set_memory(memory);
        }
        let is_paused = self.is_reading_paused(turn);
        let received_bytes = self.partial_packet.len();
        let Some(memory) = self.partial_packet.memory_mut() else {
            return Ok(());
        };
        memory.poll(turn.worker, turn.context.waker(), now)?;
        memory.check_packet_arrives_fast_enough(turn.worker, received_bytes, is_paused, now)
    }

    fn handle_input(&mut self, turn: &mut Turn<'_, '_>, bytes: &[u8]) -> Result<(), CloseReason> {
        if self.partial_packet.is_empty() {
            let used = self.handle_packets(turn, bytes, false)?;
            if used < bytes.len() {
                self.partial_packet = bytes[used..].to_vec().into();
            }
        } else {
            self.partial_packet.push(bytes, &turn.worker.counters)?;
            self.handle_partial_packet(turn)?;
        }
        Ok(turn.worker.check_memory(self.partial_packet.len())?)
    }

    /// Handles the bytes that were kept in `partial_packet` after more data was appended to them. Processes all packets
    /// that are now complete, and keeps the start of the next incomplete one.
    fn handle_partial_packet(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), CloseReason> {
        let mut packet = std::mem::take(&mut self.partial_packet);
        if packet.is_large() && packet.is_complete() {
            let bytes = Bytes::from(packet.take());
            turn.large_packet = Some(bytes.clone());
            let used = self.handle_packets(turn, &bytes, false);
            turn.large_packet = None;
            self.partial_packet = bytes[used?..].to_vec().into();
            return Ok(());
        }
        let used = self.handle_packets(turn, packet.bytes(), false)?;
        if used == 0 {
            self.partial_packet = packet;
        } else if used < packet.len() {
            let mut bytes = packet.take();
            bytes.drain(..used);
            self.partial_packet = bytes.into();
        }
        Ok(())
    }

    /// Handles the packets delayed by back-pressure if the reason for the delay is gone. Otherwise the connection is
    /// polled again when it is gone.
    pub fn resume_delayed_packets(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), CloseReason> {
        let back_pressure = &mut self.publisher.back_pressure;
        if back_pressure.pending_subscription_changes().is_some() {
            self.subscriber
                .continue_filter_changes(&mut self.client, back_pressure, turn)?;
        }
        while let Some(packets) = self
            .publisher
            .back_pressure
            .take_packets_if_wait_ended(&mut self.client, turn)
        {
            // All delayed packets are complete, so the returned length isn't needed. Some of them may have to wait
            // again.
            self.handle_packets(turn, &packets, true)?;
            if self.partial_packet.is_large() {
                // No waker was registered with the socket while reading was paused, so schedule a poll to read again.
                turn.schedule_next_poll();
            }
        }
        Ok(())
    }

    /// Handles the complete packets at the start of `bytes`. Returns their total length. `have_waited` is set for
    /// packets that back-pressure has delayed.
    fn handle_packets(
        &mut self,
        turn: &mut Turn<'_, '_>,
        bytes: &[u8],
        have_waited: bool,
    ) -> Result<usize, CloseReason> {
        let now = turn.now.monotonic;
        let version = self.client.mqtt.version();
        let maximum = self.client.mqtt.options().maximum_packet_size;
        let mut used = 0;
        let mut packets = 0;
        // Topic of the last PUBLISH in `bytes` whose permission can be reused. Most clients publish to one topic
        // repeatedly, and the next message on it then needs no permission check.
        let mut known_topic = None;
        let is_traced = self.client.is_traced(&turn.worker.traces);
        if is_traced {
            turn.trace_notes.enable();
        }
        let mut traced = 0;
        // Offset in `bytes` before which messages must be handled one by one, and not as a burst (a batch on one
        // topic).
        let mut bursts_from = if is_traced { usize::MAX } else { 0 };
        let outcome = loop {
            if used == bytes.len() {
                break Ok(used);
            }
            // Trace each packet before the next one is handled, so that a trace note, such as the reason for a refusal,
            // is attached to the right packet.
            if is_traced {
                self.client.trace_input(turn, &bytes[traced..used]);
                traced = used;
            }
            if let Some(topic) = known_topic
                && used >= bursts_from
                && self
                    .publisher
                    .back_pressure
                    .can_handle_publish_immediately()
                && let Some(burst) =
                    burst::find_publish_run_on_topic(&self.client, turn, &bytes[used..], topic)
            {
                bursts_from = used + burst.packets.len();
                if self
                    .client
                    .rates
                    .allow(burst.count, burst.packets.len(), now)
                    && let Some(published) =
                        self.publisher
                            .publish_burst(&mut self.client, turn, topic, burst)
                {
                    self.client.rates.charge_bytes(published.packets.len(), now);
                    packets += published.count as u64;
                    used += published.packets.len();
                    continue;
                }
            }
            // Fast path for PUBLISH, the most frequent packet. The general decoder returns a larger enum.
            let known_text = known_topic.map_or("", TopicName::as_str);
            match decode_publish(&bytes[used..], version, maximum, known_text) {
                Ok(Some((publish, length)))
                    if self
                        .publisher
                        .back_pressure
                        .can_handle_publish_immediately()
                        && self.client.rates.allow(1, length, now) =>
                {
                    self.client.rates.charge_bytes(length, now);
                    packets += 1;
                    used += length;
                    if let Err(reason) = self.handle_publish(turn, publish, &mut known_topic) {
                        break Err(reason);
                    }
                    continue;
                }
                Ok(_) => {}
                Err(error) => break Err(Failure::from(error).into()),
            }
            if let Some((kind, packet_id)) = decode_short_ack(&bytes[used..]) {
                if !is_traced
                    && let count @ 1.. = self.handle_plain_acks(turn, kind, &bytes[used..])
                {
                    packets += count as u64;
                    used += count * AckKind::SHORT_BYTES;
                    self.client
                        .rates
                        .charge_bytes(count * AckKind::SHORT_BYTES, now);
                    continue;
                }
                packets += 1;
                used += AckKind::SHORT_BYTES;
                self.client.rates.charge_bytes(AckKind::SHORT_BYTES, now);
                if let Err(failure) = self.handle_ack_without_reason_code(turn, kind, packet_id) {
                    break Err(failure.into());
                }
                continue;
            }
            let back_pressure = &mut self.publisher.back_pressure;
            if let Some(length) =
                back_pressure.try_queue_undecoded_subscription_packet(&bytes[used..], maximum)
            {
                self.client.mqtt.reset_keep_alive(turn.now);
                used += length;
                traced = used;
                continue;
            }
            match decode(&bytes[used..], version, maximum) {
                Ok(Decoded::Packet { packet, length }) => {
                    let raw = &bytes[used..used + length];
                    used += length;
                    if self.delay(turn, &packet, raw) {
                        // Keep the remaining packets waiting without decoding them. Decoding them all again each time that
                        // one packet passes the rate limit would take quadratic time.
                        if have_waited && self.publisher.back_pressure.throttle_all(&bytes[used..])
                        {
                            used = bytes.len();
                        }
                        // A delayed packet is counted and traced when it is handled.
                        traced = used;
                        continue;
                    }
                    packets += 1;
                    self.client.rates.charge_bytes(length, now);
                    if let Err(reason) = self.handle_packet(turn, packet) {
                        break Err(reason);
                    }
                }
                Ok(Decoded::Incomplete { needed }) => {
                    let missing = needed.map_or(0, |needed| used + needed - bytes.len());
                    if missing > MIN_MISSING_BYTES_TO_EXTEND_KEEP_ALIVE {
                        self.client.mqtt.reset_keep_alive(turn.now);
                    }
                    break Ok(used);
                }
                Err(error) => {
                    let failure =
                        decode_failure(error, &bytes[used..], maximum, PACKET_SIZE_SETTINGS);
                    break Err(CloseReason::Failed(failure));
                }
            }
        };
        turn.worker.counters.add(Counter::PacketsReceived, packets);
        if is_traced {
            self.client.trace_input(turn, &bytes[traced..used]);
        }
        outcome
    }

    fn handle_publish<'p>(
        &mut self,
        turn: &mut Turn<'_, '_>,
        publish: Publish<'p>,
        known_topic: &mut Option<TopicName<'p>>,
    ) -> Result<(), CloseReason> {
        // First pass the buffered changes from the client's earlier acknowledgements to the store, so that the commit
        // for this PUBLISH includes them.
        turn.record_buffered_store_changes();
        let Connection {
            client, publisher, ..
        } = self;
        let is_retained = publish.retain;
        let incoming = client
            .mqtt
            .receive_publish(turn.now, publish, *known_topic, turn.out)?;
        if let Some(incoming) = incoming {
            publisher.publish(client, turn, incoming, known_topic)?;
            publisher.back_pressure.charge_plugin_time(client, turn);
        } else if is_retained && !client.is_node() {
            turn.withhold_output_until_all_nodes_acknowledge();
        }
        Ok(())
    }

    /// Handles the acknowledgements at the start of `bytes` that concern neither the store nor a consumer. The first one
    /// is of this `kind`. Returns their number.
    #[inline(always)]
    fn handle_plain_acks(&mut self, turn: &mut Turn<'_, '_>, kind: AckKind, bytes: &[u8]) -> usize {
        let client = &mut self.client;
        let subscriber = &self.subscriber;
        let worker = turn.worker;
        let client_kind = client.kind;
        let measure = move |delivery: &Delivery| subscriber.measure(worker, client_kind, delivery);
        match kind {
            _ if client.consumers.is_some() => 0,
            AckKind::Puback => client.mqtt.receive_plain_pubacks(turn.now, bytes, measure),
            _ if client.session.is_stored() => 0,
            _ => client
                .mqtt
                .receive_plain_qos_2_acks(turn.now, bytes, turn.out, measure),
        }
    }

    /// Handles an acknowledgement in its 4-byte form. Called even while other packets wait because of back-pressure.
    fn handle_ack_without_reason_code(
        &mut self,
        turn: &mut Turn<'_, '_>,
        kind: AckKind,
        packet_id: PacketId,
    ) -> Result<(), Failure> {
        let reason = ReasonCode::Success;
        let client = &mut self.client;
        let outcome = client
            .mqtt
            .receive_ack(turn.now, kind, packet_id, reason, turn.out)?;
        self.subscriber
            .measure_ack(turn.worker, client.kind, &outcome);
        client.record_ack(turn, &outcome);
        Ok(())
    }

    /// Delays a packet if it must wait for earlier packets, the store, the worker's budget or a rate limit. `raw`
    /// contains its encoded bytes. Returns whether the packet was delayed or dropped.
    #[inline(never)]
    fn delay(&mut self, turn: &Turn<'_, '_>, packet: &Packet<'_>, raw: &[u8]) -> bool {
        let (client, back_pressure) = (&mut self.client, &mut self.publisher.back_pressure);
        // A QoS 0 message with a topic alias is dropped too, because a dropped message may have defined that alias.
        if back_pressure.has_dropped_message()
            && let Packet::Publish(publish) = packet
            && (publish.packet_id.is_some() || publish.properties.topic_alias().is_some())
        {
            turn.worker.counters.add(Counter::PacketsReceived, 1);
            back_pressure.report_dropped_message(client, &turn.worker.counters);
            return true;
        }
        if let Packet::Publish(publish) = packet {
            back_pressure.wait_for_failed_nodes(publish, turn.worker);
        }
        back_pressure.forbid_overtaking_if_plugins_derive_messages(client);
        let changes_subscriptions = matches!(packet, Packet::Subscribe(_) | Packet::Unsubscribe(_));
        if changes_subscriptions
            && !back_pressure.is_blocked()
            && client.session.is_stored()
            && turn.worker.router.is_store_busy()
        {
            if self.draining.is_active() {
                // A closing connection doesn't wait for the store, so the packet is dropped without an acknowledgement.
                turn.worker.counters.add(Counter::PacketsReceived, 1);
                return true;
            }
            back_pressure.wait_for_store(&turn.worker.counters);
        }
        if changes_subscriptions
            && !back_pressure.is_blocked()
            && !turn.may_work(budget_cost_of_topic_filters(packet))
        {
            back_pressure.wait_for_budget();
        }
        if !client.rates.is_unlimited() && self.throttle(turn, packet, raw.len()) {
            return true;
        }
        let is_delayed = self
            .publisher
            .back_pressure
            .try_queue_behind_waiting_packets(packet, raw);
        if is_delayed {
            // For Keep Alive, the packet counts when it arrives, although it is handled later [MQTT-3.1.2-22].
            self.client.mqtt.reset_keep_alive(turn.now);
        }
        is_delayed
    }

    #[inline(never)]
    fn handle_packet(
        &mut self,
        turn: &mut Turn<'_, '_>,
        packet: Packet<'_>,
    ) -> Result<(), CloseReason> {
        turn.record_buffered_store_changes();
        let Connection {
            client,
            publisher,
            subscriber,
            ..
        } = self;
        if client.is_node() {
            report_if_refused(client, turn.worker, &packet);
        }
        let back_pressure = &mut publisher.back_pressure;
        let disconnect_properties = match &packet {
            Packet::Disconnect(disconnect) => disconnect.properties,
            _ => Properties::default(),
        };
        match client.mqtt.receive(turn.now, packet, turn.out)? {
            ClientRequest::Nothing => {}
            ClientRequest::Acknowledged(outcome) => {
                subscriber.measure_ack(turn.worker, client.kind, &outcome);
                client.record_ack(turn, &outcome);
            }
            ClientRequest::Publish(incoming) => {
                publisher.publish(client, turn, incoming, &mut None)?;
            }
            ClientRequest::Subscribe(subscribe) => {
                subscriber.subscribe(client, back_pressure, turn, subscribe)?;
            }
            ClientRequest::Unsubscribe(packet) => {
                subscriber.unsubscribe(client, back_pressure, turn, packet)?;
            }
            ClientRequest::Reauthenticate(data) => self.reauthentication.start(client, data),
            ClientRequest::Disconnect(disconnect) => {
                let names = &client.listener.limits.load().event_content.properties;
                let properties = EventDetails::from_properties(disconnect_properties, names);
                return Err(CloseReason::Disconnected(disconnect, properties));
            }
        }
        publisher.back_pressure.charge_plugin_time(client, turn);
        Ok(())
    }
}

//! Message exchange of a benchmark run: sends messages at the configured pace, and tracks acknowledgements and
//! deliveries.

use crate::error::Error;
use crate::fleet::{Fleet, PacketHandler};
use crate::histogram::Histogram;
use crate::ledger::Ledger;
use crate::outbox::{Outbox, unexpected_packet};
use crate::plan::{Pace, Plan};
use crate::stamp::Stamp;
use crate::transport::RESPONSE_TIMEOUT;
use dunlin_codec::{Ack, AckKind, Packet, Publish, PublishParts, Qos};
use std::time::{Duration, Instant};

/// Time without any delivery after which QoS 0 messages count as lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum time to wait for sockets before checking whether the broker has stalled.
const MAX_WAIT: Duration = Duration::from_millis(50);

/// Message exchange between the publishers and subscribers of a benchmark run. Implements [`PacketHandler`].
#[derive(Debug)]
pub struct Exchange<'a> {
    plan: &'a Plan,
    /// Counts of sent and delivered messages.
    pub ledger: Ledger,
    /// Latencies from the scheduled time of a message to each delivery.
    pub latencies: Histogram,
    /// Latencies from the scheduled time of a message to its last acknowledgement.
    pub acknowledgements: Histogram,
    topics: Vec<String>,
    payload: Vec<u8>,
    started: Instant,
    /// Number of messages sent so far at a fixed rate (open loop), which is also the index of the next message to send.
    sent_at_fixed_rate: u64,
    /// Index of the publisher that sends the next message, if publishers take turns.
    next_publisher: u32,
    is_sending: bool,
}

impl<'a> Exchange<'a> {
    /// Creates an exchange that has not sent any messages.
    pub fn new(plan: &'a Plan) -> Exchange<'a> {
        Exchange {
            plan,
            ledger: Ledger::new(plan.topology, plan.qos),
            topics: (0..plan.topology.publishers())
                .map(|p| plan.topology.topic(p))
                .collect(),
            payload: vec![0; plan.payload.bytes()],
            latencies: Histogram::default(),
            acknowledgements: Histogram::default(),
            started: Instant::now(),
            sent_at_fixed_rate: 0,
            next_publisher: 0,
            is_sending: true,
        }
    }

    /// Discards the latencies measured so far.
    pub fn reset_latencies(&mut self) {
        self.latencies.clear();
        self.acknowledgements.clear();
    }

    /// Exchanges messages for `duration`, or until there are `deliveries` more deliveries.
    ///
    /// Returns an error if the broker violates the protocol, or stops responding while QoS 1 or 2 messages are
    /// unfinished.
    pub fn run(
        &mut self,
        fleet: &mut Fleet,
        duration: Duration,
        deliveries: Option<u64>,
    ) -> Result<(), Error> {
        let end = Instant::now() + duration;
        let target_deliveries = deliveries.map_or(u64::MAX, |n| self.ledger.totals().delivered + n);
        let mut stall_detector = StallDetector::new(&self.ledger);
        loop {
            let now = Instant::now();
            if now >= end || self.ledger.totals().delivered >= target_deliveries {
                return Ok(());
            }
            self.send_due(now, fleet)?;
            if stall_detector.is_stalled(&self.ledger, self.plan.qos, now)? {
                self.ledger.count_outstanding_messages_as_lost();
                self.fill_windows(fleet)?;
            }
            let wait = self.until_due(now).min(end - now).min(MAX_WAIT);
            fleet.poll_sockets_once(wait, self)?;
        }
    }

    /// Stops sending and waits until all messages are delivered and acknowledged. With QoS 0, the wait also ends if
    /// deliveries stall, and the missing messages are then counted as lost.
    pub fn drain(&mut self, fleet: &mut Fleet) -> Result<(), Error> {
        self.is_sending = false;
        let mut stall_detector = StallDetector::new(&self.ledger);
        while self.ledger.unfinished() > 0 {
            if stall_detector.is_stalled(&self.ledger, self.plan.qos, Instant::now())? {
                self.ledger.count_outstanding_messages_as_lost();
            }
            fleet.poll_sockets_once(MAX_WAIT, self)?;
        }
        // Waits once more, so that duplicate deliveries can arrive.
        fleet.poll_sockets_once(MAX_WAIT, self)?;
        Ok(())
    }

    /// In a closed loop, sends messages until all windows are full. Called when no message is unfinished: at the start,
    /// and after all unfinished messages were lost.
    pub fn fill_windows(&mut self, fleet: &mut Fleet) -> Result<(), Error> {
        let publishers = self.plan.topology.publishers();
        let messages = match self.plan.pace {
            Pace::Window(window) => u64::from(window) * u64::from(publishers),
            Pace::Together(window) => window.into(),
            Pace::PerSecond(_) => 0,
        };
        let now = Instant::now();
        for _ in 0..messages {
            let publisher = self.take_next_publisher();
            self.publish(publisher, now, &mut fleet.outbox())?;
        }
        Ok(())
    }

    fn send_due(&mut self, now: Instant, fleet: &mut Fleet) -> Result<(), Error> {
        let Pace::PerSecond(rate) = self.plan.pace else {
            return Ok(());
        };
        while self.scheduled_send_time(self.sent_at_fixed_rate, rate) <= now {
            let publisher = self.take_next_publisher();
            let intended = self.scheduled_send_time(self.sent_at_fixed_rate, rate);
            self.publish(publisher, intended, &mut fleet.outbox())?;
            self.sent_at_fixed_rate += 1;
        }
        Ok(())
    }

    /// Returns the time until the next message must be sent.
    fn until_due(&self, now: Instant) -> Duration {
        match self.plan.pace {
            Pace::Window(_) | Pace::Together(_) => Duration::MAX,
            Pace::PerSecond(rate) => self
                .scheduled_send_time(self.sent_at_fixed_rate, rate)
                .saturating_duration_since(now),
        }
    }

    fn scheduled_send_time(&self, message: u64, rate: f64) -> Instant {
        self.started + Duration::from_secs_f64(message as f64 / rate)
    }

    fn publish(
        &mut self,
        publisher: u32,
        intended: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let intended_ns = (intended - self.started).as_nanos() as u64;
        let (sequence, packet_id) = self.ledger.send(publisher, intended_ns)?;
        let stamp = Stamp {
            publisher,
            sequence,
            intended_ns,
        };
        self.plan.payload.write(stamp, &mut self.payload);
        let parts = PublishParts {
            qos: self.plan.qos,
            topic: self.topics[publisher as usize].as_bytes(),
            packet_id,
            payload: &self.payload,
            ..PublishParts::default()
        };
        outbox.publish(publisher as usize, &parts)
    }

    /// In a closed loop, sends a new message for each of the `finished` messages of `publisher`, unless sending has
    /// stopped.
    fn refill(
        &mut self,
        publisher: u32,
        finished: u32,
        now: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        for _ in 0..finished {
            match self.plan.pace {
                _ if !self.is_sending => {}
                Pace::PerSecond(_) => {}
                Pace::Window(_) => self.publish(publisher, now, outbox)?,
                Pace::Together(_) => {
                    let publisher = self.take_next_publisher();
                    self.publish(publisher, now, outbox)?;
                }
            }
        }
        Ok(())
    }

    fn take_next_publisher(&mut self) -> u32 {
        let publisher = self.next_publisher;
        self.next_publisher = (publisher + 1) % self.plan.topology.publishers();
        publisher
    }

    fn deliver(
        &mut self,
        client: usize,
        publish: &Publish<'_>,
        now: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let subscriber = self.plan.topology.subscriber_of(client);
        let stamp = self.plan.payload.read(publish.payload);
        let (Some(subscriber), Some(stamp)) = (subscriber, stamp) else {
            return Err(unexpected_packet(&Packet::Publish(*publish)));
        };
        if publish.qos != self.plan.qos || publish.payload.len() != self.payload.len() {
            return Err(Error::Broker(
                "changed the QoS or length of a message".into(),
            ));
        }
        match (publish.qos, publish.packet_id) {
            (Qos::AtLeastOnce, Some(id)) => outbox.acknowledge(client, AckKind::Puback, id),
            (Qos::ExactlyOnce, Some(id)) => outbox.acknowledge(client, AckKind::Pubrec, id),
            _ => {}
        }
        let finished = self
            .ledger
            .deliver(stamp.publisher, subscriber, stamp.sequence)?;
        let elapsed_ns = (now - self.started).as_nanos() as u64;
        self.latencies
            .record(elapsed_ns.saturating_sub(stamp.intended_ns));
        self.refill(stamp.publisher, finished, now, outbox)
    }

    fn on_publish_acknowledged(
        &mut self,
        client: usize,
        ack: &Ack<'_>,
        now: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let publisher = client as u32;
        let acknowledged = self.ledger.acknowledge(publisher, ack.packet_id)?;
        let elapsed_ns = (now - self.started).as_nanos() as u64;
        self.acknowledgements
            .record(elapsed_ns.saturating_sub(acknowledged.intended_ns));
        self.refill(publisher, acknowledged.is_finished.into(), now, outbox)
    }
}

impl PacketHandler for Exchange<'_> {
    fn receive(
        &mut self,
        client: usize,
        packet: Packet<'_>,
        now: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let publishes = self.plan.topology.subscriber_of(client).is_none();
        match &packet {
            Packet::Publish(publish) => self.deliver(client, publish, now, outbox),
            Packet::Puback(ack) | Packet::Pubrec(ack) | Packet::Pubcomp(ack)
                if ack.reason.is_error() =>
            {
                Err(Error::Broker(format!(
                    "refused a message: {:?}",
                    ack.reason
                )))
            }
            Packet::Puback(ack) if publishes && self.plan.qos == Qos::AtLeastOnce => {
                self.on_publish_acknowledged(client, ack, now, outbox)
            }
            Packet::Pubcomp(ack) if publishes && self.plan.qos == Qos::ExactlyOnce => {
                self.on_publish_acknowledged(client, ack, now, outbox)
            }
            Packet::Pubrec(ack) if publishes => {
                outbox.acknowledge(client, AckKind::Pubrel, ack.packet_id);
                Ok(())
            }
            Packet::Pubrel(ack) if !publishes => {
                outbox.acknowledge(client, AckKind::Pubcomp, ack.packet_id);
                Ok(())
            }
            _ => Err(unexpected_packet(&packet)),
        }
    }
}

/// Detects a broker that stops responding while messages are unfinished.
struct StallDetector {
    progress: u64,
    since: Instant,
}

impl StallDetector {
    fn new(ledger: &Ledger) -> StallDetector {
        StallDetector {
            progress: progress(ledger),
            since: Instant::now(),
        }
    }

    /// Returns whether unfinished QoS 0 messages should count as lost, because the broker has stopped delivering. For
    /// QoS 1 and 2, where it must deliver all messages, returns an error instead.
    fn is_stalled(&mut self, ledger: &Ledger, qos: Qos, now: Instant) -> Result<bool, Error> {
        if progress(ledger) != self.progress || ledger.unfinished() == 0 {
            self.progress = progress(ledger);
            self.since = now;
        }
        let elapsed = now.saturating_duration_since(self.since);
        if qos > Qos::AtMostOnce && elapsed > RESPONSE_TIMEOUT {
            let open = ledger.unfinished();
            let message = format!(
                "did not respond for {RESPONSE_TIMEOUT:?}, with {open} messages unfinished"
            );
            return Err(Error::Broker(message));
        }
        Ok(qos == Qos::AtMostOnce && elapsed > DELIVERY_TIMEOUT)
    }
}

fn progress(ledger: &Ledger) -> u64 {
    let totals = ledger.totals();
    totals.delivered + totals.acknowledged + totals.lost
}

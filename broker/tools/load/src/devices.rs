//! Measures short connections of numbered devices, whose sessions and retained messages stay in the broker.

use crate::error::Error;
use crate::fleet::{Fleet, PacketHandler, SessionKind, Target};
use crate::outbox::{Outbox, unexpected_packet};
use crate::process::{Process, SPARE_FILES, allow_open_files};
use crate::report::DevicesReport;
use clap::ValueEnum;
use dunlin_codec::{Packet, PacketId, Publish, Qos};
use std::{
    ops::Range,
    time::{Duration, Instant},
};

/// Action of each device between its CONNECT and its DISCONNECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Step {
    /// Create a persistent session, subscribe to devices/N/command, and retain a message on devices/N/state.
    Register,
    /// Resume the session, and fail if it is missing.
    Resume,
    /// Resume the session, and fail unless a message arrives, which stays queued.
    Receive,
    /// Subscribe to sensors/N/command with a clean session and another client ID.
    Clean,
}

/// Takes each device of `numbers` through `step`, with `concurrent` connections at a time. Measures the CPU time of the
/// broker's `process`.
pub fn run(
    target: Target,
    process: Option<Process>,
    step: Step,
    mut numbers: Range<usize>,
    concurrent: usize,
) -> Result<DevicesReport, Error> {
    // A slow QUIC handshake uses a second socket.
    allow_open_files(2 * concurrent as u64 + SPARE_FILES)?;
    let count = numbers.len();
    let mut responses = Responses {
        step,
        needs_session: matches!(step, Step::Resume | Step::Receive)
            && target.version.has_session_present(),
        visits: Vec::new(),
        finished: Vec::new(),
    };
    let mut fleet = Fleet::new(target)?;
    let before = process.map(Process::cpu_time).transpose()?;
    let started = Instant::now();
    for (client, number) in numbers.by_ref().take(concurrent).enumerate() {
        let visit = begin(&mut fleet, client, number, step)?;
        responses.visits.push(visit);
    }
    let mut unfinished = count;
    while unfinished > 0 {
        fleet.await_packets(&mut responses)?;
        while let Some(client) = responses.finished.pop() {
            unfinished -= 1;
            // The last devices stay until the end, because a closed connection in the fleet is an error.
            if let Some(number) = numbers.next() {
                fleet.disconnect(client)?;
                responses.visits[client] = begin(&mut fleet, client, number, step)?;
            }
        }
    }
    for client in 0..responses.visits.len() {
        fleet.disconnect(client)?;
    }
    let seconds = started.elapsed().as_secs_f64();
    let after = process.map(Process::cpu_time).transpose()?;
    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / count as f64;
    Ok(DevicesReport {
        devices: count,
        devices_per_second: count as f64 / seconds,
        broker_cpu_us: after
            .zip(before)
            .map(|(after, before)| each(after.saturating_sub(before))),
    })
}

/// Connection of one device.
struct Visit {
    number: usize,
    awaited_packets: u8,
}

/// Connects device `number` in the place of `client`, and queues all its requests without waiting for the CONNACK.
fn begin(fleet: &mut Fleet, client: usize, number: usize, step: Step) -> Result<Visit, Error> {
    let (name, session) = match step {
        Step::Clean => ("sensor", SessionKind::NonPersistent),
        Step::Register | Step::Resume | Step::Receive => ("device", SessionKind::Persistent),
    };
    fleet
        .open_as(client, number, &format!("{name}-{number}"), session)
        .map_err(Error::system("connect to the broker"))?;
    let mut outbox = fleet.outbox();
    if matches!(step, Step::Register | Step::Clean) {
        let filter = format!("{name}s/{number}/command");
        outbox.subscribe(client, PacketId::MIN, &filter, Qos::AtLeastOnce)?;
    }
    if step == Step::Register {
        let topic = format!("devices/{number}/state");
        let battery = number % 100;
        let state = format!(
            r#"{{"firmware":"2.4.1","battery":{battery},"rssi":-71,"mode":"automatic","uptime":86400}}"#
        );
        let publish = Publish {
            qos: Qos::AtLeastOnce,
            retain: true,
            topic: &topic,
            packet_id: Some(PacketId::MAX),
            payload: state.as_bytes(),
            ..Publish::default()
        };
        outbox.send(client, &Packet::Publish(publish))?;
    }
    let awaited_packets = match step {
        Step::Resume => 1,
        Step::Receive | Step::Clean => 2,
        Step::Register => 3,
    };
    Ok(Visit {
        number,
        awaited_packets,
    })
}

struct Responses {
    step: Step,
    /// Whether each CONNACK must have the flag Session Present.
    needs_session: bool,
    /// Current visit of each client of the fleet.
    visits: Vec<Visit>,
    /// Clients that have just received their last awaited packet.
    finished: Vec<usize>,
}

impl PacketHandler for Responses {
    fn receive(
        &mut self,
        client: usize,
        packet: Packet<'_>,
        _: Instant,
        _: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let visit = &mut self.visits[client];
        let number = visit.number;
        let refusal = match &packet {
            Packet::Connack(connack) if connack.reason.is_error() => Some(connack.reason),
            Packet::Connack(connack) if self.needs_session && !connack.session_present => {
                return Err(Error::Broker(format!("has no session of device {number}")));
            }
            Packet::Connack(_) => None,
            Packet::Suback(suback) => suback.reasons.iter().find(|reason| reason.is_error()),
            Packet::Puback(ack) => ack.reason.is_error().then_some(ack.reason),
            Packet::Publish(_) if self.step == Step::Receive && visit.awaited_packets > 0 => None,
            // A session may have further queued messages.
            Packet::Publish(_) => return Ok(()),
            _ => return Err(unexpected_packet(&packet)),
        };
        if let Some(reason) = refusal {
            let message = format!("refused a request of device {number}: {reason:?}");
            return Err(Error::Broker(message));
        }
        if visit.awaited_packets == 0 {
            return Err(unexpected_packet(&packet));
        }
        visit.awaited_packets -= 1;
        if visit.awaited_packets == 0 {
            self.finished.push(client);
        }
        Ok(())
    }
}

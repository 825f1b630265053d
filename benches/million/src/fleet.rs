//! All clients, on one thread. They connect, subscribe, send pings and exchange messages.

use std::error::Error;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use dunlin_codec::{Decoded, Packet, PacketId, decode};
use dunlin_load::histogram::Histogram;
use dunlin_load::report::Latency;

use crate::broker::Broker;
use crate::packets;
use crate::pipe::{Pipes, Transfer};

/// Two clients that exchange messages while the others connect.
pub const PAIR: Range<u32> = 0..2;
/// Number of times that a client can connect. Each connection has its own stream.
const CONNECTS_PER_CLIENT: usize = 2;
const MESSAGE_INTERVAL: Duration = Duration::from_millis(1);
/// Maximum number of new connections, and of reads, between two checks whether messages are due.
const MAX_BATCH: usize = 256;
/// Time without a SUBACK, or with a missing message, after which the benchmark fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Fleet {
    broker: Broker,
    output: Receiver<Transfer>,
    clients: Vec<Client>,
    keep_alive: Duration,
    started: Instant,
    pings_due: u128,
    subacks: usize,
    sent: u64,
    received: u64,
    latencies: Histogram,
}

#[derive(Clone, Copy, Default)]
struct Client {
    connects: u8,
    is_subscribed: bool,
}

impl Fleet {
    /// Starts a broker, and creates clients that are not connected yet.
    pub fn new(clients: u32, workers: u16, keep_alive: Duration) -> Result<Self, Box<dyn Error>> {
        let (sender, output) = mpsc::channel();
        let pipes = Pipes::leak(clients as usize * CONNECTS_PER_CLIENT, sender);
        Ok(Fleet {
            broker: Broker::start(pipes, workers)?,
            output,
            clients: vec![Client::default(); clients as usize],
            keep_alive,
            started: Instant::now(),
            pings_due: 0,
            subacks: 0,
            sent: 0,
            received: 0,
            latencies: Histogram::default(),
        })
    }

    /// Connects and subscribes `clients` as fast as the broker accepts them. Their earlier connections stay open.
    /// Returns the latency of the [`PAIR`] meanwhile, if it is connected.
    pub fn connect(&mut self, mut clients: Range<u32>) -> Result<Option<Latency>, Box<dyn Error>> {
        let has_pair = clients != PAIR;
        let expected = self.subacks + clients.len();
        let (mut message_at, mut progress) = (Instant::now(), (self.subacks, Instant::now()));
        while self.subacks < expected {
            let mut is_accepting = !clients.is_empty();
            for client in clients.clone().take(MAX_BATCH) {
                is_accepting = self.try_connect(client)?;
                if !is_accepting {
                    break;
                }
                clients.start += 1;
            }
            let now = Instant::now();
            while message_at <= now {
                message_at += MESSAGE_INTERVAL;
                if has_pair {
                    self.publish(PAIR.start, PAIR.end - 1)?;
                }
            }
            self.turn(if is_accepting { now } else { message_at })?;
            if self.subacks > progress.0 {
                progress = (self.subacks, now);
            } else if now - progress.1 > STALL_TIMEOUT {
                return Err(format!("{} clients got no SUBACK", expected - self.subacks).into());
            }
        }
        self.finish_messages()
    }

    /// Sends `messages` messages at a fixed rate, each between two other `clients`. Returns their latency.
    pub fn exchange(
        &mut self,
        clients: Range<u32>,
        messages: u32,
    ) -> Result<Option<Latency>, Box<dyn Error>> {
        // Multiplying by a large prime visits the clients in an order that defeats the caches of the CPU.
        let pick = |n: u64| clients.start + (n * 2_654_435_761 % clients.len() as u64) as u32;
        let started = Instant::now();
        for message in 0..messages {
            let due = started + MESSAGE_INTERVAL * message;
            while Instant::now() < due {
                self.turn(due)?;
            }
            self.publish(pick(2 * self.sent), pick(2 * self.sent + 1))?;
        }
        self.finish_messages()
    }

    fn try_connect(&mut self, client: u32) -> Result<bool, Box<dyn Error>> {
        let connects = self.clients[client as usize].connects;
        let is_accepted = self.broker.try_accept(Transfer {
            stream: usize::from(connects) * self.clients.len() + client as usize,
            bytes: packets::connect(client, self.keep_alive),
        })?;
        if is_accepted {
            self.clients[client as usize] = Client {
                connects: connects + 1,
                is_subscribed: false,
            };
        }
        Ok(is_accepted)
    }

    fn publish(&mut self, sender: u32, receiver: u32) -> Result<(), Box<dyn Error>> {
        let packet_id = PacketId::new(self.sent as u16).unwrap_or(PacketId::MIN);
        self.sent += 1;
        self.send(sender, packets::publish(receiver, packet_id, self.now_ns()))
    }

    /// Waits for all messages, and returns the latencies since the last call.
    fn finish_messages(&mut self) -> Result<Option<Latency>, Box<dyn Error>> {
        let deadline = Instant::now() + STALL_TIMEOUT;
        while self.received < self.sent {
            if Instant::now() > deadline {
                return Err(format!("{} messages were lost", self.sent - self.received).into());
            }
            self.turn(Instant::now() + MESSAGE_INTERVAL)?;
        }
        Ok(Latency::from_histogram(&std::mem::take(
            &mut self.latencies,
        )))
    }

    /// Sends the pings that are due. Waits for output of the broker until `deadline`, and handles it.
    fn turn(&mut self, deadline: Instant) -> Result<(), Box<dyn Error>> {
        // Clients take turns, so that their pings are spread evenly over the Keep Alive interval.
        let clients = self.clients.len() as u128;
        let due = self.started.elapsed().as_millis() * clients / self.keep_alive.as_millis();
        for ping in std::mem::replace(&mut self.pings_due, due)..due {
            let client = (ping % clients) as u32;
            if self.clients[client as usize].is_subscribed {
                self.send(client, packets::pingreq())?;
            }
        }
        let mut wait = deadline.saturating_duration_since(Instant::now());
        for _ in 0..MAX_BATCH {
            let Ok(transfer) = self.output.recv_timeout(std::mem::take(&mut wait)) else {
                break;
            };
            let client = (transfer.stream % self.clients.len()) as u32;
            let mut bytes = &transfer.bytes[..];
            while !bytes.is_empty() {
                let decoded = decode(bytes, packets::VERSION, u32::MAX);
                let Ok(Decoded::Packet { packet, length }) = decoded else {
                    return Err(format!("client {client} cannot decode {bytes:x?}").into());
                };
                self.receive(client, packet)?;
                bytes = &bytes[length..];
            }
        }
        Ok(())
    }

    fn receive(&mut self, client: u32, packet: Packet<'_>) -> Result<(), Box<dyn Error>> {
        match packet {
            Packet::Connack(connack) if !connack.reason.is_error() => {
                self.send(client, packets::subscribe(client))?;
            }
            Packet::Suback(suback) if suback.reasons.iter().all(|reason| !reason.is_error()) => {
                self.clients[client as usize].is_subscribed = true;
                self.subacks += 1;
            }
            Packet::Publish(publish) => {
                let sent_ns = publish
                    .payload
                    .first_chunk()
                    .ok_or("a payload is cut off")?;
                let latency_ns = self.now_ns() - u64::from_le_bytes(*sent_ns);
                self.latencies.record(latency_ns);
                self.received += 1;
                let packet_id = publish.packet_id.ok_or("a message has QoS 0")?;
                self.send(client, packets::puback(packet_id))?;
            }
            Packet::Puback(_) | Packet::Pingresp => {}
            other => return Err(format!("client {client} received {other:?}").into()),
        }
        Ok(())
    }

    /// Sends bytes on the newest connection of a client.
    fn send(&self, client: u32, bytes: Vec<u8>) -> Result<(), Box<dyn Error>> {
        let earlier_connects = usize::from(self.clients[client as usize].connects - 1);
        let stream = earlier_connects * self.clients.len() + client as usize;
        self.broker.send(Transfer { stream, bytes })
    }

    fn now_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }
}

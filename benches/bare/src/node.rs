//! Handling of packets with a peer or a log, for which acknowledgements must wait.
//!
//! A frame between nodes has a kind, a length of four bytes and a body. Both nodes count all frames except
//! confirmations. A confirmation states how many frames its sender has handled and, where requested, synced.

use crate::link::Link;
use crate::log::Log;
use crate::routes::{Routes, Target};
use crate::state::{Connection, RouterState};
use crate::wire::{self, Frame, Malformed, Publish};
use std::{
    collections::VecDeque,
    io,
    time::{Duration, Instant},
};

/// Age from which a delayed confirmation is sent when another message arrives, as in Dunlin.
const MIN_CONFIRMATION_DELAY: Duration = Duration::from_millis(3);
/// Age at which a delayed confirmation is sent even if no message arrives, as in Dunlin.
const MAX_CONFIRMATION_DELAY: Duration = Duration::from_millis(5);

/// Kind of frame with a PUBLISH packet to deliver.
const DELIVER: u8 = 1;
/// Kind of frame with a PUBLISH packet to deliver and to append to the log.
const STORE: u8 = 2;
/// Kind of frame with a connection index, a QoS, a flag for persistence and a filter.
const SUBSCRIBE: u8 = 3;
/// Kind of frame with a connection index and a filter.
const UNSUBSCRIBE: u8 = 4;
/// Kind of frame with the number of confirmed frames.
const CONFIRM: u8 = 5;

/// Link and log of a router, and everything that waits for them.
#[derive(Default)]
pub struct Node {
    link: Option<Link>,
    log: Option<Log>,
    peer_routes: Routes,
    /// Bytes from the peer that are not yet a complete frame.
    incoming: Vec<u8>,
    sent_frames: u64,
    received_frames: u64,
    /// Last frame that the peer has confirmed, and last record that the log has synced.
    reached: Position,
    /// Acknowledgements in the order of their packets. The packet IDs of the clients limit their number.
    held: VecDeque<HeldAck>,
    /// Received frames whose records are not synced yet. The log's queue limits their number.
    unsynced: VecDeque<Position>,
    /// Time at which the next confirmation must be sent.
    confirm_at: Option<Instant>,
}

/// Number of a frame on the link and of a record in the log. Zero stands for none.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Position {
    frame: u64,
    record: u64,
}

struct HeldAck {
    to: usize,
    until: Position,
    header: [u8; 4],
    /// Return codes of a SUBACK.
    granted: Vec<u8>,
}

impl Node {
    /// Creates a node that has no subscriptions yet.
    pub fn new(link: Option<Link>, log: Option<Log>) -> Node {
        Node {
            link,
            log,
            ..Node::default()
        }
    }

    /// Shortens `timeout` to the time at which [`flush`](Self::flush) must be called.
    pub fn limit_timeout(&self, timeout: Option<Duration>) -> Option<Duration> {
        let link_deadline = self.link.as_ref().and_then(Link::deadline);
        let deadline = link_deadline.into_iter().chain(self.confirm_at).min();
        let remaining = deadline.map(|time| time.saturating_duration_since(Instant::now()));
        remaining.into_iter().chain(timeout).min()
    }

    /// Handles the complete packets of a client, and returns the remaining bytes.
    #[inline(never)]
    pub fn handle_packets<'a>(
        &mut self,
        state: &mut RouterState,
        from: usize,
        mut bytes: &'a [u8],
    ) -> io::Result<&'a [u8]> {
        while let Some((frame, length)) = wire::next_frame(bytes)? {
            if frame == Frame::Connect
                && let Some(connection) = &mut state.connections[from]
            {
                connection.is_persistent = wire::is_persistent(&bytes[..length])?;
            }
            match frame {
                Frame::Publish(publish) => self.publish(state, from, &publish)?,
                Frame::Subscribe { packet_id, filters } => {
                    self.subscribe(state, from, packet_id, filters)?
                }
                other => state.handle(from, other)?,
            }
            bytes = &bytes[length..];
        }
        Ok(bytes)
    }

    /// Discards the acknowledgements of a closed connection, and removes its subscriptions from the peer.
    pub fn close(&mut self, index: usize, connection: &Connection) {
        self.held.retain(|ack| ack.to != index);
        for filter in &connection.filters {
            self.send(UNSUBSCRIBE, &[&(index as u32).to_le_bytes(), filter]);
        }
    }

    /// Handles a datagram from the peer.
    pub fn read_link(&mut self, state: &mut RouterState) -> io::Result<()> {
        let Some(link) = &mut self.link else {
            return Ok(());
        };
        let now = Instant::now();
        let mut incoming = std::mem::take(&mut self.incoming);
        link.receive(now, &mut incoming)?;
        let mut handled = 0;
        while let Some((&[kind, length @ ..], rest)) = incoming[handled..].split_first_chunk::<5>()
            && let Some(body) = rest.get(..u32::from_le_bytes(length) as usize)
        {
            self.handle_frame(state, kind, body, now)?;
            handled += 5 + body.len();
        }
        incoming.drain(..handled);
        self.incoming = incoming;
        self.release_acks(state);
        Ok(())
    }

    /// Handles a completed commit of the log.
    pub fn read_commit(&mut self, state: &mut RouterState) -> io::Result<()> {
        if let Some(log) = &mut self.log {
            self.reached.record = log.read_commit()?;
        }
        let synced = self
            .unsynced
            .partition_point(|stored| stored.record <= self.reached.record);
        if synced > 0 {
            self.unsynced.drain(..synced);
            self.confirm_at = Some(Instant::now());
        }
        self.release_acks(state);
        Ok(())
    }

    /// Sends the queued frames to the peer, with a confirmation if one is due.
    pub fn flush(&mut self) -> io::Result<()> {
        let now = Instant::now();
        if self.confirm_at.take_if(|time| *time <= now).is_some() {
            // Frames behind an unsynced one are confirmed after its commit.
            let confirmed = self
                .unsynced
                .front()
                .map_or(self.received_frames, |stored| stored.frame - 1);
            self.send(CONFIRM, &[&confirmed.to_le_bytes()]);
        }
        self.link.as_mut().map_or(Ok(()), |link| link.flush(now))
    }

    fn publish(
        &mut self,
        state: &mut RouterState,
        from: usize,
        publish: &Publish<'_>,
    ) -> io::Result<()> {
        let is_durable = |target: Target| target.is_persistent && target.qos.min(publish.qos) > 0;
        let mut must_store = false;
        let mut must_forward = false;
        state.deliver(publish, |target| must_store |= is_durable(target));
        self.peer_routes.matching(publish.topic, |target| {
            must_forward = true;
            must_store |= is_durable(target);
        });
        let mut until = Position::default();
        if must_store && let Some(log) = &self.log {
            until.record = log.append(publish.bytes)?;
            until.frame = self.send(STORE, &[publish.bytes]);
        } else if must_forward {
            until.frame = self.send(DELIVER, &[publish.bytes]);
        }
        if publish.qos > 0 {
            let header = wire::acknowledgement(publish);
            self.acknowledge(
                state,
                HeldAck {
                    to: from,
                    until,
                    header,
                    granted: Vec::new(),
                },
            );
        }
        Ok(())
    }

    fn subscribe(
        &mut self,
        state: &mut RouterState,
        from: usize,
        packet_id: [u8; 2],
        filters: &[u8],
    ) -> io::Result<()> {
        let mut until = Position::default();
        let (header, granted) = state.subscribe(from, packet_id, filters, |filter, target| {
            let options = [target.qos, u8::from(target.is_persistent)];
            until.frame = self.send(
                SUBSCRIBE,
                &[&target.connection.to_le_bytes(), &options, filter],
            );
        })?;
        self.acknowledge(
            state,
            HeldAck {
                to: from,
                until,
                header,
                granted,
            },
        );
        Ok(())
    }

    /// Sends an acknowledgement, or holds it if it must wait or would overtake an earlier one of its client.
    fn acknowledge(&mut self, state: &mut RouterState, ack: HeldAck) {
        if let Some(connection) = &mut state.connections[ack.to]
            && (ack.until != Position::default() || connection.held_acks > 0)
        {
            connection.held_acks += 1;
            self.held.push_back(ack);
        } else {
            ack.send(state);
        }
    }

    fn release_acks(&mut self, state: &mut RouterState) {
        let Position { frame, record } = self.reached;
        while let Some(ack) = self
            .held
            .pop_front_if(|ack| ack.until.frame <= frame && ack.until.record <= record)
        {
            if let Some(connection) = &mut state.connections[ack.to] {
                connection.held_acks -= 1;
            }
            ack.send(state);
        }
    }

    fn handle_frame(
        &mut self,
        state: &mut RouterState,
        kind: u8,
        body: &[u8],
        now: Instant,
    ) -> io::Result<()> {
        if kind == CONFIRM {
            self.reached.frame = u64::from_le_bytes(body.try_into().map_err(|_| Malformed)?);
            return Ok(());
        }
        self.received_frames += 1;
        match (kind, body) {
            (DELIVER | STORE, _) => self.handle_message(state, kind, body, now)?,
            (SUBSCRIBE, &[a, b, c, d, qos, persistent, ref filter @ ..]) => {
                let target = Target {
                    connection: u32::from_le_bytes([a, b, c, d]),
                    qos,
                    is_persistent: persistent != 0,
                };
                self.peer_routes.insert(filter, target);
                self.confirm_at = Some(now);
            }
            (UNSUBSCRIBE, &[a, b, c, d, ref filter @ ..]) => {
                self.peer_routes
                    .remove(filter, u32::from_le_bytes([a, b, c, d]));
            }
            _ => return Err(Malformed.into()),
        }
        Ok(())
    }

    fn handle_message(
        &mut self,
        state: &mut RouterState,
        kind: u8,
        packet: &[u8],
        now: Instant,
    ) -> io::Result<()> {
        let Some((Frame::Publish(publish), _)) = wire::next_frame(packet)? else {
            return Err(Malformed.into());
        };
        state.deliver(&publish, |_| {});
        if kind == STORE {
            let Some(log) = &self.log else {
                return Err(io::Error::other(
                    "the peer has a log, but this node has none",
                ));
            };
            self.unsynced.push_back(Position {
                frame: self.received_frames,
                record: log.append(packet)?,
            });
        } else if publish.qos > 0 {
            let deadline = *self.confirm_at.get_or_insert(now + MAX_CONFIRMATION_DELAY);
            // A confirmation that leaves now saves the wake-up for the timer.
            let is_old = now + (MAX_CONFIRMATION_DELAY - MIN_CONFIRMATION_DELAY) >= deadline;
            if is_old || publish.qos == 2 {
                self.confirm_at = Some(now);
            }
        }
        Ok(())
    }

    /// Queues a frame for the peer. Returns the number of frames to be confirmed so far, which is zero without a peer.
    fn send(&mut self, kind: u8, body: &[&[u8]]) -> u64 {
        if let Some(link) = &mut self.link {
            let length: usize = body.iter().map(|part| part.len()).sum();
            link.outgoing.push(kind);
            link.outgoing
                .extend_from_slice(&(length as u32).to_le_bytes());
            for part in body {
                link.outgoing.extend_from_slice(part);
            }
            self.sent_frames += u64::from(kind != CONFIRM);
        }
        self.sent_frames
    }
}

impl HeldAck {
    fn send(&self, state: &mut RouterState) {
        state.send(self.to, &self.header);
        state.send(self.to, &self.granted);
    }
}

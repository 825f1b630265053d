//! Model of the messages that the broker must deliver, derived from what clients send and receive.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_time::WallTime;

use crate::client::{Profile, ReceivedMessage};
use crate::messages::{MessageNumber, Messages, Published, Tick};
use crate::retained::Retained;
use crate::sessions::{Session, is_shared};
use crate::wills::{Stage, Will, Wills};

/// Index of a client in the simulation.
pub type ClientIndex = usize;

/// Violation of a guarantee by the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An acknowledged message was lost.
    Lost(String),
    /// A QoS 2 message was delivered twice.
    Doubled(String),
    /// The broker has violated another guarantee.
    Other(String),
}

/// Statistics of a test run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub crashes: u64,
    pub acknowledged: u64,
    pub delivered: u64,
    pub refused: u64,
}

#[derive(Default)]
pub struct Model {
    pub messages: Messages,
    pub retained: Retained,
    pub sessions: Vec<Session>,
    pub wills: Vec<Wills>,
    /// Messages that the session of a client must receive.
    expected: BTreeSet<(ClientIndex, MessageNumber)>,
    /// Messages that one member of a shared subscription must receive.
    expected_by_group: BTreeSet<(&'static str, MessageNumber)>,
    /// Messages that each client has received, with the number of QoS 2 copies. Doesn't include retained messages.
    received: BTreeMap<(ClientIndex, MessageNumber), u32>,
    /// Clients whose current CONNECT starts clean.
    clean: BTreeSet<ClientIndex>,
    tick: Tick,
    /// Whether to print all events.
    pub verbose: bool,
    pub violations: Vec<Violation>,
    pub counts: Counts,
}

impl Model {
    pub fn new(profiles: &[Profile]) -> Self {
        let sessions = profiles.iter().map(|one| Session::new(one.expiry));
        Model {
            sessions: sessions.collect(),
            wills: profiles.iter().map(|_| Wills::default()).collect(),
            ..Model::default()
        }
    }

    /// Advances the logical time by one event.
    pub fn tick(&mut self) -> Tick {
        self.tick += 1;
        self.tick
    }

    /// Prints an event if `verbose` is set.
    pub fn log(&self, what: impl FnOnce() -> String) {
        if self.verbose {
            println!("{:5} {}", self.tick, what());
        }
    }

    fn check(&mut self, outcome: Result<(), String>) {
        self.violations.extend(outcome.err().map(Violation::Other));
    }

    /// Adds a message that a client is about to publish or to set as its will.
    pub fn sending(&mut self, mut message: Published) -> MessageNumber {
        message.sent = self.tick();
        self.log(|| format!("message {:?}", message));
        self.messages.add(message)
    }

    /// Records that the broker has accepted a message. All sessions that have been subscribed since the message was
    /// sent must receive it.
    pub fn accepted(&mut self, number: MessageNumber, now: WallTime) {
        let tick = self.tick();
        let message = self.messages.get_mut(number);
        if message.accepted.is_some() {
            return;
        }
        message.accepted = Some((tick, now));
        self.log(|| format!("accepted {number}, {now:?}"));
        self.counts.acknowledged += 1;
        let message = self.messages.get(number);
        if message.qos == Qos::AtMostOnce || message.empty {
            return;
        }
        for (client, session) in self.sessions.iter().enumerate() {
            for filter in session.certain(&message.topic, message.sent) {
                if is_shared(filter) {
                    self.expected_by_group.insert((filter, number));
                } else {
                    self.expected.insert((client, number));
                }
            }
        }
    }

    pub fn connecting(
        &mut self,
        client: ClientIndex,
        clean: bool,
        will: Option<Will>,
        now: WallTime,
    ) {
        self.tick();
        self.log(|| format!("client {client} connects, clean {clean}, {will:?}, {now:?}"));
        let ends = clean || self.sessions[client].may_be_over(now);
        self.sessions[client].connecting(ends, now);
        self.wills[client].connecting(will, now);
        if clean {
            self.clean.insert(client);
        }
        if ends {
            self.remove_expected(client);
        }
    }

    pub fn connected(&mut self, client: ClientIndex, present: bool, now: WallTime) {
        self.log(|| format!("client {client} connected, present {present}, {now:?}"));
        let clean = self.clean.remove(&client);
        let outcome = self.sessions[client].check_present(clean, present, now);
        self.check(outcome.map_err(|what| format!("client {client}: {what}")));
        if let Some(number) = self.wills[client].connected() {
            self.accepted(number, now);
        }
        if !present {
            self.end_session(client);
        }
        self.sessions[client].connected();
    }

    /// Records the end of a connection. `has_disconnected` is set if the client sent DISCONNECT.
    pub fn disconnected(
        &mut self,
        client: ClientIndex,
        now: WallTime,
        has_disconnected: bool,
        ends: bool,
    ) {
        self.tick();
        self.log(|| {
            format!(
                "client {client} disconnected, DISCONNECT {has_disconnected}, ends {ends}, {now:?}"
            )
        });
        if has_disconnected {
            self.wills[client].disconnected()
        } else {
            self.wills[client].ended(now, true)
        }
        self.sessions[client].disconnected(now, ends, self.tick);
        if !self.sessions[client].is_persistent() {
            self.end_session(client);
        }
    }

    /// Records that a client has abandoned its connection without the broker noticing.
    pub fn abandoned(&mut self, client: ClientIndex, now: WallTime) {
        self.tick();
        self.log(|| format!("client {client} abandoned its connection, {now:?}"));
        self.wills[client].ended(now, false);
        self.sessions[client].abandoned(now);
        if !self.sessions[client].is_persistent() {
            self.end_session(client);
        }
    }

    fn end_session(&mut self, client: ClientIndex) {
        let tick = self.tick();
        self.sessions[client].ended(tick);
        self.remove_expected(client);
    }

    /// Removes the messages that a client must receive, because its session has ended or may have. QoS 1 messages of a
    /// shared subscription must still reach another member, if there was one all the time. QoS 2 messages may be lost
    /// [MQTT-4.8.2-5].
    fn remove_expected(&mut self, ended: ClientIndex) {
        self.expected.retain(|(client, _)| *client != ended);
        let (messages, sessions) = (&self.messages, &self.sessions);
        self.expected_by_group.retain(|&(filter, number)| {
            let message = messages.get(number);
            let mut others = sessions
                .iter()
                .enumerate()
                .filter(|(client, _)| *client != ended);
            message.qos == Qos::AtLeastOnce
                && others.any(|(_, other)| {
                    other
                        .certain(&message.topic, message.sent)
                        .any(|own| own == filter)
                })
        });
    }

    /// Checks that the broker was allowed to deliver a message to this client, and records that the client has it.
    pub fn received(&mut self, client: ClientIndex, received: &ReceivedMessage, now: WallTime) {
        self.tick();
        self.log(|| {
            let text = String::from_utf8_lossy(&received.payload[..received.payload.len().min(5)]);
            let (topic, qos, retain) = (&received.topic, received.qos, received.retain);
            format!("client {client} got {text} on {topic} {qos:?} retain {retain}, {now:?}")
        });
        let number = match self.messages.recognize(received) {
            Ok(Some(number)) => number,
            Ok(None) => return,
            Err(what) => return self.check(Err(what)),
        };
        let message = self.messages.get(number);
        let violation =
            |what: &str| format!("message {number} to client {client}: {what} ({message:?})");
        let mut found = Ok(());
        if message.void {
            found = Err(violation("a discarded will was published"));
        }
        let late = |at| self.sessions[client].may_come_late(message.sent, at);
        if message.is_expired_at().is_some_and(|at| !late(at)) {
            found = Err(violation("the message has expired"));
        }
        let accepted = message.accepted.map(|(tick, _)| tick);
        let session = &self.sessions[client];
        let may = if received.retain {
            session.may_get_retained(&message.topic)
        } else {
            session.may_get(&message.topic, message.sent, accepted)
        };
        if !may {
            found = Err(violation("no subscription matches"));
        }
        let doubled = violation("twice with QoS 2");
        self.check(found);
        if received.retain {
            return;
        }
        self.counts.delivered += 1;
        let copies = self.received.entry((client, number)).or_default();
        *copies += u32::from(received.qos == Qos::ExactlyOnce);
        if *copies > 1 {
            self.violations.push(Violation::Doubled(doubled));
        }
    }

    /// Records that the broker has committed all changes and run all due timers.
    pub fn settled(&mut self, now: WallTime) {
        self.log(|| format!("settled, {now:?}"));
        for client in 0..self.sessions.len() {
            self.sessions[client].settled();
            if let Some(number) = self.wills[client].settled(now) {
                self.accepted(number, now);
            }
            if let Some(number) = self.wills[client].void() {
                self.messages.get_mut(number).void = true;
            }
        }
    }

    /// Records that the broker crashed at `crash` and restarted at `now`.
    pub fn restarted(&mut self, crash: WallTime, now: WallTime) {
        self.tick();
        self.log(|| format!("broker restarted, {now:?}"));
        for client in 0..self.sessions.len() {
            self.wills[client].restarted(now);
            self.sessions[client].restarted(crash, now, self.tick);
            if !self.sessions[client].is_persistent() {
                self.end_session(client);
            }
        }
    }

    /// Reports all messages that had to be delivered and weren't, at the end of a test run.
    pub fn finish(&mut self, now: WallTime) {
        let in_time = |number: &MessageNumber| {
            let expires = self.messages.get(*number).may_expire_at();
            expires.is_none_or(|at| at > now)
        };
        let has = |client: ClientIndex, number: MessageNumber| {
            self.received.contains_key(&(client, number))
        };
        let to_one =
            |number: MessageNumber| (0..self.sessions.len()).any(|client| has(client, number));
        let lost = self.expected.iter().filter(|(_, number)| in_time(number));
        let lost = lost.filter(|(client, number)| !has(*client, *number));
        let mut all: Vec<_> = lost
            .map(|(client, number)| {
                format!(
                    "{number} to client {client}: {:?}",
                    self.messages.get(*number)
                )
            })
            .collect();
        let shared = self
            .expected_by_group
            .iter()
            .filter(|(_, number)| in_time(number));
        let shared = shared.filter(|(_, number)| !to_one(*number));
        all.extend(shared.map(|(filter, number)| {
            format!(
                "{number} to one of {filter}: {:?}",
                self.messages.get(*number)
            )
        }));
        self.violations.extend(all.into_iter().map(Violation::Lost));
    }
}

/// Creates the model of a will that a client is about to set with CONNECT.
pub fn will(number: MessageNumber, delay: Duration, session_expiry: u32) -> Will {
    let session = Duration::from_secs(session_expiry.into());
    Will {
        number,
        delay: delay.min(session),
        stage: Stage::Asked,
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.crashes += other.crashes;
        self.acknowledged += other.acknowledged;
        self.delivered += other.delivered;
        self.refused += other.refused;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            crashes,
            acknowledged,
            delivered,
            refused,
        } = self;
        write!(
            f,
            "crash points {crashes}, acknowledged {acknowledged}, refused {refused}, delivered \
             {delivered}"
        )
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::Lost(what) => write!(f, "lost: message {what}"),
            Violation::Doubled(what) => write!(f, "doubled: {what}"),
            Violation::Other(what) => f.write_str(what),
        }
    }
}

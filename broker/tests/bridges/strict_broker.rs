//! A remote broker that rejects packets as cloud services do, for example by closing the connection.

use std::collections::HashSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use dunlin_codec::{Decoded, Packet, Publish, Qos, Version, decode};

/// Reaction of the broker to a CONNECT, PUBLISH or PUBREL packet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    Accept,
    /// Accepts the message, but closes the connection instead of acknowledging it.
    AcceptAndClose,
    Close,
    Ignore,
    /// Sends DISCONNECT with this reason code.
    Disconnect(u8),
    /// Sends PUBACK or PUBREC with this reason code.
    Refuse(u8),
}

/// A message that the broker has accepted: its payload, QoS and RETAIN flag.
pub type Accepted = (String, Qos, bool);

pub struct StrictBroker {
    pub port: u16,
    accepted: Receiver<Accepted>,
}

impl StrictBroker {
    /// Starts a broker. If `has_sessions` is set, it resumes the session of its client.
    pub fn start(
        version: Version,
        has_sessions: bool,
        react: impl FnMut(&Packet<'_>) -> Reaction + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (sender, accepted) = channel();
        let mut server = Server {
            version,
            has_sessions,
            session: None,
            react: Box::new(react),
            accepted: sender,
        };
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                // Errors mean that the bridge has closed the connection.
                let _ = server.serve(&mut stream);
                // Closing a socket with unread input could discard the last packets for the bridge.
                let _ = stream.shutdown(Shutdown::Write);
                let _ = io::copy(&mut stream, &mut io::sink());
            }
        });
        StrictBroker { port, accepted }
    }

    /// Returns the next accepted message, except the status of the bridge.
    pub fn next(&self) -> Accepted {
        let timeout = Duration::from_secs(60);
        self.accepted.recv_timeout(timeout).expect("a message")
    }

    /// Returns the next accepted message, if there already is one.
    pub fn try_next(&self) -> Option<Accepted> {
        self.accepted.try_recv().ok()
    }
}

struct Server {
    version: Version,
    has_sessions: bool,
    /// Packet IDs of the QoS 2 messages that are not released yet.
    session: Option<HashSet<u16>>,
    react: Box<dyn FnMut(&Packet<'_>) -> Reaction + Send>,
    accepted: Sender<Accepted>,
}

impl Server {
    fn serve(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let (mut input, mut buffer) = (Vec::new(), [0; 4096]);
        loop {
            let count = stream.read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            input.extend_from_slice(&buffer[..count]);
            while let Ok(Decoded::Packet { packet, length }) = decode(&input, self.version, 1 << 20)
            {
                let reaction = match packet {
                    Packet::Connect(_) | Packet::Publish(_) | Packet::Pubrel(_) => {
                        (self.react)(&packet)
                    }
                    Packet::Disconnect(_) => Reaction::Close,
                    _ => Reaction::Accept,
                };
                match (reaction, &packet) {
                    (Reaction::Accept, _) => stream.write_all(&self.accept(&packet))?,
                    (Reaction::AcceptAndClose, _) => {
                        self.accept(&packet);
                        return Ok(());
                    }
                    (Reaction::Close, _) => return Ok(()),
                    (Reaction::Disconnect(code), _) => return stream.write_all(&[0xE0, 1, code]),
                    (Reaction::Refuse(code), Packet::Publish(publish)) => {
                        stream.write_all(&acknowledgement(publish, &[code]))?;
                    }
                    _ => {}
                }
                input.drain(..length);
            }
        }
    }

    /// Processes a packet, and returns the response.
    fn accept(&mut self, packet: &Packet<'_>) -> Vec<u8> {
        let is_present = self.has_sessions && self.session.is_some();
        let session = self.session.get_or_insert_default();
        match packet {
            Packet::Connect(_) => {
                session.retain(|_| is_present);
                if self.version == Version::Mqtt5 {
                    vec![0x20, 3, is_present.into(), 0, 0]
                } else {
                    vec![0x20, 2, is_present.into(), 0]
                }
            }
            Packet::Publish(publish) => {
                let id = publish.packet_id.map_or(0, |id| id.get());
                let is_new = publish.qos != Qos::ExactlyOnce || session.insert(id);
                if is_new && !publish.topic.starts_with('$') {
                    let payload = String::from_utf8_lossy(publish.payload).into();
                    // Sending fails if the test has ended.
                    let _ = self.accepted.send((payload, publish.qos, publish.retain));
                }
                acknowledgement(publish, &[])
            }
            Packet::Pubrel(ack) => {
                session.remove(&ack.packet_id.get());
                [[0x70, 2], ack.packet_id.get().to_be_bytes()].concat()
            }
            Packet::Unsubscribe(request) => {
                let mut body = request.packet_id.get().to_be_bytes().to_vec();
                if self.version == Version::Mqtt5 {
                    // No properties, and success for each filter.
                    body.resize(3 + request.filters.iter().count(), 0);
                }
                [vec![0xB0, body.len() as u8], body].concat()
            }
            Packet::Pingreq => vec![0xD0, 0],
            _ => Vec::new(),
        }
    }
}

fn acknowledgement(publish: &Publish<'_>, reason: &[u8]) -> Vec<u8> {
    let Some(id) = publish.packet_id else {
        return Vec::new();
    };
    let kind = if publish.qos == Qos::ExactlyOnce {
        0x50
    } else {
        0x40
    };
    [
        &[kind, 2 + reason.len() as u8],
        &id.get().to_be_bytes(),
        reason,
    ]
    .concat()
}

/// Returns a rule that reacts to the messages on one topic, and accepts everything else.
pub fn on_topic(topic: &'static str, reaction: Reaction) -> impl FnMut(&Packet<'_>) -> Reaction {
    move |packet| match packet {
        Packet::Publish(publish) if publish.topic == topic => reaction,
        _ => Reaction::Accept,
    }
}

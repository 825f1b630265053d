//! The MQTT client of the tests.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dunlin_codec::{
    Ack, Connect, Disconnect, Packet, PacketId, Properties, Property, Publish, Qos, ReasonCode,
    Subscribe, SubscribeFiltersBuf, SubscriptionOptions, Unsubscribe, UnsubscribeFiltersBuf,
    Version, encode,
};

use crate::{Frame, id, properties};

/// Time limit for each expected packet.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Session expiry interval in seconds, for tests with sessions that outlive their connection.
const SESSION_EXPIRY: u32 = 300;

/// A broker that accepts TCP connections.
pub trait Dial {
    /// Opens a connection to the broker.
    fn dial(&self) -> TcpStream;
}

impl Dial for SocketAddr {
    fn dial(&self) -> TcpStream {
        let stream = TcpStream::connect(self).expect("the broker accepts");
        stream.set_nodelay(true).expect("a socket");
        stream
    }
}

impl<T: Dial> Dial for Arc<T> {
    fn dial(&self) -> TcpStream {
        T::dial(self)
    }
}

/// A client without background tasks: it sends and receives packets only when the test calls one of its methods.
pub struct Client {
    version: Version,
    stream: TcpStream,
    received: Vec<u8>,
    /// Messages that arrived while the test waited for an acknowledgement. Later calls return them.
    set_aside: VecDeque<Frame>,
    /// Maximum Packet Size in the client's CONNECT: the broker must not send larger packets [MQTT-3.1.2-24].
    maximum_packet_size: u32,
    last_packet_id: u16,
    completes_releases: bool,
}

/// Functions that create and connect test clients.
impl Client {
    /// Opens a connection without sending CONNECT.
    pub fn open(broker: &impl Dial, version: Version) -> Client {
        Client::over(broker.dial(), version)
    }

    /// Creates a client on an existing socket, without sending CONNECT.
    pub fn over(stream: TcpStream, version: Version) -> Client {
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        Client {
            version,
            stream,
            received: Vec::new(),
            set_aside: VecDeque::new(),
            maximum_packet_size: u32::MAX,
            last_packet_id: 0,
            completes_releases: false,
        }
    }

    /// Changes the time limit for each expected packet.
    pub fn set_timeout(&mut self, timeout: Duration) {
        let socket = self.stream.set_read_timeout(Some(timeout));
        socket.expect("a socket");
    }

    /// Makes the client answer each PUBREL by itself, as libraries do. A store that continues from a backup or an outdated
    /// replica releases packet IDs before it uses them.
    #[must_use]
    pub fn completing_releases(mut self) -> Client {
        self.completes_releases = true;
        self
    }

    /// Sends CONNECT, and returns the client and the CONNACK.
    pub fn request(broker: &impl Dial, connect: &Connect<'_>) -> (Client, Frame) {
        Client::request_over(broker.dial(), connect)
    }

    /// Sends CONNECT on an existing socket, and returns the client and the CONNACK.
    pub fn request_over(stream: TcpStream, connect: &Connect<'_>) -> (Client, Frame) {
        let mut client = Client::over(stream, connect.version);
        if let Some(maximum) = connect.properties.maximum_packet_size() {
            client.maximum_packet_size = maximum.get();
        }
        client.send(&Packet::Connect(*connect));
        let connack = client.receive();
        connack.connack();
        (client, connack)
    }

    /// Connects, and checks that the broker accepts the connection.
    pub fn accepted(broker: &impl Dial, connect: &Connect<'_>) -> Client {
        let (client, connack) = Client::request(broker, connect);
        assert_eq!(connack.connack().reason, ReasonCode::Success);
        client
    }

    /// Connects with a clean session that ends with the connection.
    pub fn clean(broker: &impl Dial, version: Version, client_id: &str) -> Client {
        let connect = Connect {
            version,
            client_id,
            clean_start: true,
            ..Connect::default()
        };
        Client::accepted(broker, &connect)
    }

    /// Connects with a persistent session. Returns whether the session existed.
    pub fn resuming(broker: &impl Dial, version: Version, client_id: &str) -> (Client, bool) {
        let properties = properties(&[Property::SessionExpiryInterval(SESSION_EXPIRY)]);
        let connect = Connect {
            version,
            client_id,
            properties: if version.has_properties() {
                properties.as_properties()
            } else {
                Properties::EMPTY
            },
            ..Connect::default()
        };
        let (client, connack) = Client::request(broker, &connect);
        assert_eq!(connack.connack().reason, ReasonCode::Success);
        (client, connack.connack().session_present)
    }
}

/// Methods that send or receive a single packet.
impl Client {
    /// Sends a packet.
    pub fn send(&mut self, packet: &Packet<'_>) {
        let mut bytes = Vec::new();
        encode(packet, self.version, &mut bytes).expect("it has an encoding");
        self.send_bytes(&bytes);
    }

    /// Sends these bytes, which may be an invalid or incomplete packet.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the broker reads");
    }

    /// Receives the next packet.
    pub fn receive(&mut self) -> Frame {
        self.next().expect("a packet, not the end")
    }

    /// Receives the next packet that is not a PUBLISH. A PUBLISH that arrives earlier is kept for later calls.
    pub fn receive_answer(&mut self) -> Frame {
        loop {
            let frame = self.read().expect("an answer, not the end");
            match frame.packet() {
                Packet::Publish(_) => self.set_aside.push_back(frame),
                _ => return frame,
            }
        }
    }

    /// Receives the next packet, or `None` if the broker closes the connection.
    #[allow(clippy::should_implement_trait, reason = "a client is not an iterator")]
    pub fn next(&mut self) -> Option<Frame> {
        let set_aside = self.set_aside.pop_front();
        set_aside.or_else(|| self.read())
    }

    fn read(&mut self) -> Option<Frame> {
        loop {
            let Some(frame) = self.read_until_gone() else {
                assert!(self.received.is_empty(), "cut: {:02x?}", self.received);
                return None;
            };
            match frame.packet() {
                Packet::Pubrel(ack) if self.completes_releases => self.pubcomp(ack.packet_id),
                _ => return Some(frame),
            }
        }
    }

    /// Receives the next packet, or `None` if the connection ends, also in the middle of a packet.
    pub fn read_until_gone(&mut self) -> Option<Frame> {
        let polled = if cfg!(windows) {
            self.poll_until_port_closes()
        } else {
            self.poll_until_gone()
        };
        match polled {
            Poll::Ready(frame) => frame,
            Poll::Pending => panic!("nothing came"),
        }
    }

    /// Like [`Client::poll_until_gone`], but also ends when the broker's port is closed. Wine keeps a socket open if its
    /// process is killed in the middle of a read or write.
    fn poll_until_port_closes(&mut self) -> Poll<Option<Frame>> {
        let timeout = self
            .stream
            .read_timeout()
            .expect("a socket")
            .expect("a time limit");
        let is_closed =
            |stream: &TcpStream| stream.peer_addr().and_then(TcpStream::connect).is_err();
        self.set_timeout(Duration::from_secs(1));
        let polled = (0..timeout.as_secs()).find_map(|_| match self.poll_until_gone() {
            Poll::Ready(frame) => Some(frame),
            Poll::Pending => is_closed(&self.stream).then_some(None),
        });
        self.set_timeout(timeout);
        polled.map_or(Poll::Pending, Poll::Ready)
    }

    /// Like [`Client::read_until_gone`], but returns `Pending` if no packet arrives within the time limit.
    pub fn poll_until_gone(&mut self) -> Poll<Option<Frame>> {
        loop {
            let maximum = self.maximum_packet_size;
            let frame = Frame::take(&mut self.received, self.version, maximum);
            if frame.is_some() {
                return Poll::Ready(frame);
            }
            let mut some = [0; 4096];
            match self.stream.read(&mut some) {
                Ok(0) => return Poll::Ready(None),
                Ok(count) => self.received.extend_from_slice(&some[..count]),
                Err(error) => match error.kind() {
                    ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted => {
                        return Poll::Ready(None);
                    }
                    // Windows reports an expired time limit with the second kind.
                    ErrorKind::WouldBlock | ErrorKind::TimedOut => return Poll::Pending,
                    _ => panic!("nothing came: {error}"),
                },
            }
        }
    }

    /// Sends a packet to a broker that may have stopped, and ignores errors.
    pub fn send_if_there(&mut self, packet: &Packet<'_>) {
        let mut bytes = Vec::new();
        encode(packet, self.version, &mut bytes).expect("it has an encoding");
        // Ignore errors, because a packet that cannot be sent has the same effect as a lost one.
        let _ = self.stream.write_all(&bytes);
    }

    /// Checks that the broker closes the connection without another packet.
    pub fn expect_close(&mut self) {
        let frame = self.next();
        let packet = frame.as_ref().map(Frame::packet);
        assert!(packet.is_none(), "instead of the end: {packet:?}");
    }

    /// Checks that the broker ends the connection. With MQTT 5, it must send a DISCONNECT with this reason before.
    pub fn expect_end(&mut self, reason: ReasonCode) {
        if self.version.has_server_disconnect() {
            let frame = self.receive();
            assert_eq!(frame.disconnect().reason, reason, "{:?}", frame.packet());
        }
        self.expect_close();
    }

    /// Sends PINGREQ, and checks that the next packet is the PINGRESP, so the broker has sent no other packet before.
    pub fn ping(&mut self) {
        self.send(&Packet::Pingreq);
        let frame = self.receive();
        assert_eq!(frame.packet(), Packet::Pingresp);
    }

    /// Sends PUBACK.
    pub fn puback(&mut self, packet_id: PacketId) {
        self.send(&Packet::Puback(Ack::success(packet_id)));
    }

    /// Sends PUBREC.
    pub fn pubrec(&mut self, packet_id: PacketId) {
        self.send(&Packet::Pubrec(Ack::success(packet_id)));
    }

    /// Sends PUBREL.
    pub fn pubrel(&mut self, packet_id: PacketId) {
        self.send(&Packet::Pubrel(Ack::success(packet_id)));
    }

    /// Sends PUBCOMP.
    pub fn pubcomp(&mut self, packet_id: PacketId) {
        self.send(&Packet::Pubcomp(Ack::success(packet_id)));
    }

    fn packet_id(&mut self) -> PacketId {
        self.last_packet_id += 1;
        id(self.last_packet_id)
    }
}

/// Methods for complete exchanges, such as SUBSCRIBE and SUBACK.
impl Client {
    /// Publishes a message, and waits for its last acknowledgement.
    pub fn publish(&mut self, topic: &str, payload: &[u8], qos: Qos) {
        self.publish_packet(&Publish {
            topic,
            payload,
            qos,
            ..Publish::default()
        });
    }

    /// Publishes a retained message, and waits for its last acknowledgement.
    pub fn publish_retained(&mut self, topic: &str, payload: &[u8], qos: Qos) {
        self.publish_packet(&Publish {
            topic,
            payload,
            qos,
            retain: true,
            ..Publish::default()
        });
    }

    /// Publishes a message with a new packet ID, and waits for its last acknowledgement. At QoS 0, waits for a PINGRESP
    /// instead, which arrives after the broker has routed the message.
    pub fn publish_packet(&mut self, publish: &Publish<'_>) {
        let packet_id = self.packet_id();
        let acknowledged = publish.qos != Qos::AtMostOnce;
        self.send(&Packet::Publish(Publish {
            packet_id: acknowledged.then_some(packet_id),
            ..*publish
        }));
        match publish.qos {
            Qos::AtMostOnce => {
                self.send(&Packet::Pingreq);
                assert_eq!(self.receive_answer().packet(), Packet::Pingresp);
            }
            Qos::AtLeastOnce => assert_eq!(self.receive_answer().puback().0, packet_id.get()),
            Qos::ExactlyOnce => {
                assert_eq!(self.receive_answer().pubrec().0, packet_id.get());
                self.pubrel(packet_id);
                let pubcomp = (packet_id.get(), ReasonCode::Success);
                assert_eq!(self.receive_answer().pubcomp(), pubcomp);
            }
        }
    }

    /// Subscribes to one filter, and checks that the broker grants the QoS.
    pub fn subscribe(&mut self, filter: &str, qos: Qos) {
        let options = SubscriptionOptions {
            qos,
            ..SubscriptionOptions::default()
        };
        let reasons = self.subscribe_all(&[(filter, options)], Properties::EMPTY);
        assert_eq!(reasons, [ReasonCode::granted(qos)]);
    }

    /// Subscribes, and returns the reason codes in the order of the filters.
    pub fn subscribe_all(
        &mut self,
        list: &[(&str, SubscriptionOptions)],
        properties: Properties<'_>,
    ) -> Vec<ReasonCode> {
        let mut filters = SubscribeFiltersBuf::new();
        for (filter, options) in list {
            filters.push(filter, *options).expect("it has an encoding");
        }
        let packet_id = self.packet_id();
        self.send(&Packet::Subscribe(Subscribe {
            packet_id,
            properties,
            filters: filters.as_filters(),
        }));
        let frame = self.receive();
        assert_eq!(frame.suback().packet_id, packet_id);
        frame.suback().reasons.iter().collect()
    }

    /// Unsubscribes, and returns the reason codes in the order of the filters. With MQTT 3.1.1, the list is empty,
    /// because UNSUBACK has no reason codes.
    pub fn unsubscribe(&mut self, list: &[&str]) -> Vec<ReasonCode> {
        let mut filters = UnsubscribeFiltersBuf::new();
        for filter in list {
            filters.push(filter).expect("it has an encoding");
        }
        let packet_id = self.packet_id();
        self.send(&Packet::Unsubscribe(Unsubscribe {
            packet_id,
            properties: Properties::EMPTY,
            filters: filters.as_filters(),
        }));
        let frame = self.receive();
        assert_eq!(frame.unsuback().packet_id, packet_id);
        frame.unsuback().reasons.iter().collect()
    }

    /// Checks that the next packet other than PUBLISH is the PUBREL with this packet ID.
    pub fn expect_pubrel(&mut self, packet_id: PacketId) {
        let pubrel = (packet_id.get(), ReasonCode::Success);
        assert_eq!(self.receive_answer().pubrel(), pubrel);
    }

    /// Checks that the next packet is this message, and acknowledges it completely.
    pub fn expect_message(&mut self, topic: &str, payload: &[u8]) -> Frame {
        let frame = self.receive();
        let publish = frame.publish();
        let text = String::from_utf8_lossy;
        assert_eq!(
            (publish.topic, text(publish.payload)),
            (topic, text(payload))
        );
        match (publish.qos, publish.packet_id) {
            (Qos::AtLeastOnce, Some(packet_id)) => self.puback(packet_id),
            (Qos::ExactlyOnce, Some(packet_id)) if self.completes_releases => {
                self.pubrec(packet_id)
            }
            (Qos::ExactlyOnce, Some(packet_id)) => {
                self.pubrec(packet_id);
                self.expect_pubrel(packet_id);
                self.pubcomp(packet_id);
            }
            _ => {}
        }
        frame
    }

    /// Closes the connection without DISCONNECT, and waits until the broker has noticed.
    pub fn lose(mut self) {
        // Ignore errors, because the connection may be closed already.
        let _ = self.stream.shutdown(Shutdown::Write);
        while self.read().is_some() {}
    }

    /// Sends DISCONNECT, and waits until the broker has processed it.
    pub fn disconnect(self) {
        self.disconnect_with(Disconnect::default());
    }

    /// Sends this DISCONNECT, and waits until the broker has processed it.
    pub fn disconnect_with(mut self, disconnect: Disconnect<'_>) {
        self.send(&Packet::Disconnect(disconnect));
        while self.read().is_some() {}
    }
}

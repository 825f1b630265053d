//! A local broker that accepts connections and subscriptions, and leaves messages and commits to the test.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::thread;

use dunlin_bridge::{LocalBroker, MessageError, PendingCommit, TransitMessage};
use dunlin_codec::{Decoded, Packet, PacketId, Version, decode};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Packet from the connector.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    Puback(u16),
    Publish {
        id: u16,
        topic: String,
        payload: String,
    },
    Disconnect,
}

pub struct FakeBroker {
    received: Sender<Received>,
    stream: Arc<Mutex<Option<UnixStream>>>,
    pub has_lease: AtomicBool,
    pub has_memory_pressure: AtomicBool,
    /// Whether commits complete.
    pub commits: watch::Sender<bool>,
}

impl FakeBroker {
    pub fn new(received: Sender<Received>) -> Self {
        FakeBroker {
            received,
            stream: Arc::default(),
            has_lease: AtomicBool::new(true),
            has_memory_pressure: AtomicBool::new(false),
            commits: watch::Sender::new(true),
        }
    }

    /// Sends QoS 1 messages with consecutive packet IDs. They arrive together.
    pub fn publish(&self, first_id: u8, payloads: &[&str], is_duplicate: bool) {
        let (mut bytes, flags) = (Vec::new(), 0x32 | u8::from(is_duplicate) << 3);
        for (payload, id) in payloads.iter().zip(first_id..) {
            bytes.extend([flags, 6 + payload.len() as u8, 0, 1, b't', 0, id, 0]);
            bytes.extend(payload.bytes());
        }
        write(&self.stream, &bytes).expect("a connection");
    }

    pub fn acknowledge(&self, id: u16, reason: u8) {
        let [high, low] = id.to_be_bytes();
        write(&self.stream, &[0x40, 3, high, low, reason]).expect("a connection");
    }

    pub fn close_connection(&self) {
        let stream = self.stream.lock().take().expect("a connection");
        stream.shutdown(Shutdown::Both).expect("closed");
    }
}

impl LocalBroker for FakeBroker {
    fn connect(&self) -> io::Result<UnixStream> {
        if !self.may_serve() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, far) = UnixStream::pair()?;
        *self.stream.lock() = Some(far.try_clone()?);
        let (stream, received) = (self.stream.clone(), self.received.clone());
        thread::spawn(move || serve(far, &stream, &received));
        Ok(near)
    }

    fn may_serve(&self) -> bool {
        self.has_lease.load(Ordering::SeqCst)
    }

    fn has_memory_pressure(&self) -> bool {
        self.has_memory_pressure.load(Ordering::SeqCst)
    }

    fn commit(&self) -> PendingCommit {
        let mut commits = self.commits.subscribe();
        Box::pin(async move { drop(commits.wait_for(|completes| *completes).await) })
    }

    fn check_publish(&self, message: &TransitMessage) -> Result<(), MessageError> {
        match &message.payload[..] {
            b"huge" => Err(MessageError::TooLarge("too large".into())),
            _ => Ok(()),
        }
    }
}

fn write(stream: &Mutex<Option<UnixStream>>, bytes: &[u8]) -> io::Result<()> {
    let mut stream = stream.lock();
    let stream = stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
    stream.write_all(bytes)
}

fn serve(
    mut from: UnixStream,
    to: &Mutex<Option<UnixStream>>,
    received: &Sender<Received>,
) -> io::Result<()> {
    let (mut input, mut buffer) = (Vec::new(), [0; 4096]);
    let report = |packet| received.send(packet).map_err(io::Error::other);
    loop {
        let count = from.read(&mut buffer)?;
        if count == 0 {
            return from.shutdown(Shutdown::Both);
        }
        input.extend_from_slice(&buffer[..count]);
        while let Ok(Decoded::Packet { packet, length }) = decode(&input, Version::Mqtt5, 1 << 20) {
            match packet {
                Packet::Connect(_) => write(to, &[0x20, 3, 1, 0, 0])?,
                Packet::Subscribe(subscribe) => {
                    let [high, low] = subscribe.packet_id.get().to_be_bytes();
                    write(to, &[0x90, 4, high, low, 0, 1])?;
                    let mut filters = subscribe.filters.iter();
                    assert!(filters.all(|(_, options)| options.no_local));
                }
                Packet::Pingreq => write(to, &[0xD0, 0])?,
                Packet::Puback(ack) => report(Received::Puback(ack.packet_id.get()))?,
                Packet::Publish(publish) => report(Received::Publish {
                    id: publish.packet_id.map_or(0, PacketId::get),
                    topic: publish.topic.into(),
                    payload: String::from_utf8_lossy(publish.payload).into(),
                })?,
                Packet::Disconnect(_) => report(Received::Disconnect)?,
                _ => {}
            }
            input.drain(..length);
        }
    }
}

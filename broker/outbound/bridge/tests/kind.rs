//! A small kind of remote system, which shows what a new kind has to implement: its settings and its protocol.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use dunlin_bridge::{
    BatchProtocol, BatchSettings, BridgeSettings, Direction, IdentityMapper, Kind, LocalBroker,
    Mapper, Outcome, PendingOutcome, Qos, RemoteSystem, RestartDelay, SettingsError, SystemId,
    SystemSettings, TransitMessage, batch_system, kind,
};
use dunlin_codec::{Decoded, Packet, Version, decode};
use parking_lot::Mutex;
use tokio::sync::Notify;

const KIND: Kind = kind!(shelf);

/// Settings of a remote system that stores payloads in memory. It is busy at first, and rejects the payload `bad`.
#[derive(Clone, Default)]
struct ShelfSettings {
    batches: BatchSettings,
    payloads: Payloads,
}

type Payloads = Arc<Mutex<Vec<String>>>;

impl PartialEq for ShelfSettings {
    fn eq(&self, other: &Self) -> bool {
        self.batches == other.batches
    }
}

impl SystemSettings for ShelfSettings {
    fn id(&self) -> SystemId {
        SystemId::new(KIND, &self.batches.name)
    }

    fn local_topics(&self) -> Vec<(String, Direction)> {
        self.batches.local_topics()
    }

    fn prepare(&self, map: Arc<dyn Mapper>) -> Result<RemoteSystem, SettingsError> {
        let shelf = Shelf {
            payloads: self.payloads.clone(),
            was_busy: false,
        };
        batch_system(KIND, &self.batches, shelf, map)
    }
}

struct Shelf {
    payloads: Payloads,
    was_busy: bool,
}

impl BatchProtocol for Shelf {
    type Request = Vec<String>;
    type Error = std::string::FromUtf8Error;

    fn address(&self) -> String {
        "memory".into()
    }

    fn encode(&mut self, messages: &[TransitMessage]) -> Result<Vec<String>, Self::Error> {
        let payloads = messages.iter().map(|message| message.payload.clone());
        payloads.map(String::from_utf8).collect()
    }

    fn send(&mut self, request: &Vec<String>) -> PendingOutcome {
        let outcome = if !std::mem::replace(&mut self.was_busy, true) {
            Outcome::Retry {
                error: "busy".into(),
                after: None,
            }
        } else if request.iter().any(|payload| payload == "bad") {
            Outcome::Rejected {
                error: "bad payload".into(),
                divisible: true,
            }
        } else {
            self.payloads.lock().extend(request.iter().cloned());
            Outcome::Delivered
        };
        Box::pin(std::future::ready(outcome))
    }
}

/// Local broker that sends each payload once, and reports when all are acknowledged.
struct PublishingBroker {
    payloads: &'static [&'static str],
    is_subscribed: Mutex<bool>,
    acknowledged: Arc<Notify>,
}

impl LocalBroker for PublishingBroker {
    fn connect(&self) -> io::Result<UnixStream> {
        let (near, far) = UnixStream::pair()?;
        let (payloads, acknowledged) = (self.payloads, self.acknowledged.clone());
        thread::spawn(move || serve(far, payloads, &acknowledged));
        Ok(near)
    }

    fn on_subscribed(&self) {
        *self.is_subscribed.lock() = true;
    }
}

fn serve(mut stream: UnixStream, payloads: &[&str], acknowledged: &Notify) -> io::Result<()> {
    let (mut input, mut buffer, mut missing) = (Vec::new(), [0; 4096], payloads.len());
    loop {
        let count = stream.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }
        input.extend_from_slice(&buffer[..count]);
        while let Ok(Decoded::Packet { packet, length }) = decode(&input, Version::Mqtt5, 1 << 20) {
            match packet {
                Packet::Connect(_) => stream.write_all(&[0x20, 3, 0, 0, 0])?,
                Packet::Subscribe(subscribe) => {
                    let id = subscribe.packet_id.get().to_be_bytes();
                    stream.write_all(&[0x90, 4, id[0], id[1], 0, 1])?;
                    for (payload, id) in payloads.iter().zip(1..) {
                        let length = 7 + payload.len() as u8;
                        stream.write_all(&[0x32, length, 0, 2, b't', b'/', 0, id, 0])?;
                        stream.write_all(payload.as_bytes())?;
                    }
                }
                Packet::Puback(_) => {
                    missing -= 1;
                    if missing == 0 {
                        acknowledged.notify_one();
                    }
                }
                _ => {}
            }
            input.drain(..length);
        }
    }
}

#[tokio::test]
async fn a_new_kind_needs_only_settings_and_a_protocol() {
    let settings = ShelfSettings {
        batches: BatchSettings {
            name: "top".into(),
            topics: vec![("t/#".into(), Qos::AtLeastOnce)],
            batch_messages: 4,
            batch_delay: Duration::from_secs(60),
            restart: RestartDelay {
                base: Duration::from_millis(1),
                cap: None,
            },
            ..BatchSettings::default()
        },
        ..ShelfSettings::default()
    };
    assert_eq!(settings.id().to_string(), "shelf top");
    let acknowledged = Arc::new(Notify::new());
    let broker = Arc::new(PublishingBroker {
        payloads: &["one", "two", "bad", "three"],
        is_subscribed: Mutex::new(false),
        acknowledged: acknowledged.clone(),
    });
    let system = settings
        .prepare(Arc::new(IdentityMapper))
        .expect("valid settings");
    let (status, (sender, receiver)) = (system.status(), mpsc::channel());
    let stop = {
        let status = status.clone();
        async move {
            acknowledged.notified().await;
            sender.send(status.snapshot()).expect("the test waits");
        }
    };
    assert_eq!(system.run(broker.clone(), stop).await, Ok(()));
    assert!(*broker.is_subscribed.lock());
    assert_eq!(*settings.payloads.lock(), ["one", "two", "three"]);
    let running = receiver.recv().expect("a snapshot");
    assert!(running.connected && running.local_connected);
    assert_eq!(
        (running.outgoing.messages, running.outgoing.dropped),
        (3, 1)
    );
    assert_eq!(running.last_error.as_deref(), Some("memory: bad payload"));
    let stopped = status.snapshot();
    assert!(!stopped.connected && !stopped.local_connected);
}

#[test]
fn settings_are_equal_if_type_and_content_are() {
    let shelf = |name: &str| -> Box<dyn SystemSettings> {
        let mut settings = ShelfSettings::default();
        settings.batches.name = name.into();
        Box::new(settings)
    };
    let bridge: Box<dyn SystemSettings> = Box::new(BridgeSettings::default());
    assert!(*shelf("a") == *shelf("a"));
    assert!(*shelf("a") != *shelf("b"));
    assert!(*shelf("") != *bridge);
}

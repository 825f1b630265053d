use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Properties, Property, ReasonCode, Version};

use crate::{Client, properties};

/// Session expiry interval in seconds, longer than any test runs.
const EXPIRY: u32 = 24 * 3600;
/// Interval between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Time limit for each expected packet.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client with a persistent session. It remembers whether the broker has confirmed that the session exists.
pub struct Persistent {
    pub client_id: String,
    pub version: Version,
    told: bool,
}

impl Persistent {
    /// Creates a client without connecting it.
    pub fn new(client_id: String, version: Version) -> Self {
        Persistent {
            client_id,
            version,
            told: false,
        }
    }

    /// Connects and resumes the session. Retries while the broker answers that it is unavailable, for example because
    /// its disk is full. Returns `None` if the broker stops. Fails if a confirmed session is missing.
    pub fn connect(&mut self, address: SocketAddr) -> Option<Client> {
        let start = Instant::now();
        let (client, session_present) = loop {
            let (client, reason, session_present) = self.ask(address)?;
            match reason {
                ReasonCode::Success => break (client, session_present),
                ReasonCode::ServerUnavailable if start.elapsed() < TIMEOUT => sleep(RETRY_INTERVAL),
                reason => panic!("{}: {reason:?}", self.client_id),
            }
        };
        assert!(
            session_present || !self.told,
            "{} has lost its session",
            self.client_id
        );
        self.told = true;
        Some(client)
    }

    fn ask(&self, address: SocketAddr) -> Option<(Client, ReasonCode, bool)> {
        let properties = properties(&[Property::SessionExpiryInterval(EXPIRY)]);
        let stream = TcpStream::connect(address).ok()?;
        stream.set_nodelay(true).expect("a socket");
        let mut client = Client::over(stream, self.version);
        client.set_timeout(TIMEOUT);
        client.send_if_there(&Packet::Connect(Connect {
            version: self.version,
            client_id: &self.client_id,
            properties: if self.version.has_properties() {
                properties.as_properties()
            } else {
                Properties::EMPTY
            },
            ..Connect::default()
        }));
        let connack = client.read_until_gone()?;
        let connack = connack.connack();
        Some((client, connack.reason, connack.session_present))
    }
}

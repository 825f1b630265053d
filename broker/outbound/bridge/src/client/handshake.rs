//! The MQTT handshake, from CONNECT to CONNACK.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::time::Duration;

use bytes::Buf;
use dunlin_codec::{
    Decoded, MAX_PACKET_SIZE, Packet, PacketId, Property, Qos, Version, decode, encode,
};
use dunlin_net::client::{BufferedStream, ReadWrite};
use dunlin_session::SessionState;
use dunlin_session::client::{ConnectResponse, Connected, Connecting, Options};
use dunlin_time::Clock;
use tokio::time::{Instant, timeout_at};

use super::capabilities::Capabilities;
use super::connection::Connection;
use super::error::{ConnectionError, ConnectionFailure};

/// Result of a successful MQTT handshake (CONNECT and CONNACK).
pub(crate) struct Established {
    pub connection: Connection,
    /// Whether the broker has resumed the session. Assumed for persistent sessions with MQTT 3.1, whose CONNACK can't
    /// report it.
    pub resumed: bool,
    /// Sequence numbers of the messages in flight that the MQTT client has not sent again. In a resumed session, these
    /// messages exceed the maximum packet size of the new connection.
    pub too_large: Vec<u64>,
}

/// Parameters of an MQTT handshake.
pub(crate) struct Handshake {
    options: Options,
    capabilities: Capabilities,
    /// Whether to release packet IDs that a previous process may have left in use, unless this process has already done
    /// so. See [`Connection::send_pubrel_for_all_packet_ids`].
    pub release_packet_ids: bool,
    /// Packet IDs that aren't released, because this process continues their exchanges.
    pub inherited_packet_ids: BTreeSet<PacketId>,
    /// Change of the local store that is made after the stream has opened, and before CONNECT is sent.
    pub before_connect: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// Whether the connection sends no QoS 1 and 2 messages until [`dunlin_session::Client::unpause`] is called.
    pub starts_paused: bool,
    /// Maximum time from opening the stream until the CONNACK arrives.
    timeout: Duration,
}

impl Handshake {
    /// Creates a handshake. `window` is the Receive Maximum announced to the broker.
    ///
    /// A broker that exceeds the Receive Maximum is not disconnected, because Mosquitto 2.0 exceeds it at QoS 2.
    /// Instead, the bridge limits the amount of data by pausing to read from the remote broker.
    pub fn new(
        mut options: Options,
        capabilities: Capabilities,
        window: u16,
        timeout: Duration,
    ) -> Self {
        options.version = capabilities.version;
        if let Some(will) = &mut options.will {
            will.qos = will.qos.min(capabilities.maximum_qos);
            will.retain &= capabilities.retain;
        }
        options.receive_maximum = NonZeroU16::MAX;
        let announced = NonZeroU16::new(window).unwrap_or(NonZeroU16::MIN);
        // Can't fail: the property fits into any packet.
        let _ = options.properties.push(Property::ReceiveMaximum(announced));
        Handshake {
            options,
            capabilities,
            release_packet_ids: false,
            inherited_packet_ids: BTreeSet::new(),
            before_connect: None,
            starts_paused: false,
            timeout,
        }
    }

    /// Opens a stream with `open`, sends CONNECT and waits for the CONNACK.
    ///
    /// # Errors
    /// The stream cannot be opened or failed, the broker refused the connection, or the timeout has passed.
    pub async fn perform(
        mut self,
        open: impl Future<Output = Result<Box<dyn ReadWrite>, String>>,
        state: SessionState,
        clock: Clock,
    ) -> Result<Established, ConnectionFailure> {
        let deadline = Instant::now() + self.timeout;
        let error = match timeout_at(deadline, open).await {
            Ok(Ok(stream)) => {
                if let Some(step) = self.before_connect.take()
                    && timeout_at(deadline, step).await.is_err()
                {
                    ConnectionError::CommitTimeout
                } else {
                    return self.exchange_connect(stream, state, clock, deadline).await;
                }
            }
            Ok(Err(error)) => ConnectionError::Unreachable(error),
            Err(_) => ConnectionError::ConnectTimeout,
        };
        Err(ConnectionFailure { error, state })
    }

    /// Sends CONNECT over a new stream and waits for the CONNACK.
    async fn exchange_connect(
        &self,
        stream: Box<dyn ReadWrite>,
        state: SessionState,
        clock: Clock,
        deadline: Instant,
    ) -> Result<Established, ConnectionFailure> {
        let mut wire = BufferedStream::new(stream);
        let begun = self
            .options
            .connect(clock.now(), Some(state), &mut wire.output);
        let mut connecting = match begun {
            Ok(connecting) => connecting,
            Err(error) => {
                return Err(ConnectionFailure {
                    error: ConnectionError::InvalidConnect(error),
                    state: SessionState::default(),
                });
            }
        };
        if self.starts_paused {
            connecting.pause();
        }
        if self.capabilities.bridge_bit {
            set_bridge_bit(&mut wire.output, self.options.version);
        }
        let connack = self.read_connack(wire, &mut connecting, clock);
        let answer = timeout_at(deadline, connack).await;
        let answer = answer.unwrap_or(Err(ConnectionError::ConnackTimeout));
        answer.map_err(|error| ConnectionFailure {
            error,
            state: connecting.into_state().unwrap_or_default(),
        })
    }

    async fn read_connack(
        &self,
        mut wire: BufferedStream,
        connecting: &mut Connecting,
        clock: Clock,
    ) -> Result<Established, ConnectionError> {
        let maximum = self.options.maximum_packet_size.get();
        loop {
            wire.drive(true).await.map_err(ConnectionError::NoConnack)?;
            if self.options.version.has_properties()
                && wire.input.starts_with(UNSUPPORTED_VERSION_CONNACK)
            {
                return Err(ConnectionError::NoMqtt5);
            }
            let decoded = decode(&wire.input, self.options.version, maximum);
            let decoded = decoded.map_err(|error| match refusal_code(&wire.input) {
                Some(code) => ConnectionError::RefusedWithCode(code),
                None => ConnectionError::Violation(error.into()),
            })?;
            let Decoded::Packet { packet, length } = decoded else {
                continue;
            };
            let refuses = matches!(&packet, Packet::Connack(connack) if connack.reason.is_error());
            let response = connecting.receive(clock.now(), packet, &mut wire.output);
            let connected = match response {
                Ok(ConnectResponse::Connected(connected)) => *connected,
                Ok(ConnectResponse::Challenge(_)) => return Err(ConnectionError::Challenged),
                Err(failure) if refuses => return Err(ConnectionError::Refused(failure)),
                Err(failure) => return Err(ConnectionError::Violation(failure)),
            };
            let Connected {
                client,
                connack,
                discarded,
            } = connected;
            let options = &self.options;
            let unsure = !options.version.has_session_present() && !options.clean_start;
            let resumed = connack.session_present || unsure;
            let maximum_qos = connack.properties.maximum_qos().unwrap_or(Qos::ExactlyOnce);
            let maximum_qos = maximum_qos.min(self.capabilities.maximum_qos);
            let retain = connack.properties.retain_available() && self.capabilities.retain;
            wire.input.advance(length);

            let mut connection = Connection::new(wire, client, options, maximum_qos, retain);
            if self.release_packet_ids && resumed && maximum_qos == Qos::ExactlyOnce {
                connection.send_pubrel_for_all_packet_ids(&self.inherited_packet_ids);
            }
            let sequence_numbers = discarded.iter().map(|it| it.message.publisher().get());
            return Ok(Established {
                connection,
                resumed,
                too_large: sequence_numbers.collect(),
            });
        }
    }
}

/// CONNACK with which a broker that supports only MQTT 3 refuses a connection with MQTT 5. A CONNACK of MQTT 5 is
/// longer.
const UNSUPPORTED_VERSION_CONNACK: &[u8] = &[0x20, 2, 0, 1];

/// Returns the code of a CONNACK that cannot be decoded, unless the code means success. Some brokers refuse connections
/// with codes that the standard doesn't define.
fn refusal_code(packet: &[u8]) -> Option<u8> {
    let rest = packet.strip_prefix(&[0x20])?;
    // The Remaining Length has up to four bytes. The flags and the code follow it.
    let length_bytes = 1 + rest.iter().take(4).position(|byte| byte & 0x80 == 0)?;
    rest.get(length_bytes + 1)
        .copied()
        .filter(|code| *code != 0)
}

/// Sets the highest bit of the protocol level in an encoded CONNECT packet, which identifies the client as a bridge.
fn set_bridge_bit(output: &mut Vec<u8>, version: Version) {
    let plain = std::mem::take(output);
    if let Ok(Decoded::Packet {
        packet: Packet::Connect(mut connect),
        ..
    }) = decode(&plain, version, MAX_PACKET_SIZE as u32)
    {
        connect.bridge = true;
        if encode(&Packet::Connect(connect), version, output).is_ok() {
            return;
        }
    }
    *output = plain;
}

#[cfg(test)]
mod tests {
    use dunlin_time::Now;
    use tokio::io::{AsyncWriteExt, duplex};
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timeout_applies_to_the_whole_attempt() {
        let limit = Duration::from_secs(10);
        let attempt = async |opening: Duration| {
            let handshake = Handshake::new(Options::default(), Capabilities::ALL, 10, limit);
            let (near, _far) = duplex(1024);
            let open = async {
                sleep(opening).await;
                Ok(Box::new(near) as Box<dyn ReadWrite>)
            };
            let start = Instant::now();
            let attempt = handshake.perform(open, SessionState::default(), Clock::start());
            let failure = attempt.await.err().expect("no CONNACK arrives");
            assert_eq!(start.elapsed().as_secs(), 10, "{}", failure.error);
            failure.error
        };
        for (opening, expected) in [(0, "no CONNACK"), (9, "no CONNACK"), (11, "timed out")] {
            let error = attempt(Duration::from_secs(opening)).await.to_string();
            assert!(error.contains(expected), "{opening}: {error}");
        }
    }

    #[tokio::test]
    async fn unknown_connack_codes_are_refusals() {
        for (version, connack, expected) in [
            (Version::Mqtt311, &[0x20, 2, 0, 7][..], "code 7 (0x07)"),
            (Version::Mqtt311, &[0x20, 2, 0, 200], "code 200 (0xc8)"),
            (Version::Mqtt5, &[0x20, 3, 0, 0xF0, 0], "code 240 (0xf0)"),
            (Version::Mqtt5, &[0x20, 2, 0, 5], "code 5 (0x05)"),
        ] {
            let capabilities = Capabilities::new(version, false);
            let limit = Duration::from_secs(60);
            let handshake = Handshake::new(Options::default(), capabilities, 10, limit);
            let (near, mut far) = duplex(1024);
            far.write_all(connack).await.unwrap();
            let open = async { Ok(Box::new(near) as Box<dyn ReadWrite>) };
            let attempt = handshake.perform(open, SessionState::default(), Clock::start());
            let error = attempt.await.err().expect("a refusal").error.to_string();
            let expected = format!("the broker refused the connection with {expected}");
            assert!(error.starts_with(&expected), "{error}");
        }
    }

    #[test]
    fn bridges_set_the_bridge_bit_of_the_protocol_level() {
        let options = Options {
            version: Version::Mqtt311,
            client_id: "b".into(),
            ..Options::default()
        };
        let mut output = Vec::new();
        options.connect(Now::default(), None, &mut output).unwrap();
        let mut expected = output.clone();
        set_bridge_bit(&mut output, Version::Mqtt311);
        expected[8] |= 0x80;
        assert_eq!(output, expected);
        assert_eq!(output[8], 0x84);
    }
}

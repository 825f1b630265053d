//! Connection to a broker after its CONNACK.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Buf;
use dunlin_codec::{Decoded, MAX_PACKET_SIZE, Packet, ReasonCode, Version, decode};
use dunlin_net::client::BufferedStream;
use dunlin_session::client::{ConnectResponse, Connecting, Event};
use dunlin_session::{Client, Delivery, SessionState};
use dunlin_time::{Clock, Now};
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::broker::Broker;
use crate::failure::Recovery;

/// Maximum time to establish a connection, and maximum time to wait for the CONNACK.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time between attempts to reconnect.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// CONNACK with which a broker that only supports MQTT 3.x refuses MQTT 5. A CONNACK of MQTT 5 is longer.
const VERSION_3_REFUSAL: &[u8] = &[0x20, 2, 0, 1];

pub(crate) struct Connection {
    pub wire: BufferedStream,
    pub client: Client,
    pub version: Version,
    clock: Clock,
    maximum_packet_size: u32,
    /// Messages that an earlier connection published and the broker may not have received.
    pub discarded: Vec<Delivery>,
    /// Reason String of the last PUBACK or PUBREC that has refused a message.
    pub refusal: Option<String>,
}

impl Connection {
    /// Connects with the first version in `broker.versions` that the broker supports.
    ///
    /// # Errors
    /// If the broker is unreachable or refuses the connection.
    pub async fn open(
        broker: &mut Broker,
        clock: Clock,
        state: SessionState,
    ) -> Result<Connection, Failure> {
        match Connection::attempt(broker, clock, state.clone()).await {
            Err(failure)
                if failure.recovery == Recovery::OlderVersion && broker.versions.len() > 1 =>
            {
                broker.versions = &broker.versions[1..];
                Connection::attempt(broker, clock, state).await
            }
            other => other,
        }
    }

    /// Reconnects after a transient failure. Repeats this as long as the broker is unreachable or temporarily
    /// unavailable.
    ///
    /// # Errors
    /// If the failure is permanent, or the broker refuses the new connection permanently.
    pub async fn reconnect(
        self,
        broker: &mut Broker,
        mut failure: Failure,
    ) -> Result<Connection, Failure> {
        let (clock, state) = (self.clock, self.client.into_state());
        while failure.recovery == Recovery::Reconnect {
            if broker.debug {
                eprintln!("{}; reconnecting", failure.message);
            }
            sleep(RECONNECT_INTERVAL).await;
            match Connection::open(broker, clock, state.clone()).await {
                Ok(connection) => return Ok(connection),
                Err(next_failure) => failure = next_failure,
            }
        }
        Err(failure)
    }

    async fn attempt(
        broker: &mut Broker,
        clock: Clock,
        state: SessionState,
    ) -> Result<Connection, Failure> {
        let address = broker.display_address();
        broker.options.version = broker.versions[0];
        let connected_stream = timeout(CONNECT_TIMEOUT, broker.connect(CONNECT_TIMEOUT)).await;
        let connected_stream =
            connected_stream.unwrap_or_else(|_| Err(format!("connecting to {address} timed out")));
        let stream = connected_stream.map_err(Failure::transient)?;
        let mut wire = BufferedStream::new(stream);
        let options = &broker.options;
        let connect = options.connect(clock.now(), Some(state), &mut wire.output);
        let connecting =
            connect.map_err(|error| format!("cannot create the CONNECT packet: {error}"))?;
        let response = wait_for_connack(broker, &mut wire, connecting, clock);
        let response = timeout(CONNECT_TIMEOUT, response).await;
        let timed_out = |_| {
            Err(Failure::transient(format!(
                "{address} did not respond to CONNECT"
            )))
        };
        let (client, discarded) = response.unwrap_or_else(timed_out)?;
        if broker.debug {
            let version = match broker.versions[0] {
                Version::Mqtt5 => "5",
                Version::Mqtt311 => "3.1.1",
                Version::Mqtt31 => "3.1",
            };
            let id = &broker.options.client_id;
            eprintln!("Connected to {address} as {id}, with MQTT {version}");
        }
        Ok(Connection {
            wire,
            client,
            version: broker.options.version,
            clock,
            maximum_packet_size: broker.options.maximum_packet_size.get(),
            discarded,
            refusal: None,
        })
    }

    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Sends and receives data. Returns after new input, when the output buffer has free space, or after queuing a
    /// PINGREQ. Cancel-safe.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn drive_io(&mut self) -> Result<(), Failure> {
        let now = self.clock.now();
        let wait = self.client.deadline().map(|at| at - now.monotonic);
        tokio::select! {
            turned = self.wire.drive(true) => turned.map_err(Failure::lost),
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => {
                let done = self.client.handle_keep_alive_timer(self.clock.now(), &mut self.wire.output);
                done.map_err(Failure::lost)
            }
        }
    }

    /// Passes received packets to `on` until there are no more or `on` returns `false`.
    ///
    /// # Errors
    /// If the broker closes the connection or violates the protocol.
    pub fn handle_packets(
        &mut self,
        mut on: impl FnMut(Event<'_>, &mut Client, &mut Vec<u8>) -> bool,
    ) -> Result<(), Failure> {
        let now = self.clock.now();
        let mut at = 0;
        let mut continues = true;
        while continues {
            let rest = &self.wire.input[at..];
            let decoded = decode(rest, self.version, self.maximum_packet_size);
            let decoded = decoded.map_err(|error| protocol_error(&error.to_string()))?;
            let Decoded::Packet { packet, length } = decoded else {
                break;
            };
            at += length;
            if let Packet::Puback(ack) | Packet::Pubrec(ack) = &packet
                && ack.reason.is_error()
            {
                self.refusal = ack.properties.reason_string().map(Into::into);
            }
            let output = &mut self.wire.output;
            let event = self.client.receive(now, packet, output);
            match event.map_err(|failure| protocol_error(&failure.to_string()))? {
                Event::Disconnected(disconnect) => {
                    let reason = disconnect.reason;
                    let reason_string = disconnect.properties.reason_string();
                    let message = reason_string.unwrap_or(reason.name());
                    return Err(Failure::disconnected(message, reason));
                }
                event => continues = on(event, &mut self.client, output),
            }
        }
        self.wire.input.advance(at);
        Ok(())
    }

    /// Sends all remaining output and a DISCONNECT, and closes the connection.
    ///
    /// # Errors
    /// If the broker accepts no data for `stall_timeout`.
    pub async fn disconnect(mut self, stall_timeout: Duration) -> Result<(), Failure> {
        self.client
            .disconnect(ReasonCode::Success, None, &mut self.wire.output);
        match self.wire.finish(stall_timeout).await {
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(Failure::new(
                "the broker stopped responding, and may not have received the last messages",
            )),
            // Other errors are normal, because the broker may close the connection as soon as it reads the DISCONNECT.
            _ => Ok(()),
        }
    }
}

fn protocol_error(message: &str) -> Failure {
    Failure::new(format!("protocol error by the broker: {message}"))
}

async fn wait_for_connack(
    broker: &Broker,
    wire: &mut BufferedStream,
    mut connecting: Connecting,
    clock: Clock,
) -> Result<(Client, Vec<Delivery>), Failure> {
    let version = broker.options.version;
    loop {
        let turned = wire.drive(true).await;
        turned.map_err(|error| broker.failure_before_connack(&error))?;
        if version.has_properties() && wire.input.starts_with(VERSION_3_REFUSAL) {
            return Err(Failure {
                recovery: Recovery::OlderVersion,
                ..Failure::new("the broker does not support MQTT 5; add -V 311")
            });
        }
        let decoded = decode(&wire.input, version, MAX_PACKET_SIZE as u32);
        let decoded = decoded.map_err(|error| protocol_error(&error.to_string()))?;
        let Decoded::Packet { packet, length } = decoded else {
            continue;
        };
        let is_refusal = matches!(&packet, Packet::Connack(connack) if connack.reason.is_error());
        let response = connecting.receive(clock.now(), packet, &mut wire.output);
        let response = response.map_err(|failure| {
            if is_refusal {
                refusal(broker, failure.reason, &failure.message)
            } else {
                protocol_error(&failure.to_string())
            }
        })?;
        let ConnectResponse::Connected(connected) = response else {
            return Err(Failure::new(
                "the broker requires an AUTH exchange, which this command does not support",
            ));
        };
        let outcome = (connected.client, connected.discarded);
        wire.input.advance(length);
        return Ok(outcome);
    }
}

fn refusal(broker: &Broker, reason: ReasonCode, message: &str) -> Failure {
    let address = broker.display_address();
    let advice = match reason {
        ReasonCode::NotAuthorized | ReasonCode::BadUserNameOrPassword => {
            match broker.options.username {
                None => {
                    "; set a user name with -u, and a password with MQTT_PASSWORD or --password-file"
                }
                Some(_) => "; check the user name and password",
            }
        }
        _ => "",
    };
    let message = format!("{address} refused the connection: {message}{advice}");
    let code = match (broker.has_v5_exit_codes, reason.connack_return_code()) {
        (false, Some(code)) => code,
        _ => reason as u8,
    };
    let next = match reason {
        ReasonCode::UnsupportedProtocolVersion => Recovery::OlderVersion,
        ReasonCode::ServerUnavailable
        | ReasonCode::ServerBusy
        | ReasonCode::QuotaExceeded
        | ReasonCode::UseAnotherServer
        | ReasonCode::ConnectionRateExceeded => Recovery::Reconnect,
        _ => Recovery::GiveUp,
    };
    Failure {
        exit_code: code,
        recovery: next,
        ..Failure::new(message)
    }
}

/// Runs `dunlin pub` or `dunlin sub` on a new single-threaded runtime.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format!("cannot start: {error}")))?;
    let result = runtime.block_on(work);
    // Lets the task of a dropped QUIC connection notify the broker, as the kernel does for TCP.
    runtime.block_on(tokio::task::yield_now());
    result
}

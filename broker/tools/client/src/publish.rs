//! Implementation of `dunlin pub`.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_session::client::{Event, SendError};
use dunlin_session::{Message, MessageParts, SessionId, SessionState};
use dunlin_time::{Clock, Now};
use dunlin_topic::TopicName;

use crate::Failure;
use crate::broker::Broker;
use crate::connection::{Connection, block_on};
use crate::options::{ConnectOptions, qos, seconds};
use crate::source::{self, Source};

/// Number of consecutive lost connections without an acknowledged message after which `dunlin pub` gives up.
const MAX_CONSECUTIVE_LOSSES: u32 = 3;
/// Default maximum number of unacknowledged QoS 1 and 2 messages if the connection may use MQTT 3.x, in which the
/// broker can't announce its limit. Mosquitto closes connections that exceed 20.
const MAX_INFLIGHT_V3: u16 = 20;
/// Time without progress after which `dunlin pub` stops sending its last packets.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Options of `dunlin pub`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(group = ArgGroup::new("payload").required(true))]
pub struct Publish {
    /// Topic to publish to
    #[arg(short, long, required_unless_present = "url")]
    topic: Option<String>,
    /// Message payload
    #[arg(short, long, group = "payload", allow_hyphen_values = true)]
    message: Option<String>,
    /// Publish the contents of a file
    #[arg(short, long, group = "payload", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Publish each line of standard input as a message
    #[arg(short = 'l', long, group = "payload")]
    stdin_line: bool,
    /// Publish standard input as a single message
    #[arg(short = 's', long, group = "payload")]
    stdin_file: bool,
    /// Publish an empty message. With -r this clears the retained message
    #[arg(short, long, group = "payload")]
    null_message: bool,
    /// QoS. 0: at most once, 1: at least once, 2: exactly once
    #[arg(short, long, value_parser = qos, default_value = "0")]
    qos: Qos,
    /// Retain the message for future subscribers
    #[arg(short, long)]
    retain: bool,
    /// Number of times to publish the message
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1,
        hide_default_value = true,
        conflicts_with = "stdin_line"
    )]
    repeat: u32,
    /// Seconds between repeated messages
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "0", hide_default_value = true)]
    repeat_delay: Duration,
    /// Maximum number of unacknowledged QoS 1 and 2 messages
    #[arg(short = 'M', long, value_name = "COUNT")]
    max_inflight: Option<u16>,
    #[command(flatten)]
    connect: ConnectOptions,
}

impl Publish {
    /// Publishes the messages and waits for all acknowledgements.
    ///
    /// # Errors
    /// If a message could not be published.
    pub fn run(self) -> Result<(), Failure> {
        let quiet = self.connect.quiet;
        self.publish().map_err(|failure| failure.silenced_if(quiet))
    }

    fn publish(self) -> Result<(), Failure> {
        self.connect
            .properties
            .check(&["connect", "publish", "will"])?;
        let mut broker = Broker::new(&self.connect)?;
        let url_topic = broker.topic.take();
        let topic = self
            .topic
            .clone()
            .or(url_topic)
            .ok_or("no topic; set one with -t".to_owned())?;
        TopicName::new(&topic)
            .map_err(|error| format!("{topic:?} is not a valid topic name: {error}"))?;
        let template = MessageTemplate {
            topic,
            qos: self.qos,
            retain: self.retain,
            properties: self.connect.properties.for_command("publish")?,
        };
        let source = match &self.message {
            _ if self.stdin_line => Source::lines(),
            Some(text) => self.repeating_payload_source(text.clone().into_bytes()),
            None if self.null_message => self.repeating_payload_source(Vec::new()),
            None => self.repeating_payload_source(source::read_payload(self.file.as_deref())?),
        };
        let uses_version_3 = broker
            .versions
            .iter()
            .any(|version| !version.has_properties());
        let default_inflight = if uses_version_3 {
            MAX_INFLIGHT_V3
        } else {
            broker.options.maximum_inflight
        };
        broker.options.maximum_inflight = self.max_inflight.unwrap_or(default_inflight).max(1);
        block_on(publish(broker, template, source))
    }

    fn repeating_payload_source(&self, payload: Vec<u8>) -> Source {
        Source::repeated(payload, self.repeat, self.repeat_delay)
    }
}

/// Topic, QoS and other settings for all published messages.
struct MessageTemplate {
    topic: String,
    qos: Qos,
    retain: bool,
    properties: PropertiesBuf,
}

impl MessageTemplate {
    fn message(&self, payload: &[u8], now: Now) -> Message {
        let mut forwarded = Vec::new();
        let properties = self.properties.as_properties();
        properties.copy_forwarded(&mut forwarded);
        let expires = properties.iter().find_map(|property| match property {
            Property::MessageExpiryInterval(seconds) => Some(seconds),
            _ => None,
        });
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: self.qos,
            retain: self.retain,
            expires: expires.map(|seconds| MessageParts::expires_at(seconds, now.wall)),
            topic: &self.topic,
            forwarded: &forwarded,
            provenance: &[],
            payload,
        };
        Message::new(parts, &mut Vec::new())
    }
}

async fn publish(
    mut broker: Broker,
    template: MessageTemplate,
    mut source: Source,
) -> Result<(), Failure> {
    let mut connection =
        Connection::open(&mut broker, Clock::start(), SessionState::default()).await?;
    // Messages to send: at most one new message, and those that a lost connection left unacknowledged.
    let mut waiting: VecDeque<Message> = VecDeque::new();
    let mut has_more = true;
    let mut consecutive_losses = 0;
    let mut refused = None;
    loop {
        while let Some(message) = waiting.front()
            && has_room(&mut connection, message.qos())
        {
            send(&mut connection, message)?;
            waiting.pop_front();
        }
        if !has_more && waiting.is_empty() && connection.client.unacknowledged() == 0 {
            break;
        }
        let turned = tokio::select! {
            // Poll the branches in order, so that an available message is queued before the connection does its I/O,
            // and goes out with that write.
            biased;
            payload = source.next(), if has_more && waiting.is_empty() => {
                match payload? {
                    Some(payload) => waiting.push_back(template.message(&payload, connection.now())),
                    None => has_more = false,
                }
                continue;
            }
            turned = connection.drive_io() => turned,
        };
        let mut refusal = None;
        let handled = turned.and_then(|()| {
            connection.handle_packets(|event, _, _| {
                if let Event::Published { reason, .. } = event {
                    consecutive_losses = 0;
                    if reason.is_error() {
                        refusal = Some(reason);
                    }
                }
                true
            })
        });
        if let Some(reason) = refusal {
            let cause = connection
                .refusal
                .take()
                .map(|it| format!(": {it}"))
                .unwrap_or_default();
            let message = format!("the broker refused the message: {}{cause}", reason.name());
            refused = Some(Failure::refused(message, reason));
        }
        if let Err(failure) = handled {
            consecutive_losses += 1;
            if consecutive_losses == MAX_CONSECUTIVE_LOSSES {
                return Err(failure);
            }
            connection = connection.reconnect(&mut broker, failure).await?;
            for delivery in connection.discarded.drain(..).rev() {
                waiting.push_front(delivery.message);
            }
        }
    }
    let disconnected = connection.disconnect(DISCONNECT_TIMEOUT).await;
    // A failed disconnect matters only for QoS 0. The broker has already acknowledged all QoS 1 and 2 messages.
    if template.qos == Qos::AtMostOnce {
        disconnected?;
    }
    refused.map_or(Ok(()), Err)
}

fn has_room(connection: &mut Connection, qos: Qos) -> bool {
    connection.wire.has_room() && (qos == Qos::AtMostOnce || connection.client.send_quota() > 0)
}

fn send(connection: &mut Connection, message: &Message) -> Result<(), Failure> {
    let now = connection.now();
    let output = &mut connection.wire.output;
    let sent = connection.client.publish(now, message.clone(), output);
    let problem = match sent {
        Ok(_) | Err(SendError::Expired) => return Ok(()),
        Err(SendError::TooLarge) => "is larger than the broker accepts",
        Err(SendError::QosNotSupported) => "has a QoS that the broker does not support",
        Err(SendError::RetainNotSupported) => {
            "cannot be retained, because the broker does not support retained messages"
        }
        Err(SendError::Full | SendError::Unencodable(_)) => "cannot be sent",
    };
    Err(Failure::new(format!("the message {problem}")))
}

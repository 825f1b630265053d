//! Implementation of `dunlin sub`.

use std::io::{self, BufWriter, StdoutLock, Write};
use std::time::{Duration, SystemTime};

use clap::Args;
use dunlin_codec::{
    Properties, PropertiesBuf, Qos, ReasonCode, SubscribeFiltersBuf, SubscriptionOptions,
    UnsubscribeFiltersBuf,
};
use dunlin_os::signal::StopRequests;
use dunlin_session::client::Event;
use dunlin_session::{IncomingPublish, Message, MessageParts, SessionId, SessionState};
use dunlin_time::Clock;
use dunlin_topic::{TopicFilter, TopicName};

use crate::Failure;
use crate::broker::Broker;
use crate::connection::{Connection, block_on};
use crate::format::{Format, ReceivedMessage};
use crate::options::{ConnectOptions, qos, seconds};
use crate::replay::{Replay, ReplayOptions, StreamSearch};

/// Time without progress after which `dunlin sub` stops sending its last packets. Short, because it delays Ctrl+C.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of `dunlin sub`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Subscribe {
    /// Topic filter, with + for one level and # for all further levels. May be repeated
    #[arg(short, long, required_unless_present_any = ["url", "unsubscribe", "stream"])]
    topic: Vec<String>,
    /// Maximum QoS. 0: at most once, 1: at least once, 2: exactly once [default: 1 for $queue/ and $share/, otherwise 0]
    #[arg(short, long, value_parser = qos)]
    qos: Option<Qos>,
    /// Print the topic before each message
    #[arg(short, long)]
    verbose: bool,
    /// Exit after this number of messages
    #[arg(short = 'C', value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit after this number of seconds, with exit code 27
    #[arg(short = 'W', value_name = "SECONDS", value_parser = seconds)]
    wait: Option<Duration>,
    /// Exit as soon as the subscriptions are acknowledged
    #[arg(short = 'E')]
    exit_when_subscribed: bool,
    /// Output format. Fields: %t topic, %p payload, %x payload in hexadecimal, %j JSON, %J JSON with an embedded JSON
    /// payload, %q QoS, %r retained, %l length, %I time, %U Unix time, %m packet ID, %C content type, %D correlation
    /// data, %E expiry, %F payload format, %P user properties, %R response topic, %S subscription identifier. Width and
    /// precision as in printf: %-10.20t. Date and time in UTC as in strftime: @Y-@m-@d @H:@M:@S
    #[arg(short = 'F', long, value_parser = Format::parse)]
    format: Option<Format>,
    /// Print each message as a JSON object. Same as -F %j
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Don't print a line break after each message
    #[arg(short = 'N')]
    no_line_end: bool,
    /// Skip retained messages
    #[arg(short = 'R')]
    no_stale: bool,
    /// Exit at the first message that is not retained
    #[arg(long, conflicts_with = "no_stale")]
    retained_only: bool,
    /// Clear the retained messages that are received
    #[arg(long)]
    remove_retained: bool,
    /// Keep the RETAIN flag of new messages as set by the publisher
    #[arg(long)]
    retain_as_published: bool,
    /// Skip messages that match this topic filter. May be repeated
    #[arg(short = 'T', long, value_name = "TOPIC")]
    filter_out: Vec<String>,
    /// Remove a subscription from an existing session. May be repeated
    #[arg(short = 'U', long, value_name = "TOPIC")]
    unsubscribe: Vec<String>,
    #[command(flatten)]
    connect: ConnectOptions,
    #[command(flatten)]
    replay: ReplayOptions,
}

impl Subscribe {
    /// Prints messages until an exit condition is met or a signal arrives. `find_stream` returns the name of the stream
    /// for the option `--since`.
    ///
    /// # Errors
    /// If the connection or all subscriptions fail, or the time limit of the option `-W` expires.
    pub fn run(
        self,
        find_stream: impl Fn(StreamSearch<'_>) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let quiet = self.connect.quiet;
        self.subscribe(find_stream)
            .map_err(|failure| failure.silenced_if(quiet))
    }

    fn subscribe(
        mut self,
        find_stream: impl Fn(StreamSearch<'_>) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let commands = ["connect", "subscribe", "unsubscribe", "will"];
        self.connect.properties.check(&commands)?;
        let mut broker = Broker::new(&self.connect)?;
        if self.retain_as_published {
            broker.require_version_5()?;
        }
        self.topic.extend(broker.topic.take());
        for filter in self
            .topic
            .iter()
            .chain(&self.filter_out)
            .chain(&self.unsubscribe)
        {
            TopicFilter::new(strip_share(filter))
                .map_err(|error| format!("{filter:?} is not a valid topic filter: {error}"))?;
        }
        if (self.retained_only || !self.filter_out.is_empty())
            && let Some(filter) = self.topic.iter().find(|filter| may_name_queue(filter))
        {
            return Err(Failure::new(format!(
                "-T and --retained-only would take messages from {filter} without printing them; use a narrower topic filter instead"
            )));
        }
        let address = broker.host_and_port();
        let replay = Replay::new(&self.replay, &self.topic, |filter| {
            find_stream(StreamSearch { filter, address })
        })?;
        self.topic = replay.subscriptions().unwrap_or(self.topic);
        if self.topic.is_empty() && self.unsubscribe.is_empty() {
            return Err(Failure::new("no topic; set one with -t"));
        }
        if self.json {
            self.format = Some(Format::parse("%j")?);
        }
        let requests = Requests::new(&self, &self.topic)?;
        block_on(subscribe(broker, &self, requests, replay))
    }

    fn should_print(&self, topic: &str, is_stale: bool) -> bool {
        let Ok(name) = TopicName::new(topic) else {
            return false;
        };
        let is_filtered_out =
            |filter: &String| TopicFilter::new(filter).is_ok_and(|out| out.matches(name));
        !(self.filter_out.iter().any(is_filtered_out) || self.no_stale && is_stale)
    }
}

/// Returns whether a topic filter can consume a queue, so that no other client gets the messages that it takes.
fn may_name_queue(filter: &str) -> bool {
    filter.starts_with("$queue/") || filter.starts_with("$share/")
}

/// Removes `$share/GROUP/` from a topic filter.
fn strip_share(filter: &str) -> &str {
    let rest = filter.strip_prefix("$share/");
    rest.and_then(|rest| rest.split_once('/'))
        .map_or(filter, |(_, filter)| filter)
}

/// SUBSCRIBE and UNSUBSCRIBE requests, which are sent after each connect.
struct Requests {
    filters: SubscribeFiltersBuf,
    subscribe: PropertiesBuf,
    removed: UnsubscribeFiltersBuf,
    unsubscribe: PropertiesBuf,
}

impl Requests {
    fn new(args: &Subscribe, topics: &[String]) -> Result<Self, String> {
        let too_long = |error: dunlin_codec::EncodeError| error.to_string();
        let mut filters = SubscribeFiltersBuf::new();
        for filter in topics {
            let default_qos = if may_name_queue(filter) {
                Qos::AtLeastOnce
            } else {
                Qos::AtMostOnce
            };
            let options = SubscriptionOptions {
                qos: args.qos.unwrap_or(default_qos),
                retain_as_published: args.retain_as_published,
                ..SubscriptionOptions::default()
            };
            filters.push(filter, options).map_err(too_long)?;
        }
        let mut removed = UnsubscribeFiltersBuf::new();
        for filter in &args.unsubscribe {
            removed.push(filter).map_err(too_long)?;
        }
        Ok(Requests {
            filters,
            subscribe: args.connect.properties.for_command("subscribe")?,
            removed,
            unsubscribe: args.connect.properties.for_command("unsubscribe")?,
        })
    }

    fn send(&self, args: &Subscribe, connection: &mut Connection) -> Result<(), Failure> {
        let now = connection.now();
        let output = &mut connection.wire.output;
        let client = &mut connection.client;
        if !args.unsubscribe.is_empty() {
            let sent = client.unsubscribe(now, &self.removed, &self.unsubscribe, output);
            sent.map_err(|_| "the topics exceed the maximum packet size of the broker".to_owned())?;
        }
        if !args.topic.is_empty() {
            let sent = client.subscribe(now, &self.filters, &self.subscribe, output);
            sent.map_err(|_| "the topics exceed the maximum packet size of the broker".to_owned())?;
        }
        Ok(())
    }
}

/// Reason why `dunlin sub` exits.
enum ExitReason {
    /// An exit condition from the command line was met, or a signal arrived.
    Done,
    TimedOut,
}

async fn subscribe(
    mut broker: Broker,
    args: &Subscribe,
    mut requests: Requests,
    replay: Replay,
) -> Result<(), Failure> {
    let stop = wait_for_exit(args.wait)?;
    tokio::pin!(stop);
    let opening = Connection::open(&mut broker, Clock::start(), SessionState::default());
    let mut connection = tokio::select! {
        opened = opening => opened?,
        exit_reason = &mut stop => return exit_reason.result(),
    };
    requests.send(args, &mut connection)?;
    let mut printer = Printer::new(args, replay);
    let exit_reason = loop {
        let turned = tokio::select! {
            turned = connection.drive_io() => turned,
            exit_reason = &mut stop => break exit_reason,
        };
        let handled = turned.and_then(|()| printer.handle(&mut connection));
        match handled {
            Ok(false) => {}
            Ok(true) => break ExitReason::Done,
            Err(failure) => {
                connection = tokio::select! {
                    reconnected = connection.reconnect(&mut broker, failure) => reconnected?,
                    exit_reason = &mut stop => return exit_reason.result(),
                };
                // Resubscribes at the current stream offsets, except in a persistent session. There the broker tracks
                // the offsets, and the old and the new subscription would both deliver each message.
                if let Some(topics) = printer
                    .replay
                    .resume()
                    .filter(|_| !args.connect.keep_session)
                {
                    requests = Requests::new(args, &topics)?;
                }
                requests.send(args, &mut connection)?;
            }
        }
    };
    // All messages were printed, so a broker that no longer responds is not an error.
    let _ = connection.disconnect(DISCONNECT_TIMEOUT).await;
    printer.refused.map_or_else(|| exit_reason.result(), Err)
}

/// Waits until the time limit of the option `-W` expires or a signal arrives.
fn wait_for_exit(wait: Option<Duration>) -> Result<impl Future<Output = ExitReason>, Failure> {
    let mut stop =
        StopRequests::new().map_err(|error| format!("cannot listen for signals: {error}"))?;
    Ok(async move {
        tokio::select! {
            _ = stop.next() => ExitReason::Done,
            () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => ExitReason::TimedOut,
        }
    })
}

impl ExitReason {
    fn result(self) -> Result<(), Failure> {
        match self {
            ExitReason::Done => Ok(()),
            ExitReason::TimedOut => Err(Failure {
                exit_code: Failure::TIMED_OUT,
                ..Failure::new("Timed out")
            }),
        }
    }
}

/// Creates a message that clears the retained message of a topic.
fn clear_retained(topic: &str) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtMostOnce,
        retain: true,
        expires: None,
        topic,
        forwarded: &[],
        provenance: &[],
        payload: &[],
    };
    Message::new(parts, &mut Vec::new())
}

struct Printer<'a> {
    args: &'a Subscribe,
    remaining: Option<u64>,
    replay: Replay,
    out: BufWriter<StdoutLock<'static>>,
    /// Error if the broker refused all subscriptions.
    refused: Option<Failure>,
}

impl<'a> Printer<'a> {
    fn new(args: &'a Subscribe, replay: Replay) -> Self {
        Printer {
            args,
            remaining: args.count,
            replay,
            out: BufWriter::with_capacity(64 * 1024, io::stdout().lock()),
            refused: None,
        }
    }

    /// Handles received packets. Returns whether the program should exit.
    fn handle(&mut self, connection: &mut Connection) -> Result<bool, Failure> {
        let mut is_over = false;
        let mut failed = Ok(());
        let now = connection.now();
        let mut unacknowledged = Vec::new();
        let handled = connection.handle_packets(|event, client, output| {
            match event {
                Event::Message(mut incoming) => {
                    let acknowledgement = incoming.acknowledgement.take();
                    match self.print_message_and_check_done(&incoming) {
                        Ok(over) => is_over = over,
                        Err(error) => failed = Err(error),
                    }
                    if let Some(acknowledgement) = acknowledgement {
                        unacknowledged.push(client.defer(acknowledgement));
                    }
                    let (topic, is_stale) = (incoming.topic.as_str(), incoming.publish.retain);
                    if self.args.remove_retained && is_stale && self.args.should_print(topic, true)
                    {
                        // Clearing the message can't fail: QoS 0 has no send quota, and the broker supports retained
                        // messages on this topic.
                        let _ = client.publish(now, clear_retained(topic), output);
                    }
                }
                Event::Subscribed(suback) => {
                    is_over = self.handle_suback(suback.reasons.iter(), suback.properties);
                }
                Event::Unsubscribed(_) => is_over = self.args.topic.is_empty(),
                _ => {}
            }
            !is_over && failed.is_ok()
        });
        let printed = failed.and_then(|()| self.out.flush());
        // An acknowledgement deletes a message from its queue, so it waits until the message has left the buffer.
        if printed.is_ok() {
            let output = &mut connection.wire.output;
            for handle in unacknowledged {
                connection
                    .client
                    .acknowledge_deferred(handle, ReasonCode::Success, output);
            }
        }
        handled?;
        match printed {
            Ok(()) => Ok(is_over),
            // The reader of the output, such as `head`, has closed the pipe.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(true),
            Err(error) => Err(Failure::new(format!("standard output: {error}"))),
        }
    }

    fn print_message_and_check_done(&mut self, incoming: &IncomingPublish<'_>) -> io::Result<bool> {
        let (topic, publish) = (incoming.topic.as_str(), &incoming.publish);
        self.replay
            .advance_stream_offset_past_message(topic, publish.properties);
        if self.args.retained_only && !publish.retain {
            return Ok(true);
        }
        if !self.args.should_print(topic, publish.retain) {
            return Ok(false);
        }
        let line_end: &[u8] = if self.args.no_line_end { b"" } else { b"\n" };
        match (&self.args.format, publish.payload) {
            (Some(format), _) => {
                let seen = ReceivedMessage {
                    topic,
                    publish,
                    received_at: SystemTime::now(),
                };
                format.write(&seen, &mut self.out)?;
                self.out.write_all(line_end)?;
            }
            (None, b"") if self.args.verbose => {
                write!(self.out, "{topic} (null)")?;
                self.out.write_all(line_end)?;
            }
            (None, b"") => {}
            (None, payload) => {
                if self.args.verbose {
                    write!(self.out, "{topic} ")?;
                }
                self.out.write_all(payload)?;
                self.out.write_all(line_end)?;
            }
        }
        self.remaining = self.remaining.map(|remaining| remaining - 1);
        Ok(self.remaining == Some(0))
    }

    /// Handles a SUBACK. Returns whether the program should exit.
    fn handle_suback(
        &mut self,
        reasons: impl Iterator<Item = ReasonCode>,
        properties: Properties<'_>,
    ) -> bool {
        let mut refusal = None;
        let mut granted = 0;
        for (topic, reason) in self.args.topic.iter().zip(reasons) {
            if reason.is_error() {
                let message = properties.reason_string().unwrap_or(reason.name());
                if !self.args.connect.quiet {
                    eprintln!("subscription to {topic} refused: {message}");
                }
                refusal = Some(reason);
            } else {
                granted += 1;
                if self.args.connect.debug {
                    eprintln!("Subscribed to {topic} at QoS {}", reason as u8);
                }
            }
        }
        if granted == 0
            && let Some(reason) = refusal
        {
            let message = "the broker refused all subscriptions";
            self.refused = Some(Failure::refused(message, reason));
            return true;
        }
        self.args.exit_when_subscribed
    }
}

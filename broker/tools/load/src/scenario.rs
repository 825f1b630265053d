//! Measurements and options of `dunlin bench`.

use crate::broker_options::BrokerOptions;
use crate::devices::{self, Step};
use crate::error::Error;
use crate::payload::Payload;
use crate::plan::{Pace, Plan};
use crate::report::{Report, table};
use crate::stamp::Stamp;
use crate::stream::READ_BUFFER_BYTES;
use crate::topology::{Pattern, Topology};
use crate::{idle, subscribe, traffic, visits};
use clap::{Args, Subcommand};
use dunlin_codec::Qos;
use std::io::{self, Write};
use std::{net::SocketAddr, time::Duration};

/// Maximum duration of a measurement, which ensures that no counter overflows.
const MAX_DURATION: Duration = Duration::from_secs(600);

/// Measurement to run.
#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Scenario {
    /// Message traffic between publishers and subscribers.
    Traffic(Traffic),
    /// Idle connections with one subscription each.
    Idle(Idle),
    /// Latency from SUBSCRIBE to SUBACK.
    Subscribe(Subscribe),
    /// Clients that connect and immediately disconnect.
    Visits(Visits),
    /// Short connections of numbered devices, which leave sessions and retained messages in the broker.
    Devices(Devices),
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Traffic {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Address for subscribers, if they connect to another node of the cluster.
    #[arg(long, value_name = "ADDRESS:PORT")]
    subscribe_at: Option<SocketAddr>,
    /// Further nodes of the cluster, separated by commas. Clients connect to the broker and to these in turn.
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        value_delimiter = ',',
        conflicts_with = "subscribe_at"
    )]
    other_nodes: Vec<SocketAddr>,
    /// Append the number of each client to its user name and password. Publishers count from 0, and subscribers follow.
    #[arg(long, requires = "username")]
    numbered_users: bool,
    /// Pattern of topics that connects publishers and subscribers.
    #[arg(long, default_value = "pairs")]
    pattern: Pattern,
    /// Number of publishers.
    #[arg(long, default_value_t = 10)]
    publishers: u32,
    /// Number of subscribers [default: same as publishers].
    #[arg(long)]
    subscribers: Option<u32>,
    /// QoS of messages and subscriptions.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Use persistent sessions for subscribers.
    #[arg(long)]
    persistent: bool,
    /// Payload size in bytes.
    #[arg(long, default_value_t = 64, value_parser = payload_bytes)]
    payload: usize,
    /// Send readings of an electricity meter as JSON, instead of binary payloads.
    #[arg(long, conflicts_with = "payload")]
    json_payload: bool,
    /// Closed loop: number of messages per publisher that are not yet delivered and acknowledged.
    #[arg(long, group = "pace", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    window: u32,
    /// Closed loop: maximum number of messages, of all publishers together, that wait for delivery or acknowledgement.
    /// Publishers send in round-robin order.
    #[arg(long, group = "pace", value_name = "WINDOW", value_parser = clap::value_parser!(u32).range(1..=60_000))]
    together: Option<u32>,
    /// Open loop: messages per second of all publishers together.
    #[arg(long, group = "pace", value_name = "PER_SECOND", value_parser = rate)]
    rate: Option<f64>,
    /// Warm-up time in seconds.
    #[arg(long, default_value = "1", value_parser = seconds)]
    warm_up: Duration,
    /// Duration of the measurement in seconds.
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// End the measurement after this number of deliveries.
    #[arg(long)]
    deliveries: Option<u64>,
    /// Measure this many times without a pause. Prints a line for the warm-up, for each sample, and for the wait for
    /// the last messages.
    #[arg(long, requires = "json", value_parser = clap::value_parser!(u32).range(1..=100))]
    samples: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Idle {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Number of connections.
    #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    connections: u32,
    /// New connections per second [default: as many as the broker accepts].
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    rate: Option<f64>,
    /// Connect without subscribing.
    #[arg(long)]
    no_subscribe: bool,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Subscribe {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Number of subscriptions.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Visits {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Number of clients.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Number of clients that connect at the same time. With 1, the time to CONNACK includes no wait for other clients.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    concurrent: u16,
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Devices {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Action of each device.
    #[arg(long, default_value = "register")]
    step: Step,
    /// Number of the first device.
    #[arg(long, default_value_t = 0)]
    first: u32,
    /// Number of devices.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Number of devices that are connected at the same time.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    concurrent: u16,
    /// Further nodes of the cluster, separated by commas. The number of a device selects its node.
    #[arg(long, value_name = "ADDRESS:PORT", value_delimiter = ',')]
    other_nodes: Vec<SocketAddr>,
    /// Append the number of each device to its user name and password.
    #[arg(long, requires = "username")]
    numbered_users: bool,
}

impl Scenario {
    /// Runs the measurement and prints the result. Returns `false` if the broker delivered a message more than once, or
    /// lost a QoS 1 or 2 message.
    ///
    /// # Errors
    /// If the measurement failed.
    pub fn run(self) -> Result<bool, Error> {
        match self {
            Scenario::Traffic(options) => {
                let (plan, json) = (options.plan()?, options.broker.json);
                let report = match options.samples {
                    Some(count) => {
                        traffic::sample(&plan, count, |phase| print(json, &phase).map(drop))?
                    }
                    None => traffic::run(&plan)?,
                };
                print(json, &report)
            }
            Scenario::Idle(options) => {
                let broker = options.broker;
                let clients = idle::Clients {
                    connections: options.connections as usize,
                    interval: Duration::from_secs_f64(options.rate.map_or(0.0, f64::recip)),
                    subscribe: !options.no_subscribe,
                };
                let report = idle::run(broker.target()?, broker.required_process()?, clients)?;
                print(broker.json, &report)
            }
            Scenario::Subscribe(options) => {
                let broker = options.broker;
                let report = subscribe::run(broker.target()?, broker.process(), options.count)?;
                print(broker.json, &report)
            }
            Scenario::Visits(options) => {
                let (broker, count) = (options.broker, options.count as usize);
                let (target, process) = (broker.target()?, broker.required_process()?);
                let report = visits::run(target, process, count, options.concurrent.into())?;
                print(broker.json, &report)
            }
            Scenario::Devices(options) => {
                let broker = options.broker;
                let mut target = broker.target()?.with_other_nodes(&options.other_nodes)?;
                target.has_numbered_users = options.numbered_users;
                let first = options.first as usize;
                let numbers = first..first.saturating_add(options.count as usize);
                let concurrent = usize::from(options.concurrent);
                let process = broker.process();
                let report = devices::run(target, process, options.step, numbers, concurrent)?;
                print(broker.json, &report)
            }
        }
    }
}

fn print(json: bool, report: &impl Report) -> Result<bool, Error> {
    if json {
        let line = serde_json::to_string(report).map_err(std::io::Error::from);
        let line = line.map_err(Error::system("write JSON"))?;
        writeln!(io::stdout(), "{line}").map_err(Error::system("print the result"))?;
    } else {
        let text = table(&report.columns());
        writeln!(io::stdout(), "{text}").map_err(Error::system("print the result"))?;
    }
    Ok(report.is_complete())
}

impl Traffic {
    fn plan(&self) -> Result<Plan, Error> {
        let subscribers = self.subscribers.unwrap_or(self.publishers);
        if self.seconds * self.samples.unwrap_or(1) > MAX_DURATION {
            let message = format!(
                "all samples together take more than {MAX_DURATION:?}; lower --samples or --seconds"
            );
            return Err(Error::Refused(message));
        }
        let mut target = self.broker.target()?.with_other_nodes(&self.other_nodes)?;
        target.has_numbered_users = self.numbered_users;
        Ok(Plan {
            target,
            subscribe_at: self.subscribe_at,
            process: self.broker.process(),
            topology: Topology::new(self.pattern, self.publishers, subscribers)?,
            qos: Qos::from_u8(self.qos).expect("the parser accepts only 0, 1 and 2"),
            persistent: self.persistent,
            payload: if self.json_payload {
                Payload::Json
            } else {
                Payload::Binary(self.payload)
            },
            pace: match (self.rate, self.together) {
                (Some(rate), _) => Pace::PerSecond(rate),
                (None, Some(window)) => Pace::Together(window),
                (None, None) => Pace::Window(self.window),
            },
            warm_up: self.warm_up,
            duration: self.seconds,
            deliveries: self.deliveries,
        })
    }
}

/// Parses a duration of at most [`MAX_DURATION`].
fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.0..=MAX_DURATION.as_secs_f64()).contains(&seconds) {
        Ok(Duration::from_secs_f64(seconds))
    } else {
        Err("not between 0 and 600".into())
    }
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (1.0..=10_000_000.0).contains(&rate) {
        Ok(rate)
    } else {
        Err("not between 1 and 10,000,000".into())
    }
}

/// Parses a payload size. Half of the read buffer is the maximum, so that the complete packet fits into it.
fn payload_bytes(text: &str) -> Result<usize, String> {
    let bytes = text.parse().map_err(|_| "not a number".to_owned())?;
    if (Stamp::BYTES..=READ_BUFFER_BYTES / 2).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!(
            "not between {} and {}",
            Stamp::BYTES,
            READ_BUFFER_BYTES / 2
        ))
    }
}

//! Measurements and options of `dunlin bench`.

use crate::broker_options::BrokerOptions;
use crate::error::Error;
use crate::plan::{Pace, Plan};
use crate::report::{Report, table};
use crate::stamp::Stamp;
use crate::stream::READ_BUFFER_BYTES;
use crate::topology::{Pattern, Topology};
use crate::{idle, subscribe, traffic, visits};
use clap::{Args, Subcommand};
use dunlin_codec::Qos;
use std::{net::SocketAddr, time::Duration};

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
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Traffic {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Address for subscribers, if they connect to another node of the cluster.
    #[arg(long, value_name = "ADDRESS:PORT")]
    subscribe_at: Option<SocketAddr>,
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
    /// Closed loop: number of messages per publisher that are not yet delivered and acknowledged.
    #[arg(long, group = "pace", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=60_000))]
    window: u32,
    /// Closed loop: number of messages of all publishers together that are not yet delivered and acknowledged.
    /// Publishers take turns.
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
}

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Idle {
    #[command(flatten)]
    broker: BrokerOptions,
    /// Number of connections.
    #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    connections: u32,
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

impl Scenario {
    /// Runs the measurement and prints the result. Returns `false` if the broker delivered a message more than once, or
    /// lost a QoS 1 or 2 message.
    ///
    /// # Errors
    /// If the measurement failed.
    pub fn run(self) -> Result<bool, Error> {
        match self {
            Scenario::Traffic(options) => {
                print(options.broker.json, &traffic::run(&options.plan()?)?)
            }
            Scenario::Idle(options) => {
                let (broker, count) = (options.broker, options.connections as usize);
                let report = idle::run(broker.target()?, broker.required_process()?, count)?;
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
        }
    }
}

fn print(json: bool, report: &impl Report) -> Result<bool, Error> {
    if json {
        let line = serde_json::to_string(report).map_err(std::io::Error::from);
        println!("{}", line.map_err(Error::system("write JSON"))?);
    } else {
        println!("{}", table(&report.columns()));
    }
    Ok(report.is_complete())
}

impl Traffic {
    fn plan(&self) -> Result<Plan, Error> {
        let subscribers = self.subscribers.unwrap_or(self.publishers);
        Ok(Plan {
            target: self.broker.target()?,
            subscribe_at: self.subscribe_at,
            process: self.broker.process(),
            topology: Topology::new(self.pattern, self.publishers, subscribers)?,
            qos: match self.qos {
                0 => Qos::AtMostOnce,
                1 => Qos::AtLeastOnce,
                _ => Qos::ExactlyOnce,
            },
            persistent: self.persistent,
            payload_bytes: self.payload,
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

/// Parses a duration of at most ten minutes, which ensures that no counter overflows.
fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.0..=600.0).contains(&seconds) {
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

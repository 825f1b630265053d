//! Settings of a message traffic measurement.

use crate::fleet::Target;
use crate::payload::Payload;
use crate::process::Process;
use crate::topology::Topology;
use dunlin_codec::Qos;
use serde::Serialize;
use std::net::SocketAddr;
use std::time::Duration;

/// Pace at which publishers send messages.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Pace {
    /// Closed loop with this number of unfinished messages per publisher. A publisher sends the next message when one
    /// of its messages is acknowledged and delivered to all receivers.
    Window(u32),
    /// Closed loop with one window for all publishers: at most this many messages in total wait for delivery or
    /// acknowledgement. When one finishes, the next publisher in round-robin order sends a message.
    Together(u32),
    /// Open loop with this number of messages per second of all publishers together, which take turns. Latency is
    /// measured from the scheduled time of a message, so that it includes stalls of the broker.
    PerSecond(f64),
}

impl Pace {
    /// Returns the smallest Receive Maximum that the broker must announce for this pace, which is the window of a
    /// closed loop. Sending at a fixed rate has no window and sets no requirement, so this returns 1 for it.
    pub(crate) fn required_receive_maximum(self) -> u32 {
        match self {
            Pace::Window(window) | Pace::Together(window) => window,
            Pace::PerSecond(_) => 1,
        }
    }
}

/// Settings of a message traffic measurement.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Broker address, protocol version and credentials.
    pub target: Target,
    /// Address for subscribers, if they connect to another node of the cluster.
    pub subscribe_at: Option<SocketAddr>,
    /// Broker process, for measuring its CPU time and disk writes.
    pub process: Option<Process>,
    /// Numbers of publishers and subscribers, and the topics that connect them.
    pub topology: Topology,
    /// QoS of messages and subscriptions.
    pub qos: Qos,
    /// Whether the subscribers have persistent sessions.
    pub persistent: bool,
    /// Format and size of the payloads.
    pub payload: Payload,
    /// Pace at which publishers send messages.
    pub pace: Pace,
    /// Warm-up time before the measurement.
    pub warm_up: Duration,
    /// Duration of the measurement.
    pub duration: Duration,
    /// Number of deliveries after which the measurement ends early.
    pub deliveries: Option<u64>,
}

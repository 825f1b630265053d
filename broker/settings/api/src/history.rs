//! Statistics of the last 24 hours, and alarms.

use crate::operation::Operation;
use crate::parameter::{LIMIT, Parameter, ParameterType};
use crate::response::Anything;

pub const SHOW: Operation<(), History> = Operation::get(
    "get_history",
    "history",
    "Statistics of up to 24 hours, and the times at which nodes were unreachable",
)
.parameters(&[RANGE]);

pub const RECORDS: Operation<(), Anything> = Operation::get(
    "get_history_records",
    "history/records",
    "Statistics and alarms of this node, in the format that nodes exchange",
)
.parameters(&[CHANGES_SINCE, COPIES]);

pub const ALARMS: Operation<(), Alarms> = Operation::get(
    "list_alarms",
    "alarms",
    "Active alarms, followed by cleared ones, newest first",
)
.parameters(&[ALARM_STATE, LIMIT]);

/// Values of the parameter `range`.
pub const RANGE_NAMES: [&str; 4] = ["5m", "1h", "6h", "24h"];
pub const RANGE: Parameter = Parameter::new(
    "range",
    ParameterType::OneOf(&RANGE_NAMES),
    "Time range up to now; default 5m",
);
pub const ALARM_STATE: Parameter = Parameter::new(
    "state",
    ParameterType::OneOf(&["active", "cleared"]),
    "Only alarms in this state",
);
pub const CHANGES_SINCE: Parameter = Parameter::new(
    "after_at",
    ParameterType::Count(u32::MAX as u64 * 1000),
    "Only changes since this time, in milliseconds since 1970",
);
pub const COPIES: Parameter = Parameter::flag(
    "copies",
    "Include this node's copies of the records of other nodes",
);

responses! {
    /// Statistics of all nodes, with one value per step. A value is null if nothing was measured.
    pub struct History {
        /// Time range, such as `1h`.
        pub range: String,
        /// Start of the time interval that the first value of each series covers, in milliseconds since 1970.
        pub from_at: u64,
        /// Duration of a step.
        pub step_seconds: u64,
        /// Received messages per second.
        pub r#in: Vec<Option<f64>>,
        /// Sent messages per second.
        pub out: Vec<Option<f64>>,
        /// Mean number of connected clients.
        pub clients: Vec<Option<f64>>,
        /// Median delivery time of the slowest node and kind of recipient.
        pub p50_ms: Vec<Option<f64>>,
        /// Highest 99th percentile of the delivery time.
        pub p99_ms: Vec<Option<f64>>,
        /// Periods in which nodes were unreachable, oldest first.
        pub outages: Vec<Outage>,
        /// Nodes whose data is not up to date.
        pub missing: Vec<String>,
    }

    /// Period in which a node was unreachable.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Outage {
        /// Start in milliseconds since 1970.
        pub from_at: u64,
        /// Name of the node.
        pub node: String,
        /// End in milliseconds since 1970; null while the outage lasts.
        pub until_at: Option<u64>,
    }

    /// Alarms of all nodes.
    pub struct Alarms {
        /// Active alarms, followed by cleared ones, newest first.
        pub alarms: Vec<Alarm>,
        /// Number of matching alarms, including those beyond `limit`.
        pub total: usize,
        /// Nodes whose data is not up to date.
        pub missing: Vec<String>,
    }

    /// Problem with the times at which it began and ended.
    pub struct Alarm {
        #[serde(flatten)]
        pub summary: AlarmSummary,
        /// Cause and effect of the problem, and a remedy.
        pub text: String,
        /// Link to the dashboard page with details, as path segments: the name of the page, then optionally the item to
        /// select on it, such as a client ID.
        pub page: Vec<String>,
    }

    /// Part of an alarm that is also published below `$SYS/broker/alarms/`.
    pub struct AlarmSummary {
        /// Category, such as `disk_full`.
        pub kind: String,
        /// Name of the affected node, client, bridge or other item; empty if there is none.
        pub subject: String,
        /// Short description.
        pub title: String,
        /// Nodes that have reported the alarm.
        pub nodes: Vec<String>,
        /// Start in milliseconds since 1970.
        pub raised_at: u64,
        /// End in milliseconds since 1970; null while the alarm is active.
        pub cleared_at: Option<u64>,
    }
}

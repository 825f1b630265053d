//! State of the whole broker, and its live updates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alarm_kind::AlarmKind;
use crate::messages::Incident;
use crate::operation::{Events, Operation};
use crate::parameter::NODE;

pub const SHOW: Operation<(), Overview> = Operation::get(
    "get_overview",
    "overview",
    "State of the broker, open problems, and statistics of the last five minutes",
)
.parameters(&[NODE])
.on_all_nodes();

pub const EVENTS: Operation<(), Events<BrokerEvent>> = Operation::get(
    "watch_events",
    "events",
    "Stream of statistics, changes and dropped messages",
)
.parameters(&[NODE]);

/// Event of `GET events`, with its name and data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "lowercase")]
pub enum BrokerEvent {
    /// State of the broker, at the start of the stream and every five seconds.
    #[schemars(title = "OverviewEvent")]
    Overview(Box<Summary>),
    /// Statistics of the last second.
    #[schemars(title = "FiguresEvent")]
    Figures(Sample),
    /// A client was refused, or a message was refused or dropped.
    #[schemars(title = "DropEvent")]
    Drop(Box<Incident>),
}

responses! {
    /// State of the broker, with the statistics of the last five minutes.
    pub struct Overview {
        #[serde(flatten)]
        pub summary: Summary,
        /// Statistics of the last five minutes.
        pub figures: Figures,
    }

    /// State of the broker.
    pub struct Summary {
        /// Release of the node that has answered.
        pub version: String,
        /// Time since the start of the node that has answered.
        pub uptime_seconds: u64,
        /// Nodes that have replied.
        pub nodes: Vec<NodeClients>,
        /// Problems that require an operator.
        pub attention: Vec<Problem>,
        /// Number of sessions.
        pub sessions: usize => sum,
        /// Number of subscriptions.
        pub subscriptions: u64 => sum,
        /// Number of retained messages, including `retained_system`.
        pub retained: usize,
        /// Number of messages in the queues of clients and bridges.
        pub queued_messages: usize => sum,
        /// Number of messages dropped since midnight (UTC) or since the start.
        pub dropped_today: u64 => sum,
        /// Resident memory of all nodes.
        pub memory_bytes: Option<u64>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    } optional {
        /// Git commit of the Dunlin build on the node that answered this request; null if unknown. The field is absent
        /// if the node runs a release that doesn't report it.
        pub commit: Option<Option<String>>,
        /// Number of retained messages below `$SYS`.
        pub retained_system: Option<usize>,
        /// Clients that publish the most messages, and the one that publishes the most bytes.
        pub busiest_clients: Option<Vec<BusyClient>>,
        /// Members of the cluster, without failover instances.
        pub members: Option<Vec<MemberStatus>>,
    }

    /// Node with its number of clients.
    pub struct NodeClients {
        /// Name of the node.
        pub name: String,
        /// Number of connected clients.
        pub clients: usize,
    }

    /// Member of the cluster with its status.
    pub struct MemberStatus {
        /// Name of the node.
        pub name: String,
        /// `ready`, `unready`, `starting`, `unreachable` or `down`.
        pub status: String,
    }

    /// Client with a high publish rate.
    pub struct BusyClient {
        /// Client ID.
        pub client_id: String,
        /// Node that has the session.
        pub node: String,
        /// Messages per second from the client.
        pub received_per_second: f64,
        /// Bytes per second from the client.
        pub received_bytes_per_second: f64,
    }

    /// Problem that requires an operator. Its kind and subject identify it, while its title and text may change.
    pub struct Problem {
        /// Short description.
        pub title: String,
        /// Cause and effect of the problem, and a remedy.
        pub text: String,
        /// Link to the dashboard page with details, as path segments: the name of the page, then optionally the item to
        /// select on it, such as a client ID.
        pub page: Vec<String>,
        /// Label of the link to `page`.
        pub action: String,
    } optional {
        /// Category, such as `disk_full`.
        pub kind: Option<String>,
        /// Name of the affected node, client, bridge or other item; empty if there is none.
        pub subject: Option<String>,
        /// True if the problem is a node that was stopped on purpose.
        pub planned_stop: Option<bool>,
        /// For `queue_nearly_full`, `backlog_space_low` and `tenant_quota_reached`: whether there is no room for messages.
        pub full: Option<bool>,
    }

    /// Statistics with one value per second, oldest first.
    pub struct Figures {
        /// Time of the first value in milliseconds since 1970; null if there is none yet.
        pub from: Option<u64>,
        /// Received messages per second.
        pub r#in: Vec<f64>,
        /// Sent messages per second.
        pub out: Vec<f64>,
        /// Number of connected clients.
        pub clients: Vec<u64>,
        /// Median delivery time of the slowest node and kind of recipient; null if no delivery was measured.
        pub p50_ms: Vec<Option<f64>>,
        /// 99th percentile of the delivery time of the slowest node and kind of recipient.
        pub p99_ms: Vec<Option<f64>>,
    }

    /// Statistics of one second.
    #[derive(Copy)]
    pub struct Sample {
        /// Time in milliseconds since 1970.
        pub at: u64,
        /// Received messages per second.
        pub r#in: f64,
        /// Sent messages per second.
        pub out: f64,
        /// Number of connected clients.
        pub clients: u64,
        /// Median delivery time of the slowest node and kind of recipient; null if no delivery was measured.
        pub p50_ms: Option<f64>,
        /// 99th percentile of the delivery time of the slowest node and kind of recipient.
        pub p99_ms: Option<f64>,
    }
}

impl Problem {
    /// Creates a problem that links to a page of the dashboard.
    pub fn new(
        kind: AlarmKind,
        subject: &str,
        title: impl Into<String>,
        text: impl Into<String>,
        page: &[&str],
    ) -> Self {
        let action = match page {
            ["clients", _] => "View client",
            ["clients"] => "View clients",
            ["refused", ..] => "View refusals",
            ["cluster"] => "View cluster",
            ["bridges"] => "View bridges and plugins",
            ["bridges", _, _] => "View dead letters",
            ["queues", _] => "View queue",
            ["queues"] => "View queues",
            ["streams", _] => "View stream",
            ["streams"] => "View streams",
            _ => "View settings",
        };
        Problem {
            kind: Some(kind.as_str().into()),
            subject: Some(subject.into()),
            title: title.into(),
            text: text.into(),
            page: page.iter().map(|part| (*part).to_owned()).collect(),
            action: action.into(),
            planned_stop: None,
            full: None,
        }
    }

    /// Sets whether the subject has no room for messages.
    #[must_use]
    pub fn with_full(mut self, is_full: bool) -> Self {
        self.full = Some(is_full);
        self
    }

    /// Creates a problem with the summary and the remedy of its kind. `facts` consists of whole sentences.
    pub fn from_facts(kind: AlarmKind, subject: &str, facts: &str, page: &[&str]) -> Self {
        let row = kind.row();
        let title = format!("{}: {subject}", row.summary);
        let text = format!("{facts} {}", row.remedy);
        Problem::new(kind, subject, title, text, page)
    }
}

//! Commands for the queues and streams of a running broker.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use dunlin_client::Subscribe;

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Subcommands of `dunlin queues`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum QueuesCommand {
    /// List the queues with their messages, workers and dead letters
    List(ApiOptions),
    /// Show the settings, statistics and workers of a queue
    Show(FeedTarget),
    /// Declare a queue for the whole cluster, and wait until it accepts messages
    Add {
        #[command(flatten)]
        declaration: Declaration,
        #[command(flatten)]
        settings: Box<QueueSettings>,
    },
    /// Change the given settings of a queue. All other settings keep their values
    Set {
        #[command(flatten)]
        modification: Modification,
        #[command(flatten)]
        settings: Box<QueueSettings>,
    },
    /// Delete a queue with its messages and dead letters
    Delete(Deletion),
    /// Delete the messages of a queue, except those that workers are processing
    Purge(Deletion),
    /// List the messages that workers failed to process, oldest first in each partition
    DeadLetters {
        #[command(flatten)]
        queue: FeedTarget,
        /// Maximum number of dead letters to list
        #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Move dead letters to the end of their queue
    Retry(DeadLetterChoice),
    /// Delete dead letters
    Discard {
        #[command(flatten)]
        choice: DeadLetterChoice,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Subcommands of `dunlin streams`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum StreamsCommand {
    /// List the streams with their messages and readers
    List(ApiOptions),
    /// Show the settings, statistics and readers of a stream
    Show(FeedTarget),
    /// Declare a stream for the whole cluster, and wait until it accepts messages
    Add {
        #[command(flatten)]
        declaration: Declaration,
        #[command(flatten)]
        settings: StreamSettings,
    },
    /// Change the given settings of a stream. All other settings keep their values
    Set {
        #[command(flatten)]
        modification: Modification,
        #[command(flatten)]
        settings: StreamSettings,
    },
    /// Delete a stream with its messages
    Delete(Deletion),
    /// Print the stored messages of a stream as JSON Lines
    Export {
        #[command(flatten)]
        stream: FeedTarget,
        /// Only topics that match this filter
        #[arg(short, long, value_name = "FILTER")]
        topic: Option<String>,
        /// First message: a time ago such as 1h, `last` for the last one of each topic, offset:N, a date, an RFC 3339
        /// time, or microseconds since 1970 [default: earliest]
        #[arg(long, value_name = "START", allow_hyphen_values = true)]
        since: Option<String>,
        /// Only messages before a time ago, offset:N, a date, an RFC 3339 time, or microseconds since 1970
        #[arg(long, value_name = "END", allow_hyphen_values = true)]
        until: Option<String>,
    },
}

/// Queue or stream to which a command applies.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct FeedTarget {
    /// Name of the queue or stream
    pub name: String,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Options with which both queues and streams are declared.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Declaration {
    #[command(flatten)]
    pub target: FeedTarget,
    /// Topic filter of the messages to keep. May be repeated
    #[arg(short, long = "topic", value_name = "FILTER", required = true)]
    pub topics: Vec<String>,
    /// Replace all settings if the name exists already. Omitted options are reset to their defaults, which can delete
    /// messages; use `set` to keep their values
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Options with which both queues and streams are changed.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Modification {
    #[command(flatten)]
    pub target: FeedTarget,
    /// Topic filter that replaces all current ones. May be repeated
    #[arg(short, long = "topic", value_name = "FILTER", conflicts_with_all = ["add_topics", "remove_topics"])]
    pub topics: Vec<String>,
    /// Topic filter to add. May be repeated
    #[arg(long = "add-topic", value_name = "FILTER")]
    pub add_topics: Vec<String>,
    /// Topic filter to remove; messages that are already stored are kept. May be repeated
    #[arg(long = "remove-topic", value_name = "FILTER")]
    pub remove_topics: Vec<String>,
    /// Setting to reset to its default, such as max-age. May be repeated
    #[arg(long, value_name = "SETTING")]
    pub unset: Vec<String>,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Queue or stream whose messages a command deletes.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Deletion {
    #[command(flatten)]
    pub target: FeedTarget,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// Settings of a stream. The broker checks them.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct StreamSettings {
    /// Age at which a message is deleted, or `unlimited` [default: 7d]
    #[arg(long, value_name = "DURATION")]
    pub max_age: Option<String>,
    /// Size above which the oldest messages are deleted, or `unlimited` to refuse messages at limits.disk [default: unlimited]
    #[arg(long, value_name = "SIZE")]
    pub max_bytes: Option<String>,
    /// Number of partitions, which spread the load over nodes and threads; can't be changed later [default: 1]
    #[arg(long, value_name = "COUNT")]
    pub partitions: Option<u16>,
    /// Keep messages with the same key in one partition: topic or level:N [default: topic]
    #[arg(long)]
    pub key: Option<String>,
}

/// Settings of a queue. The broker checks them.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct QueueSettings {
    /// Process messages with the same key one after the other: topic, level:N, client_id or property:NAME
    #[arg(long)]
    pub key: Option<String>,
    /// Age at which a waiting message is dropped, such as 12h [default: unlimited]
    #[arg(long, value_name = "DURATION")]
    pub max_age: Option<String>,
    /// Size at which the queue is full, such as 512MiB [default: unlimited]
    #[arg(long, value_name = "SIZE")]
    pub max_bytes: Option<String>,
    /// What happens when the queue is full [default: refuse]
    #[arg(long, value_name = "BEHAVIOUR", value_parser = ["refuse", "drop_new", "drop_oldest"])]
    pub when_full: Option<String>,
    /// Time in which a worker must acknowledge a message [default: 30s]
    #[arg(long, value_name = "DURATION")]
    pub ack_timeout: Option<String>,
    /// Number of failed deliveries after which a message becomes a dead letter [default: 5]
    #[arg(long, value_name = "COUNT")]
    pub max_deliveries: Option<u32>,
    /// Pause before the second delivery of a message, which doubles with each further one [default: 1s]
    #[arg(long, value_name = "DURATION")]
    pub retry_delay: Option<String>,
    /// Longest pause between two deliveries of a message [default: 1m]
    #[arg(long, value_name = "DURATION")]
    pub max_retry_delay: Option<String>,
    /// Maximum number of unacknowledged messages of one worker [default: 64]
    #[arg(long, value_name = "COUNT")]
    pub max_inflight: Option<u16>,
    /// Number of partitions, which spread the load over nodes and threads; can't be changed later [default: 1]
    #[arg(long, value_name = "COUNT")]
    pub partitions: Option<u16>,
}

/// Dead letters to which a command applies.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct DeadLetterChoice {
    #[command(flatten)]
    pub queue: FeedTarget,
    /// IDs of dead letters, as shown by `dunlin queues dead-letters`
    #[arg(value_name = "ID", required_unless_present = "all")]
    pub ids: Vec<String>,
    /// All dead letters of the queue
    #[arg(long, conflicts_with = "ids")]
    pub all: bool,
}

/// Options of `dunlin sub`, including the HTTP API options for looking up a stream.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct SubOptions {
    #[command(flatten)]
    pub subscribe: Subscribe,
    /// Address of the HTTP API, in which --since looks up the stream [default: the local broker's API]
    #[arg(
        long,
        value_name = "HOST:PORT",
        requires = "since",
        help_heading = "Replay"
    )]
    pub admin: Option<String>,
    /// PEM file with the CA of the API's certificate, or with that certificate
    #[arg(long, value_name = "FILE", requires = "since", help_heading = "Replay")]
    pub admin_cafile: Option<PathBuf>,
    /// Admin token with which --since looks up the stream; can also be set with the variable DUNLIN__ADMIN__TOKEN
    #[arg(
        long,
        value_name = "TOKEN",
        requires = "since",
        help_heading = "Replay"
    )]
    pub admin_token: Option<String>,
}

//! Arguments of `dunlin bridges`.

use clap::Args;

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Options of `dunlin bridges`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct BridgesOptions {
    /// Restart this bridge, webhook or connector instead, so that it retries at once
    #[arg(long, value_name = "NAME", group = "action")]
    pub reconnect: Option<String>,
    /// Skip the one message that blocks this bridge, webhook or connector, and keep it as a dead letter
    #[arg(long, value_name = "NAME", group = "action")]
    pub skip: Option<String>,
    /// Delete all queued messages of this bridge, webhook or connector
    #[arg(long, value_name = "NAME", group = "action")]
    pub purge: Option<String>,
    /// List the messages that this bridge, webhook or connector has skipped, oldest first in each partition
    #[arg(long, value_name = "NAME", group = "action")]
    pub dead_letters: Option<String>,
    /// Maximum number of dead letters to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Move dead letters of this bridge, webhook or connector to the end of its queue
    #[arg(long, value_name = "NAME", groups = ["action", "change"], requires = "selection")]
    pub retry: Option<String>,
    /// Delete dead letters of this bridge, webhook or connector
    #[arg(long, value_name = "NAME", groups = ["action", "change"], requires = "selection")]
    pub discard: Option<String>,
    /// IDs of the dead letters for --retry or --discard, as shown by --dead-letters
    #[arg(value_name = "ID", group = "selection", requires = "change", conflicts_with_all = ["reconnect", "skip", "purge", "dead_letters"])]
    pub ids: Vec<String>,
    /// Retry or discard all dead letters
    #[arg(long, group = "selection", requires = "change")]
    pub all: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub api: ApiOptions,
}

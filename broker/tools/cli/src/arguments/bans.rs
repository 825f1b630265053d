//! Commands for the bans of a running broker.

use std::time::Duration;

use clap::{Args, Subcommand};
use dunlin_config::schema::scalar::Scalar;

use super::api::ApiOptions;
use super::confirmation::Confirmation;
use super::operator::ClientConditions;

/// Subcommands of `dunlin bans`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BansCommand {
    /// List the manual and automatic bans of all nodes
    List(ApiOptions),
    /// Disconnect the matching clients on all nodes, and refuse their logins
    Add {
        #[command(flatten)]
        target: BanTarget,
        /// Duration of the ban, such as 30m, 12h or 7d [default: until it is deleted]
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration_seconds)]
        seconds: Option<u32>,
        /// Reason for the ban, shown by `dunlin bans list`
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Lift a manual or automatic ban
    Delete {
        #[command(flatten)]
        target: BanTarget,
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Clients to which a ban applies.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct BanTarget {
    /// Kind of ban; a device is a client ID from one address, and a filter has options such as --property
    #[arg(value_parser = ["client", "user", "address", "device", "filter"])]
    pub kind: String,
    /// Client ID, user name, IP address, CLIENT@ADDRESS for a device, or a filter as `dunlin bans list` shows it
    pub value: Option<String>,
    /// The value is a pattern with * and ?, or a range such as 10.0.0.0/8
    #[arg(long, requires = "value")]
    pub pattern: bool,
    /// The value is exactly one name, even if it contains * or ?
    #[arg(long, requires = "value", conflicts_with = "pattern")]
    pub literal: bool,
    #[command(flatten)]
    pub conditions: Box<ClientConditions>,
}

fn parse_duration_seconds(text: &str) -> Result<u32, &'static str> {
    let duration =
        Duration::from_text(text).ok_or("expected a number with a unit, such as 30m, 12h or 7d")?;
    match u32::try_from(duration.as_secs()) {
        Ok(0) => Err("must be at least 1s"),
        Ok(seconds) => Ok(seconds),
        Err(_) => Err("too long; leave out --for to ban permanently"),
    }
}

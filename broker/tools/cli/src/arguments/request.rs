//! Options of `dunlin request`.

use clap::{Args, value_parser};
use dunlin_api::messages::MAX_REPLY_TIMEOUT_MS;

use super::api::ApiOptions;

/// Options of `dunlin request`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RequestOptions {
    /// Topic to publish to
    pub topic: String,
    /// Message payload [default: empty]
    pub message: Option<String>,
    /// Time to wait for the reply; 0 only publishes
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 10,
        value_parser = value_parser!(u32).range(..=i64::from(MAX_REPLY_TIMEOUT_MS / 1000))
    )]
    pub wait: u32,
    /// QoS. 0: at most once, 1: at least once, 2: exactly once
    #[arg(short, long, default_value_t = 0, value_parser = value_parser!(u8).range(..=2))]
    pub qos: u8,
    /// Topic on which the device replies [default: replies/ and a random ID]
    #[arg(long, value_name = "TOPIC")]
    pub response_topic: Option<String>,
    /// User Property of the message; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = parse_property)]
    pub properties: Vec<(String, String)>,
    #[command(flatten)]
    pub api: ApiOptions,
}

fn parse_property(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

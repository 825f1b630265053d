//! Commands for templates.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

/// Subcommands of `dunlin template`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TemplateCommand {
    /// Show the result of a template for a sample message; needs no broker and sends nothing
    Test(Box<TemplateTest>),
}

/// Options of `dunlin template test`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(group(ArgGroup::new("source").required(true)))]
pub struct TemplateTest {
    /// Template, such as '{"room": "{topic.2}", "celsius": {payload.t}}'
    #[arg(group = "source")]
    pub template: Option<String>,
    /// Read the template from a file
    #[arg(long, group = "source", value_name = "FILE")]
    pub template_file: Option<PathBuf>,
    /// Show the request of this webhook from the configuration
    #[arg(long, group = "source", value_name = "NAME")]
    pub webhook: Option<String>,
    /// Show the result of each template of this connector from the configuration
    #[arg(long, group = "source", value_name = "NAME")]
    pub connector: Option<String>,
    /// Configuration file [default: from the variable DUNLIN_CONFIG, or /etc/dunlin/dunlin.toml]
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["template", "template_file"])]
    pub config: Option<PathBuf>,
    /// Kind of result, which determines the escaping [default: json if the template looks like JSON, or else text]
    #[arg(long = "as", value_name = "KIND", conflicts_with_all = ["webhook", "connector"])]
    pub kind: Option<ResultKind>,
    /// Topic filter whose wildcards are {1}, {2} and {#}
    #[arg(long, conflicts_with_all = ["webhook", "connector"])]
    pub filter: Option<String>,
    /// Show one result for each {item} of an array or object, such as '{payload.readings}'
    #[arg(long, value_name = "ARRAY", conflicts_with_all = ["webhook", "connector"])]
    pub split: Option<String>,
    #[command(flatten)]
    pub sample: SampleOptions,
}

/// Destination of a template's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ResultKind {
    Text,
    Json,
    Topic,
    Url,
    Header,
}

/// Message for which templates are rendered.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(next_help_heading = "Sample message")]
pub struct SampleOptions {
    /// Topic
    #[arg(short, long, default_value = "test")]
    pub topic: String,
    /// Payload [default: empty]
    #[arg(short, long, group = "content", allow_hyphen_values = true)]
    pub message: Option<String>,
    /// Use the bytes of a file as the payload
    #[arg(short, long, group = "content")]
    pub file: Option<PathBuf>,
    /// Use standard input as the payload
    #[arg(short, long, group = "content")]
    pub stdin_file: bool,
    /// Quality of service
    #[arg(short, long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub qos: u8,
    /// Set the RETAIN flag
    #[arg(short, long)]
    pub retain: bool,
    /// User property; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_user_property)]
    pub property: Vec<(String, String)>,
    /// Content Type
    #[arg(long, value_name = "TEXT")]
    pub content_type: Option<String>,
    /// Response Topic
    #[arg(long, value_name = "TOPIC")]
    pub response_topic: Option<String>,
    /// Correlation Data
    #[arg(long, value_name = "TEXT")]
    pub correlation_data: Option<String>,
    /// Client ID of the publisher
    #[arg(short = 'i', long, value_name = "ID", default_value = "test")]
    pub client_id: String,
    /// User name of the publisher [default: anonymous]
    #[arg(short, long, value_name = "NAME")]
    pub username: Option<String>,
    /// Time of the message in milliseconds since 1970 [default: now]
    #[arg(long, value_name = "MILLISECONDS")]
    pub timestamp: Option<u64>,
}

fn parse_user_property(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

//! Command line definition.

mod access;
mod api;
mod audit;
mod backup;
mod bans;
mod bridges;
mod cluster;
mod config;
mod confirmation;
mod diagnose;
mod feeds;
mod hidden_token;
mod import;
mod operator;
mod plugin;
mod plugin_image;
mod request;
mod serve;
#[cfg(windows)]
mod service;
mod sign_ins;
mod template;
mod tenants;
#[cfg(test)]
mod tests;
mod tokens;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use dunlin_client::Publish;
#[cfg(target_os = "linux")]
use dunlin_load::scenario::Scenario;

pub use self::access::{
    AclCommand, ChangeOptions, EmqxHashOptions, GenerateOptions, ListOptions, PasswordOptions,
    ProfileOptions, UserDeleteOptions, UserExportOptions, UserFilter, UserImportOptions,
    UserSetOptions, UsersCommand,
};
pub use self::api::ApiOptions;
pub use self::audit::AuditOptions;
pub use self::backup::{BackupOptions, RestoreOptions};
pub use self::bans::{BanTarget, BansCommand};
pub use self::bridges::BridgesOptions;
pub use self::cluster::ClusterCommand;
pub use self::config::{
    ConfigCommand, ExpectedVersion, ReferenceFormat, SettingsFile, SettingsOptions,
};
pub use self::confirmation::Confirmation;
pub use self::diagnose::{DropFilter, ExplainQuestion};
pub use self::feeds::{
    DeadLetterChoice, Declaration, Deletion, FeedTarget, Modification, QueueSettings,
    QueuesCommand, StreamSettings, StreamsCommand, SubOptions,
};
pub use self::hidden_token::hide_token;
pub use self::import::ImportOptions;
pub use self::operator::{
    ClientColumn, ClientConditions, ClientFilter, ClientState, OperatorCommand,
};
pub use self::plugin::{Deployment, PluginCommand, PluginKind, PluginLanguage};
pub use self::plugin_image::{Packaging, PodStep};
pub use self::request::RequestOptions;
pub use self::serve::{CONFIG_VARIABLE, ServeOptions};
#[cfg(windows)]
pub use self::service::ServiceCommand;
pub use self::sign_ins::SignInsCommand;
pub use self::template::{ResultKind, SampleOptions, TemplateCommand, TemplateTest};
pub use self::tenants::TenantsCommand;
pub use self::tokens::TokensCommand;
use dunlin_process::version;

/// Command line of `dunlin`.
#[derive(Clone, Debug, PartialEq, Parser)]
#[command(
    name = "dunlin",
    version = version::TEXT,
    about = "Dunlin MQTT broker. With no command, starts the broker.",
    args_conflicts_with_subcommands = true,
    after_help = "Every configuration key can also be set with an environment variable, such as DUNLIN__LOGGING__LEVEL=debug."
)]
pub struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: ServeOptions,
}

impl Cli {
    /// Returns the selected command. The default is [`Command::Serve`].
    pub fn into_command(self) -> Command {
        self.command.unwrap_or(Command::Serve(self.serve))
    }
}

/// Subcommand of `dunlin`.
#[derive(Clone, Debug, PartialEq, Subcommand)]
pub enum Command {
    /// Start the broker
    Serve(ServeOptions),
    /// Check the configuration and print the resulting settings
    Check(ServeOptions),
    /// Add, change or delete a user in a password file
    Passwd(PasswdOptions),
    /// Migrate from Mosquitto: the whole service with --install, or a single file
    ImportMosquitto(ImportOptions),
    /// Inspect, scrub or repair stored data
    #[command(subcommand)]
    Store(StoreCommand),
    /// Save the sessions, messages, managed users and settings, and bans of a running broker or cluster in a file
    Backup(BackupOptions),
    /// Verify a backup, and restore it into the data directory of a stopped broker
    Restore(RestoreOptions),
    /// Create and manage a cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// List, add and delete the users of a running broker or cluster
    #[command(subcommand)]
    Users(UsersCommand),
    /// List, add and delete the access rules of a running broker or cluster
    #[command(subcommand)]
    Acl(AclCommand),
    /// List, add and delete bans of client IDs, users, addresses and filters
    #[command(subcommand)]
    Bans(BansCommand),
    /// Create, list and revoke tokens for the API
    #[command(subcommand)]
    Tokens(TokensCommand),
    /// List the people who are signed in through OpenID Connect, and sign them out
    #[command(subcommand)]
    SignIns(SignInsCommand),
    /// Show the usage of tenants, or delete all data of one
    #[command(subcommand)]
    Tenants(TenantsCommand),
    /// Declare and inspect work queues, and handle their dead letters
    #[command(subcommand)]
    Queues(QueuesCommand),
    /// Declare, inspect and export streams, which keep messages for replay
    #[command(subcommand)]
    Streams(StreamsCommand),
    /// Create, build, test and deploy plugins
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// Test the templates of webhooks, connectors and rules with a sample message
    #[command(subcommand)]
    Template(TemplateCommand),
    /// Show and change the settings of a running broker or cluster, and look up keys
    #[command(subcommand)]
    Config(ConfigCommand),
    #[command(flatten)]
    Operator(OperatorCommand),
    /// Print a link to the dashboard of a running broker, which logs the browser in
    Dashboard(ApiOptions),
    /// Live view of a running broker: traffic, clients, nodes and open problems
    Top(ApiOptions),
    /// Live view of topics with their latest messages, or a list with their rates
    Topics {
        /// Show only topics that match this filter
        filter: Option<String>,
        #[command(flatten)]
        list: TopicListOptions,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Show the recent values of a topic, with their times and publishers
    Topic {
        /// Name of the topic
        name: String,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List active and past alarms, with their times
    Alarms {
        /// Only alarms that are still active
        #[arg(long)]
        active: bool,
        /// Maximum number of alarms to list
        #[arg(long, default_value_t = 100, value_name = "COUNT")]
        limit: u16,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Show traffic, clients and latency of up to 24 hours, and outages of nodes
    History {
        /// Time range up to now
        #[arg(long, default_value = "5m", value_parser = ["5m", "1h", "6h", "24h"])]
        range: String,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Explain whether a client can publish to a topic, without publishing
    Explain {
        #[command(flatten)]
        question: ExplainQuestion,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List who changed or exported what, sign-ins and refused API requests, newest first
    Audit(AuditOptions),
    /// List recently refused logins and refused or dropped messages, with the reason
    Drops {
        #[command(flatten)]
        filter: DropFilter,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List bridges, webhooks and connectors with their state, queue and dead letters
    Bridges(BridgesOptions),
    /// Live view of the packets of a client or the messages on a topic
    Trace {
        #[command(flatten)]
        target: TraceTarget,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Save the state of all nodes for a bug report, without secrets or payloads
    Report {
        /// File to create or replace, or - for standard output
        #[arg(default_value = "dunlin-report.json")]
        file: PathBuf,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Publish a message through the HTTP API, and print the reply
    Request(Box<RequestOptions>),
    /// Publish one message, or one per line of the input
    Pub(Box<Publish>),
    /// Subscribe to topics and print received messages
    Sub(Box<SubOptions>),
    /// Benchmark the broker on this machine, including CPU time per message
    #[cfg(target_os = "linux")]
    #[command(subcommand)]
    Bench(Scenario),
    /// Benchmark a broker; needs Linux
    #[cfg(not(target_os = "linux"))]
    Bench {
        #[arg(hide = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run the broker as a Windows service
    #[cfg(windows)]
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Detects when the process of a node ends, and notifies the other nodes. Started by the node
    /// itself.
    #[cfg(all(feature = "cluster", target_os = "linux"))]
    #[command(hide = true)]
    Witness,
    /// Print a shell completion script
    Completions {
        /// Shell
        shell: Shell,
    },
    /// Print the manual page
    Man,
}

/// Packets that `dunlin trace` shows.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct TraceTarget {
    /// Client ID
    #[arg(required_unless_present = "topic")]
    pub client: Option<String>,
    /// Show messages of all clients on topics that match this filter
    #[arg(short, long, conflicts_with = "client")]
    pub topic: Option<String>,
    /// Include payloads
    #[arg(long)]
    pub payloads: bool,
}

/// Shells with completion scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// Enable with: source <(dunlin completions bash)
    Bash,
    /// Install with: dunlin completions zsh > "${fpath[1]}/_dunlin"
    Zsh,
    /// Install with: dunlin completions fish > ~/.config/fish/completions/dunlin.fish
    Fish,
}

/// Commands for data directories.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum StoreCommand {
    /// Verify all checksums and print a summary
    Check {
        /// Data directory
        directory: PathBuf,
    },
    /// Check and repair all files of a running broker or cluster; exits with 1 if damage remains
    Scrub {
        /// Data directory of a stopped broker, to check it without changing it
        #[arg(conflicts_with_all = ["node", "admin", "config"])]
        directory: Option<PathBuf>,
        /// Scrub only this node
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Print sessions, retained messages and messages, one JSON object per line
    Dump {
        /// Data directory
        directory: PathBuf,
        /// Include payloads, encoded in Base64
        #[arg(long)]
        payloads: bool,
    },
    /// Recover the readable data of a damaged store, move the damaged files aside, and list the lost data
    Repair {
        /// Data directory of a stopped broker, or the directory of a replica in it
        directory: PathBuf,
        /// Print the report without changing anything
        #[arg(long)]
        dry_run: bool,
        /// Repair a cluster node even if it has not yet tried to restore its files from replicas
        #[arg(long)]
        force: bool,
    },
}

/// Options of `dunlin passwd`.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct PasswdOptions {
    /// Password file, which is created if missing
    pub file: PathBuf,
    /// User name
    pub user: String,
    /// Delete the user
    #[arg(short = 'D', long)]
    pub delete: bool,
    /// Read the password from the first line of standard input instead of prompting for it
    #[arg(long, conflicts_with = "delete")]
    pub password_stdin: bool,
}

/// Options with which `dunlin topics` prints a list once, instead of a live view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct TopicListOptions {
    /// List retained and recently used topics with their rates and latest values, then exit
    #[arg(long)]
    pub list: bool,
    /// List the topics that contain this text
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// List one level of the topic tree: the first one, or the one below PREFIX
    #[arg(
        long,
        value_name = "PREFIX",
        num_args = 0..=1,
        default_missing_value = "",
        conflicts_with_all = ["filter", "search"]
    )]
    pub tree: Option<String>,
    /// List topics in this order; messages and bytes show the busiest topics first
    #[arg(long, value_parser = ["topic", "messages", "bytes"])]
    pub sort: Option<String>,
    /// List at most this number of topics [default: 100]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
}

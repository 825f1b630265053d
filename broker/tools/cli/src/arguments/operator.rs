//! Commands that manage a running broker.

use clap::{Args, Subcommand, ValueEnum};

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Commands that manage a running broker.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum OperatorCommand {
    /// Show the nodes and their state
    Status(ApiOptions),
    /// Check that a node is ready for clients, and exit with an error if it is not
    Ready {
        /// Wait up to this time for the node to become ready
        #[arg(long, default_value_t = 0, value_name = "SECONDS")]
        wait: u16,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List connected and offline clients with their message rates
    Clients {
        #[command(flatten)]
        filter: ClientFilter,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Show details of a client, including its subscriptions and recent disconnects
    Client {
        /// Client ID
        id: String,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Disconnect a client, which may reconnect
    Disconnect {
        /// Client ID
        id: String,
        /// Also delete its session with all queued messages
        #[arg(long)]
        session: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Delete the queued messages of a client, and keep its session
    Purge {
        /// Client ID
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// List or delete retained messages
    Retained {
        /// Only topics that match this filter
        filter: Option<String>,
        /// Delete the matching retained messages
        #[arg(long, requires = "filter")]
        delete: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Reload the configuration on all nodes
    Reload {
        /// Only check the files, and show what would change
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Gradually redirect the clients of a node to other nodes
    Drain {
        /// Name of the node to drain
        node: String,
        /// End the drain, so that the node accepts clients again
        #[arg(long)]
        resume: bool,
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Filter for the clients that `dunlin clients` lists.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ClientFilter {
    /// Only clients with this text in their client ID or user name
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// Only clients in this state: connected, offline or queued (with queued messages)
    #[arg(long)]
    pub state: Option<String>,
    /// Only clients of the node with this name
    #[arg(long)]
    pub node: Option<String>,
    /// Sort by this column; numbers start with the largest, and `since` with the newest
    #[arg(long, value_name = "COLUMN")]
    pub sort: Option<ClientColumn>,
    /// Reverse the order
    #[arg(long)]
    pub reverse: bool,
    /// Maximum number of clients to list
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    pub limit: usize,
}

/// Column by which `dunlin clients` sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClientColumn {
    /// Messages per second from the client
    In,
    /// Payload bytes per second from the client
    BytesIn,
    /// Messages per second to the client
    Out,
    /// Payload bytes per second to the client
    BytesOut,
    /// Queued messages
    Queued,
    /// Number of subscriptions
    Filters,
    /// Time of the last connect or disconnect
    Since,
    /// Client ID
    Client,
    /// User name
    User,
    /// Node with the client's session
    Node,
}

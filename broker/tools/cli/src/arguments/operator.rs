//! Commands that manage a running broker.

use clap::{Args, Subcommand, ValueEnum};

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Groups of options that clap derives from [`ClientConditions`] and [`ClientState`].
const FILTER_GROUPS: [&str; 2] = ["ClientConditions", "ClientState"];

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
    /// Disconnect a client, or all that match a filter. They may reconnect
    Disconnect {
        /// Client ID
        #[arg(required_unless_present_any = FILTER_GROUPS, conflicts_with_all = FILTER_GROUPS)]
        id: Option<String>,
        #[command(flatten)]
        conditions: Box<ClientConditions>,
        #[command(flatten)]
        state: ClientState,
        /// Also delete the sessions with all queued messages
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

/// Conditions that select clients for lists, bulk actions and bans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct ClientConditions {
    /// Only clients with this text in their client ID or user name
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// Only clients whose ID matches this pattern, with * and ?
    #[arg(long, value_name = "PATTERN")]
    pub client_id: Option<String>,
    /// Only clients with this user name
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Only clients whose user name matches this pattern
    #[arg(long, value_name = "PATTERN")]
    pub user_pattern: Option<String>,
    /// Only clients from this IP address, or from a range such as 10.0.0.0/8
    #[arg(long)]
    pub address: Option<String>,
    /// Only clients whose login or managed user has this attribute; can be repeated
    #[arg(long, value_name = "NAME[=PATTERN]")]
    pub attribute: Vec<String>,
    /// Only clients with this CONNECT property, which presence.properties must select; can be repeated
    #[arg(long, value_name = "NAME[=PATTERN]")]
    pub property: Vec<String>,
}

impl ClientConditions {
    /// Returns the names and values of the API's parameters.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let all = [
            ("search", self.search.as_slice()),
            ("client_id", self.client_id.as_slice()),
            ("user", self.user.as_slice()),
            ("user_pattern", self.user_pattern.as_slice()),
            ("address", self.address.as_slice()),
            ("attribute", self.attribute.as_slice()),
            ("property", self.property.as_slice()),
        ];
        all.into_iter()
            .flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
    }
}

/// Conditions on existing sessions, which can't be part of a ban.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ClientState {
    /// Only clients in this state: connected, offline or queued (with queued messages)
    #[arg(long)]
    pub state: Option<String>,
    /// Only clients that have logged in with the old password of a managed user
    #[arg(long)]
    pub uses_old_password: bool,
    /// Only clients of the node with this name
    #[arg(long)]
    pub node: Option<String>,
}

/// Filter for the clients that `dunlin clients` lists.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ClientFilter {
    #[command(flatten)]
    pub conditions: Box<ClientConditions>,
    #[command(flatten)]
    pub state: ClientState,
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
    /// Messages from the client on its connection
    TotalIn,
    /// Payload bytes from the client on its connection
    TotalBytesIn,
    /// Messages to the client on its connection
    TotalOut,
    /// Payload bytes to the client on its connection
    TotalBytesOut,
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

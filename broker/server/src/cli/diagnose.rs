//! Options of the commands that find out why a client or a message was refused.

use clap::Args;

/// Filter for the entries that `dunlin drops` lists.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct DropFilter {
    /// Only entries with this text in the client ID, user name or address
    #[arg(long, value_name = "TEXT")]
    pub client: Option<String>,
    /// Only entries with this text in the reason, such as "denied" or "password"
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Only entries of the node with this name
    #[arg(long)]
    pub node: Option<String>,
    /// Maximum number of entries, newest first
    #[arg(long, value_name = "COUNT")]
    pub limit: Option<String>,
}

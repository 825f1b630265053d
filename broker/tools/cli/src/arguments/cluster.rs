//! Subcommands of `dunlin cluster`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use dunlin_cluster_runtime::MAX_TOKEN_NODES;

use super::api::ApiOptions;
use super::serve::ServeOptions;

/// Options for a new join token.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct TokenOptions {
    /// Number of nodes that can join with the token
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_TOKEN_NODES)))]
    pub nodes: u16,
}

/// Commands for clusters.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClusterCommand {
    /// Create a cluster with this node, and print the command for others to join
    Init {
        #[command(flatten)]
        token_options: TokenOptions,
        #[command(flatten)]
        options: ServeOptions,
    },
    /// Show the nodes of the cluster and their state
    Status(ApiOptions),
    /// Print a new join token, which is valid for one day
    Token {
        #[command(flatten)]
        token_options: TokenOptions,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Permanently remove nodes from the cluster, after copying their data to the remaining nodes
    Remove {
        /// Names or IDs of the nodes to remove
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Remove nodes even if their persistent sessions and queued messages get lost
        #[arg(long)]
        with_sessions: bool,
        /// Skip the named nodes that are not members of the cluster, instead of failing the removal
        #[arg(long)]
        if_member: bool,
        /// Cancel the removal of nodes whose data is still being copied
        #[arg(long, conflicts_with_all = ["with_sessions", "if_member"])]
        cancel: bool,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Serve the sessions of a lost node from an outdated replica
    Promote {
        /// Name of the node that is down
        node: String,
        /// Promote the replica instead of only showing what may get lost
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// After the permanent loss of most nodes, create a new cluster from this stopped node
    Recover {
        /// Perform the recovery instead of only showing what would be kept
        #[arg(long)]
        yes: bool,
        /// Also take the sessions from the data directory of another stopped node; can be repeated
        #[arg(long, value_name = "DIRECTORY")]
        from: Vec<PathBuf>,
        /// Prepare this node to join the cluster that another surviving node has created
        #[arg(long, conflicts_with = "nodes")]
        rejoin: bool,
        /// Ignore the replica of NODE's sessions, because NODE will rejoin with its own data; can be repeated
        #[arg(long, value_name = "NODE")]
        without: Vec<String>,
        #[command(flatten)]
        token_options: TokenOptions,
        #[command(flatten)]
        options: ServeOptions,
    },
    /// Gradually redirect clients from overloaded nodes to others
    Rebalance(ApiOptions),
    /// Transfer the leadership of the metadata log to another node
    TransferLeader(ApiOptions),
    /// Replace the certificate authority for connections between nodes; with `cluster.secret`, first
    /// restart the nodes with a new secret
    RotateCa {
        /// Time in which the old authority remains trusted; offline nodes must return before it
        /// ends
        #[arg(long, value_name = "TIME", default_value = "7d")]
        overlap: String,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Set the number of nodes that vote on the metadata log: 1, 3 or 5
    Voters {
        /// Number of voters: 1 tolerates no failures, 3 tolerate one, 5 tolerate two
        count: u16,
        #[command(flatten)]
        api: ApiOptions,
    },
}

//! Senders of API requests.

use std::net::SocketAddr;

use dunlin_config::{AdminRole, Secret};

/// Sender of an API request, with the role that defines its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// Name of the caller's token; `None` if the request needed no token.
    pub name: Option<String>,
    /// Token that the caller has sent to this node, so that it can be checked again while the request lasts.
    pub token: Option<Secret>,
    pub role: AdminRole,
    /// Network address that the API request came from.
    pub address: Option<SocketAddr>,
    /// Whether the request comes from another node of the cluster. This node then answers only for itself.
    pub is_node: bool,
}

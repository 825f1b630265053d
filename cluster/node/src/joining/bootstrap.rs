//! Automatic creation of a cluster by nodes with the same secret.
//!
//! ```text
//!  empty directory ──▶ ask every seed ──▶ a member admits this node
//!                         │  ▲
//!                         │  └── a seed does not respond, or another node bootstraps
//!                         └────▶ all seeds are new, and this node is the first of them with data: bootstrap
//! ```
//!
//! No node bootstraps before all seeds have responded, because a seed without a response may belong
//! to an existing cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use dunlin_meta::NodeId;
use dunlin_peer::{
    BoxFuture, CertificateIssuer, CertificateRequest, CertificateResponse, Channel, Identity,
    IssueError, LinkHandler, LinkStream, QuicTransport, Transport, derive_authority,
};
use tokio::time::sleep;

use crate::joining::join::{bootstrap_with, new_node_id, request_join};
use crate::settings::Settings;

/// Interval between attempts to join or create a cluster.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a new node waits before it resolves the names of its seeds. An orchestrator publishes the names
/// shortly after it has started the nodes, and DNS servers cache the response to an earlier query, often for 30
/// seconds.
const NAME_PUBLICATION_DELAY: Duration = Duration::from_secs(3);
/// Interval between log messages about seed nodes that do not respond.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Start of the response that a node without a cluster sends to joining nodes, followed by its
/// temporary ID. Other nodes parse this text, so it must not change.
const NEW_NODE_RESPONSE: &str = "in no cluster yet: ";

/// Separator in [`NEW_NODE_RESPONSE`] between the node's temporary ID and the discriminant of its [`DataBeforeJoining`],
/// which says whether the node already has data.
const NEW_NODE_RESPONSE_DATA_SEPARATOR: &str = ", data ";

/// Kind of data that a node's directory contains before the node is in a cluster. A node with data is preferred as the
/// creator of the cluster, so that the cluster has the existing sessions and users from its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataBeforeJoining {
    /// Sessions, retained messages or users.
    Main = 0,
    /// Additional sessions only. Another node has the deployment's main data, and is preferred as the cluster's
    /// creator.
    Supplement = 1,
    Empty = 2,
}

/// Joins the cluster of all nodes that share this secret, or creates it. `seeds` are the addresses
/// of these nodes, as `host:port`. The directory of the local node must be empty. Waits without a
/// time limit.
///
/// # Errors
/// Returns an error if the secret is too short, the address is in use, or the disk fails.
pub async fn join_or_bootstrap(
    settings: &Settings,
    seeds: &[String],
    secret: &[u8],
    data: DataBeforeJoining,
) -> io::Result<()> {
    let (authority, token) = derive_authority(secret)?;
    let id = new_node_id()?;
    let identity = Identity::generate(&authority, id, SystemTime::now())?;
    let new_node = Arc::new(NewNode(id, data));
    let software = settings.software.clone();
    let quic = QuicTransport::start(
        settings.listen,
        identity,
        new_node.clone(),
        None,
        new_node,
        software,
    )?;
    quic.set_authority(Some(&authority))?;
    let node = settings.node_info(id);
    // Sorted, so that all nodes agree on the first seed.
    let mut seeds = seeds.to_vec();
    seeds.sort_unstable();
    seeds.dedup();
    if seeds.iter().any(|seed| needs_dns(seed)) {
        sleep(NAME_PUBLICATION_DELAY).await;
    }
    let mut last_logged = None;
    let joined = 'attempts: loop {
        let mut responses = BTreeMap::new();
        for seed in dunlin_peer::order_for_connecting(&seeds) {
            match request_join(&settings.directory, seed, &token, &node).await {
                Ok(()) => break 'attempts true,
                Err(error) => {
                    let response = SeedResponse::from_join_error_text(error.to_string());
                    responses.insert(seed.as_str(), response);
                }
            }
        }
        if is_first_of_new_nodes(id, &responses) {
            break false;
        }
        if last_logged.is_none_or(|last_logged: Instant| last_logged.elapsed() > LOG_INTERVAL) {
            let waiting_for = describe_awaited_seeds(&responses);
            let message = "not in a cluster yet, refusing clients until the other nodes in cluster.join respond and admit this one";
            // The first wait is not logged as a warning, because nodes never start at exactly the same time.
            if last_logged.replace(Instant::now()).is_none() {
                tracing::info!(?waiting_for, "{message}");
            } else {
                tracing::warn!(?waiting_for, "{message}");
            }
        }
        sleep(RETRY_INTERVAL).await;
    };
    quic.shut_down().await;
    if !joined {
        tracing::info!(
            "no node in cluster.join belongs to a cluster yet, creating one on this node for the others to join"
        );
        bootstrap_with(&settings.directory, &authority)?;
    }
    Ok(())
}

/// Returns whether the host in `host:port` is a name that a DNS server may have to resolve.
fn needs_dns(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err() && !address.starts_with("localhost:")
}

/// Response of a seed node that has not admitted this node.
enum SeedResponse {
    /// The seed is in no cluster yet. Contains its temporary ID, and the discriminant of the [`DataBeforeJoining`] variant
    /// that says whether it already has sessions or users.
    NewNode(String, u8),
    /// The seed refused this node or does not respond. Contains the reason.
    Failed(String),
}

impl SeedResponse {
    fn from_join_error_text(error: String) -> Self {
        let new_node = error.split_once(NEW_NODE_RESPONSE).and_then(|(_, text)| {
            let (id, data) = text.split_once(NEW_NODE_RESPONSE_DATA_SEPARATOR)?;
            Some(SeedResponse::NewNode(id.into(), data.parse().ok()?))
        });
        new_node.unwrap_or(SeedResponse::Failed(error))
    }

    fn temporary_node_id(&self) -> Option<&str> {
        match self {
            SeedResponse::NewNode(id, _) => Some(id),
            SeedResponse::Failed(_) => None,
        }
    }
}

/// Returns whether this node creates the cluster: no seed is in a cluster yet, and this node is the
/// [`bootstrap_seed`]. Returns false if two addresses belong to the same node, because another seed may
/// then have been missed.
fn is_first_of_new_nodes(id: NodeId, responses: &BTreeMap<&str, SeedResponse>) -> bool {
    let ids: BTreeSet<_> = responses
        .values()
        .filter_map(SeedResponse::temporary_node_id)
        .collect();
    let first = bootstrap_seed(responses).and_then(|seed| responses[seed].temporary_node_id());
    first == Some(&id.to_string()) && ids.len() == responses.len()
}

/// Returns the seed that creates the cluster: the first one among those with the lowest [`DataBeforeJoining`] value, which
/// prefers seeds that already have sessions and users.
fn bootstrap_seed<'a>(responses: &BTreeMap<&'a str, SeedResponse>) -> Option<&'a str> {
    let ranked = responses
        .iter()
        .filter_map(|(seed, response)| match response {
            SeedResponse::NewNode(_, data) => Some((*data, *seed)),
            SeedResponse::Failed(_) => None,
        });
    ranked.min().map(|(_, seed)| seed)
}

/// Returns what this node is waiting for, as text for the log: the errors of seeds, a hint that two
/// addresses belong to the same node, or else the address of the seed that creates the cluster.
fn describe_awaited_seeds(responses: &BTreeMap<&str, SeedResponse>) -> Vec<String> {
    let failed = responses.values().filter_map(|response| match response {
        SeedResponse::Failed(reason) => Some(reason.clone()),
        SeedResponse::NewNode(..) => None,
    });
    let failed: Vec<_> = failed.collect();
    let ids: BTreeSet<_> = responses
        .values()
        .filter_map(SeedResponse::temporary_node_id)
        .collect();
    if !failed.is_empty() {
        failed
    } else if ids.len() < responses.len() {
        vec!["two addresses in cluster.join belong to the same node".into()]
    } else {
        bootstrap_seed(responses)
            .into_iter()
            .map(Into::into)
            .collect()
    }
}

/// Handler of join requests on a node that is in no cluster yet. Refuses each request with the node's temporary ID and
/// the kind of data that the node already has, so that all new nodes can agree on which one creates the cluster.
struct NewNode(NodeId, DataBeforeJoining);

impl CertificateIssuer for NewNode {
    fn issue(&self, _: CertificateRequest) -> BoxFuture<Result<CertificateResponse, IssueError>> {
        let response = format!(
            "{NEW_NODE_RESPONSE}{}{NEW_NODE_RESPONSE_DATA_SEPARATOR}{}",
            self.0, self.1 as u8
        );
        Box::pin(async { Err(response.into()) })
    }
}

/// All methods do nothing, because a node without a cluster has no links to other nodes.
impl LinkHandler for NewNode {
    fn connected(&self, _: NodeId) {}
    fn disconnected(&self, _: NodeId, _: &str) {}
    fn frame_received(&self, _: NodeId, _: Channel, _: Bytes) {}
    fn stream_opened(&self, _: NodeId, _: LinkStream) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn only_names_in_dns_delay_the_first_attempt() {
        let seeds = [
            "dunlin-0.peers:7883",
            "10.0.0.1:7883",
            "[::1]:7883",
            "localhost:7883",
        ];
        assert_eq!(seeds.map(needs_dns), [true, false, false, false]);
    }

    #[test]
    fn a_node_with_data_bootstraps_the_cluster() {
        let new = |number, data| {
            SeedResponse::from_join_error_text(format!("in no cluster yet: {}{data}", id(number)))
        };
        let mut all = BTreeMap::from([("a:1", new(7, ", data 2")), ("b:1", new(5, ", data 1"))]);
        assert!(is_first_of_new_nodes(id(5), &all) && !is_first_of_new_nodes(id(7), &all));
        all.insert("c:1", new(6, ", data 0"));
        assert!(is_first_of_new_nodes(id(6), &all));
    }

    #[test]
    fn only_the_first_node_bootstraps_and_only_if_all_are_new() {
        let new = |number| {
            SeedResponse::from_join_error_text(format!(
                "seed: {NEW_NODE_RESPONSE}{}, data 2",
                id(number)
            ))
        };
        let all = BTreeMap::from([("a:1", new(7)), ("b:1", new(5))]);
        assert!(is_first_of_new_nodes(id(7), &all));
        assert!(!is_first_of_new_nodes(id(5), &all));
        assert_eq!(describe_awaited_seeds(&all), ["a:1"]);
        let failed = SeedResponse::from_join_error_text("b:1: no answer".into());
        let unresponsive = BTreeMap::from([("a:1", new(7)), ("b:1", failed)]);
        assert!(!is_first_of_new_nodes(id(7), &unresponsive));
        assert_eq!(describe_awaited_seeds(&unresponsive), ["b:1: no answer"]);
        assert!(!is_first_of_new_nodes(id(7), &BTreeMap::new()));
        let one = BTreeMap::from([("a:1", new(7)), ("b:1", new(7))]);
        assert!(!is_first_of_new_nodes(id(7), &one));
        assert_eq!(
            describe_awaited_seeds(&one),
            ["two addresses in cluster.join belong to the same node"]
        );
    }
}

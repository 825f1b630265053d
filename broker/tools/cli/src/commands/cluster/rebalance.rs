//! `dunlin cluster rebalance`: spreads clients and their sessions evenly over the nodes.

use std::time::{Duration, Instant};

use dunlin_api::cluster::{NODES, Node, Nodes, SHED, Shed};

use crate::commands::api_client::ApiClient;
use crate::error::Result;

/// The command stops waiting for sessions to move to their clients' nodes when it has seen no progress for this long.
/// If it gave up between two batches of moves, it would disconnect clients that are already on the right node.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Polling interval while sessions move to the nodes that their clients are connected to.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Deviation from the average number of clients, in percent, that is not worth disconnecting clients for.
const TOLERANCE_PERCENT: usize = 5;
/// Average number of clients per node from which the command relies on a load balancer to spread reconnecting clients
/// evenly. With fewer clients, chance dominates, so each node only redirects the clients that it has above the average.
const MIN_CLIENTS_PER_NODE_FOR_EVEN_RECONNECTS: usize = 10;

/// Moves sessions to the nodes that their clients are connected to, and then makes nodes with too many clients redirect
/// some of them.
pub fn rebalance(api: &ApiClient) -> Result<String> {
    let mut nodes = ready_nodes(api)?;
    if let Some(node) = nodes.iter().find(|node| node.relayed > Some(0)) {
        // A client is counted on the node with its session, so sessions must first move to the nodes that their clients
        // are connected to. The broker starts these moves whenever it is asked to redirect clients, so ask it to
        // redirect 0.
        redirect_clients(api, node, 0)?;
        nodes = wait_for_moves(api)?;
    }
    let clients: Vec<_> = nodes.iter().map(|node| node.clients.unwrap_or(0)).collect();
    let Some(keep) = clients_to_keep(&clients) else {
        return Ok("All nodes have a similar number of clients.\n".into());
    };
    let mut output = String::new();
    for (node, clients) in nodes
        .iter()
        .zip(clients)
        .filter(|(_, clients)| *clients > keep)
    {
        let name = &node.name;
        output += &match redirect_clients(api, node, clients - keep)? {
            0 => format!("{name} redirects no clients, because their sessions cannot move now\n"),
            count => format!("{name} redirects {count} clients to other nodes\n"),
        };
    }
    Ok(output)
}

/// Returns the number of clients above which a node redirects its clients, or `None` if the nodes are balanced.
fn clients_to_keep(clients: &[usize]) -> Option<usize> {
    let (fewest, most) = (*clients.iter().min()?, *clients.iter().max()?);
    let average = clients.iter().sum::<usize>().div_ceil(clients.len());
    if average < MIN_CLIENTS_PER_NODE_FOR_EVEN_RECONNECTS {
        return (most > average).then_some(average);
    }
    // A load balancer spreads the redirected clients evenly over all nodes, including their old ones. So if any node is
    // further from the average than the tolerance, every node keeps only as many clients as the emptiest node has.
    let tolerance = (average * TOLERANCE_PERCENT).div_ceil(100);
    (most > average + tolerance || fewest + tolerance < average).then_some(fewest)
}

/// Returns the nodes that accept clients.
fn ready_nodes(api: &ApiClient) -> Result<Vec<Node>> {
    let Nodes { mut nodes, .. } = api.call(NODES)?;
    nodes.retain(|node| node.state == "ready" && node.failover_instance != Some(true));
    Ok(nodes)
}

fn redirect_clients(api: &ApiClient, node: &Node, count: usize) -> Result<usize> {
    let Shed { clients } = api.call(SHED.at(&node.name).at(count))?;
    Ok(clients)
}

/// Waits until the number of clients whose session is on another node stops falling. Returns the ready nodes.
fn wait_for_moves(api: &ApiClient) -> Result<Vec<Node>> {
    let (mut fewest, mut since) = (u64::MAX, Instant::now());
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        let nodes = ready_nodes(api)?;
        let relayed = nodes.iter().filter_map(|node| node.relayed).sum();
        if relayed < fewest {
            (fewest, since) = (relayed, Instant::now());
        }
        if relayed == 0 || since.elapsed() > SETTLE_TIME {
            return Ok(nodes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uneven_nodes_keep_as_many_clients_as_the_emptiest_one_has() {
        assert_eq!(clients_to_keep(&[400, 400, 400, 0]), Some(0));
        assert_eq!(clients_to_keep(&[320, 310, 300, 270]), Some(270));
        assert_eq!(clients_to_keep(&[310, 305, 295, 290]), None);
        assert_eq!(clients_to_keep(&[6, 0, 0]), Some(2));
        assert_eq!(clients_to_keep(&[1, 1, 0]), None);
        assert_eq!(clients_to_keep(&[]), None);
    }
}

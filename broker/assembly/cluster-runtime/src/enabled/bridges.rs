//! Choice of the node that runs a bridge or webhook.

use std::future::pending;
use std::net::SocketAddr;

use dunlin_bridge_runner::placement::BridgePlacement;
use dunlin_os::blocking::LocalFuture;
use dunlin_os::machine;

use super::membership::Cluster;

impl BridgePlacement for Cluster {
    fn wait_until_sessions_are_known(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.wait_until_ready().await.is_ok(),
                None => true,
            }
        })
    }

    fn claim_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.claim_bridge(client_id).await,
                None => true,
            }
        })
    }

    fn host_name_of_failed_node(&self) -> LocalFuture<'_, Option<String>> {
        Box::pin(async move {
            let view = self.node()?.view().await?;
            let state = &view.state;
            let parent = &state.member(state.failover_parent(view.me)?).ok()?.node;
            let store = state.member(view.me).ok()?.store;
            let host_name = machine::hostname();
            let inferred = state.preferred_owner(store).and_then(|failed| {
                infer_host_name(
                    possible_host_names(&failed.node.name, &failed.node.addresses),
                    possible_host_names(&parent.name, &parent.addresses),
                    &host_name,
                )
            });
            Some(inferred.map_or(host_name, str::to_owned))
        })
    }

    fn let_other_nodes_run_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            if let Some(node) = self.node() {
                node.let_other_nodes_run_bridge(client_id).await;
            }
        })
    }

    fn wait_until_bridge_must_move<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.moves().wait_until_bridge_must_move(client_id).await,
                None => pending().await,
            }
        })
    }

    fn unpin_bridge_session(&self, client_id: &str) {
        self.node()
            .inspect(|node| node.moves().unpin_bridge_session(client_id));
    }

    fn wait_until_move_has_ended<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            if let Some(node) = self.node() {
                dunlin_node::wait_until_session_moved_away(node, client_id).await;
            }
        })
    }

    fn is_permanent_owner_of_local_sessions(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => dunlin_node::is_permanent_owner_of_local_sessions(node).await,
                None => true,
            }
        })
    }
}

/// Returns the parts of a member's record that are its host name by default: the host in its last address, unless it
/// has `cluster.advertise`, and its name, unless it has `cluster.name`.
fn possible_host_names<'a>(name: &'a str, addresses: &'a [String]) -> [Option<&'a str>; 2] {
    let last = addresses.last();
    let named = last.filter(|address| address.parse::<SocketAddr>().is_err());
    let host_and_port = named.and_then(|address| address.rsplit_once(':'));
    [host_and_port.map(|(host, _)| host), Some(name)]
}

/// Selects one of the [`possible_host_names`] of another node. Nodes are usually configured alike, so it is the one that
/// is right for the node on this machine.
fn infer_host_name<'a>(
    of_other: [Option<&'a str>; 2],
    of_own: [Option<&str>; 2],
    own_host_name: &str,
) -> Option<&'a str> {
    let mut pairs = of_other.into_iter().zip(of_own);
    pairs.find_map(|(other, own)| other.filter(|_| own == Some(own_host_name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_name_of_a_node_is_inferred_from_its_address_or_name() {
        // Names and last addresses of the failed node and of the node on the host `b`.
        for (failed, own, expected) in [
            (("one", "a:1"), ("two", "b:1"), Some("a")),
            (("a-two", "a:2"), ("b", "b:1"), Some("a")),
            (("a", "a.mqtt.svc:1"), ("b", "b.mqtt.svc:1"), Some("a")),
            (("a", "[fd00::1]:1"), ("b", "b:1"), Some("a")),
            (("one", "10.0.0.1:1"), ("two", "10.0.0.2:1"), None),
        ] {
            let failed_addresses = [failed.1.to_owned()];
            let own_addresses = [own.1.to_owned()];
            let of_failed = possible_host_names(failed.0, &failed_addresses);
            let of_own = possible_host_names(own.0, &own_addresses);
            assert_eq!(
                infer_host_name(of_failed, of_own, "b"),
                expected,
                "{failed:?}"
            );
        }
    }
}

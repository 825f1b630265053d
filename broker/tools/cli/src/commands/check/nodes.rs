//! Checks that a cluster can bear a rolling restart, for the job that runs before an upgrade of the Helm chart.
//!
//! The settings are environment variables, because the chart also runs the previous image, which rejects new options.

use std::env;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

use crate::commands::api_client::ApiClient;
use crate::commands::api_endpoint::ApiEndpoint;
use crate::commands::output::print;
use crate::error::{Error, Result, bail};

/// Admin addresses of the nodes, in the order of their pods and separated by spaces.
const NODES_VARIABLE: &str = "DUNLIN_CHECK_NODES";
/// Certificate of the nodes, in case their admin addresses have TLS. The file may be missing.
const CAFILE_VARIABLE: &str = "DUNLIN_CHECK_NODES_CAFILE";
/// Value of the chart that skips this check, for the error message.
const OVERRIDE_VARIABLE: &str = "DUNLIN_CHECK_NODES_OVERRIDE";

/// State of one node.
enum NodeState {
    Ready,
    /// The host name is unknown, because the pod doesn't exist or has no machine.
    Absent,
    Unready(Error),
}

/// Asks the nodes in `DUNLIN_CHECK_NODES` whether they are ready. Does nothing without this variable.
///
/// # Errors
/// A node is down, so the restart of another one could take the majority away.
pub fn check() -> Result<()> {
    let Ok(addresses) = env::var(NODES_VARIABLE) else {
        return Ok(());
    };
    let cafile = env::var_os(CAFILE_VARIABLE).map(PathBuf::from);
    let cafile = cafile.filter(|file| file.exists());
    let nodes: Vec<_> = addresses
        .split_whitespace()
        .map(|address| (address, probe(address, cafile.as_deref())))
        .collect();
    let value = env::var(OVERRIDE_VARIABLE).unwrap_or_default();
    print(judge(&nodes, &value)?)
}

fn probe(address: &str, cafile: Option<&Path>) -> NodeState {
    if address.to_socket_addrs().is_err() {
        return NodeState::Absent;
    }
    let ask = |cafile| ApiClient::without_token(ApiEndpoint::parse(address, cafile)?).readiness();
    // Without access to the running pods, as in Argo CD, the chart cannot know whether they use TLS.
    let answer = match (ask(None), cafile) {
        (Err(plain), Some(_)) => {
            ask(cafile).map_err(|tls| Error::new(format_args!("{plain}\n  with TLS: {tls}")))
        }
        (answer, _) => answer,
    };
    answer.map_or_else(NodeState::Unready, |_| NodeState::Ready)
}

/// Returns the line to print if the nodes may restart. `value` is the value of the chart that allows it in any case.
fn judge(nodes: &[(&str, NodeState)], value: &str) -> Result<&'static str> {
    let is_ready = |(_, state): &(&str, NodeState)| matches!(state, NodeState::Ready);
    if !nodes.iter().any(is_ready) {
        return Ok("warning: no node is ready or reachable, so the restart is not checked\n");
    }
    // The last pods may be new. Kubernetes restarts no other pod before they are ready.
    let mut existing = nodes;
    while let [earlier @ .., (_, NodeState::Absent)] = existing {
        existing = earlier;
    }
    let mut problems = String::new();
    for (address, state) in existing {
        match state {
            NodeState::Ready => {}
            NodeState::Absent => problems += &format!("  {address} has no running pod\n"),
            NodeState::Unready(error) => problems += &format!("  {error}\n"),
        }
    }
    if !problems.is_empty() {
        bail!(
            "not all nodes are ready, so restarting the others could take the majority away:\n{problems}\
             Repair these nodes first. If this upgrade is the repair, repeat it with the value {value}"
        );
    }
    Ok("The running nodes are ready for a restart.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges nodes that are ready (`r`), absent (`a`) or unready (`u`).
    fn judge_letters(letters: &str) -> Result<&'static str> {
        let node = |letter| match letter {
            'r' => ("pod", NodeState::Ready),
            'a' => ("pod", NodeState::Absent),
            _ => ("pod", NodeState::Unready(Error::new("refused"))),
        };
        judge(&Vec::from_iter(letters.chars().map(node)), "allow=1")
    }

    #[test]
    fn a_node_that_is_down_prevents_the_restart_of_the_others() {
        for letters in ["urr", "rur", "rru", "arr", "rar", "urraa"] {
            let error = judge_letters(letters).expect_err(letters).to_string();
            assert!(error.ends_with("allow=1"), "{error}");
        }
    }

    #[test]
    fn installations_new_nodes_and_clusters_that_are_down_pass() {
        for letters in ["rrr", "aaa", "rrraa", "u", "uua"] {
            judge_letters(letters).expect(letters);
        }
    }
}

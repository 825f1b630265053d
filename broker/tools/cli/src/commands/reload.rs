//! `dunlin reload`: reloads the configuration files of all nodes.

use dunlin_api::operations::{CHECK_RELOAD, NodeReloaded, RELOAD, Reloaded};

use super::api_client::ApiClient;
use super::output::{cell, missing_nodes};
use crate::arguments::ApiOptions;
use crate::error::Result;

/// Runs `dunlin reload`, and prints the result of each node.
///
/// # Errors
/// The broker cannot be reached, or a node has refused its configuration.
pub fn reload(options: &ApiOptions, dry_run: bool) -> Result<()> {
    let operation = if dry_run { CHECK_RELOAD } else { RELOAD };
    let (_, answer) = ApiClient::new(options)?.attempt(operation)?;
    if answer.json.get("nodes").is_some() {
        answer.show(options, |reloaded: Reloaded| {
            let nodes = reloaded.nodes.iter().map(|node| describe(node, dry_run));
            String::from_iter(nodes) + &missing_nodes("result", &reloaded.missing)
        })?;
    }
    answer.unless_error().map(drop)
}

fn describe(node: &NodeReloaded, dry_run: bool) -> String {
    let name = cell(&node.node);
    if node.error.is_some() {
        return format!("{name}: refused, keeps its configuration\n");
    }
    let (state, verb) = if dry_run {
        ("valid", "would change")
    } else {
        ("reloaded", "changed")
    };
    let mut lines = String::new();
    for change in &node.changed {
        lines += &format!("  {verb}: {}\n", cell(change));
    }
    for change in node.plugins.iter().flatten() {
        lines += &format!("  {verb}: plugin {}\n", cell(change));
    }
    for change in node.pending_restart.iter().flatten() {
        lines += &format!("  changes after a restart: {}\n", cell(change));
    }
    if lines.is_empty() {
        return format!("{name}: {state}, the settings have not changed\n");
    }
    format!("{name}: {state}\n{lines}")
}

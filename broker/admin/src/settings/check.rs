//! Checks new settings on all reachable nodes before they are committed.

use std::collections::BTreeMap;

use dunlin_api::settings::{NodeSettings, SettingsCandidate};
use dunlin_config::PluginSchemas;
use dunlin_config::managed::ManagedSettings;
use dunlin_control::files_lack_majority;
use dunlin_text::display::split_instance_name;
use hyper::StatusCode;
use serde_json::json;
use tokio::task::spawn_local;

use super::plugin_warnings::{AccessPlugin, access_plugins};
use super::status::{self, UNREACHABLE};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer, Reply};
use crate::peers::request::{CHANGE_TIMEOUT, NodeRequest};
use crate::route::NoContent;

const TOO_SLOW: &str = "no result in time; if the node is compiling a large plugin, it keeps the code, so repeat the change later";

/// Result of a successful check.
pub struct Checked {
    pub nodes: Vec<NodeSettings>,
    /// Schemas of the new plugins.
    pub schemas: PluginSchemas,
    /// New plugins that decide about access.
    pub access_plugins: Vec<AccessPlugin>,
}

/// Returns why the managed settings cannot be changed through this node.
pub fn reason_settings_are_read_only(admin: &Admin) -> Option<&'static str> {
    if !admin.catalog.is_writable() {
        Some(
            "managed settings are stored in data_dir, which this broker does not use because of store = \"memory\"",
        )
    } else if !admin.config.running().current.config.managed.enabled {
        Some(
            "managed settings are turned off by `managed.enabled = false`; edit the configuration file instead",
        )
    } else {
        None
    }
}

pub fn expect_writable(admin: &Admin) -> Answer<()> {
    reason_settings_are_read_only(admin).map_or(Ok(()), |reason| {
        Err(reply::error(StatusCode::FORBIDDEN, reason))
    })
}

/// Returns the response for invalid settings.
pub fn refusal(error: impl ToString) -> Reply {
    reply::error(StatusCode::UNPROCESSABLE_ENTITY, &error.to_string())
}

/// Has each reachable node fetch the files of `next`, compile its plugins and run their test cases.
///
/// # Errors
/// An error response, if any of these nodes fails.
pub async fn check_on_all_nodes(
    call: &Call,
    next: &ManagedSettings,
    dry_run: bool,
) -> Answer<Checked> {
    let admin = &call.admin;
    let mut nodes = status::of_all_nodes(admin, 0).await;
    // Failover instances get the settings and their files from their node.
    nodes.retain(|node| split_instance_name(&node.node).is_none());
    let reachable: Vec<_> = nodes
        .iter()
        .filter(|node| node.state != UNREACHABLE)
        .map(|node| node.node.as_str())
        .collect();
    let current = admin.catalog.settings.wanted();
    if files_lack_majority(&current, next, reachable.len(), nodes.len()) {
        let what = format!(
            "new files need a majority of the nodes, but only these respond: {}",
            reachable.join(", ")
        );
        return Err(reply::error(StatusCode::SERVICE_UNAVAILABLE, &what));
    }
    let candidate = SettingsCandidate {
        settings: next.values().clone(),
        dry_run,
    };
    let request = NodeRequest::post(
        &call.caller,
        "/api/v1/settings/check".into(),
        &json!(candidate),
    );
    // In its own task, the check holds its turn until the compiler has finished, even after a timeout.
    let own = spawn_local({
        let admin = admin.clone();
        let next = next.clone();
        async move { check_on_this_node(&admin, &next, dry_run).await }
    });
    let others = request.send_to_some(&admin.cluster, |name| reachable.contains(&name));
    let (own, (replies, silent)) = tokio::join!(tokio::time::timeout(CHANGE_TIMEOUT, own), others);
    let own = own
        .ok()
        .and_then(Result::ok)
        .unwrap_or_else(|| Err(TOO_SLOW.into()));

    let mut failures = Vec::from_iter(own.clone().err().map(|error| (admin.name.clone(), error)));
    for reply in replies.iter().filter(|reply| !reply.status.is_success()) {
        failures.push((
            reply.node.clone(),
            reply.error().unwrap_or_else(|| reply.status.to_string()),
        ));
    }
    failures.extend(silent.into_iter().map(|node| (node, TOO_SLOW.into())));
    let Some((schemas, access_plugins)) = own.ok().filter(|_| failures.is_empty()) else {
        return Err(refusal(describe_failures(&failures)));
    };
    for node in nodes.iter_mut().filter(|node| node.state != UNREACHABLE) {
        node.state = "valid".into();
        node.error = None;
        node.ignored.clear();
    }
    Ok(Checked {
        nodes,
        schemas,
        access_plugins,
    })
}

pub async fn check_for_node(call: &Call, candidate: SettingsCandidate) -> Answer<NoContent> {
    if !call.caller.is_node {
        return Err(reply::error(
            StatusCode::FORBIDDEN,
            "only nodes use this route; send the change to settings?dry_run=true",
        ));
    }
    let next = ManagedSettings::try_from(candidate.settings).map_err(refusal)?;
    check_on_this_node(&call.admin, &next, candidate.dry_run)
        .await
        .map_err(refusal)?;
    Ok(NoContent)
}

async fn check_on_this_node(
    admin: &Admin,
    next: &ManagedSettings,
    dry_run: bool,
) -> Result<(PluginSchemas, Vec<AccessPlugin>), String> {
    let running = admin.config.running();
    let progress = &admin.catalog.settings;
    running
        .current
        .check_ownership(&progress.wanted(), next)
        .map_err(|error| error.to_string())?;
    let links = running.current.check_links(&progress.wanted(), next);
    links.map_err(|error| error.to_string())?;
    admin.prune_uploads(next).await;
    let plugins = admin.check_configuration(&running.current, next).await?;
    if !dry_run {
        progress.record_check(next.clone());
    }
    Ok((plugins.schemas(), access_plugins(&plugins)))
}

/// Lists each error once, with the nodes that have reported it.
fn describe_failures(failures: &[(String, String)]) -> String {
    let mut nodes_by_error = BTreeMap::<_, Vec<_>>::new();
    for (node, error) in failures {
        nodes_by_error.entry(error).or_default().push(node.as_str());
    }
    let mut text = String::from("the check has failed, so nothing was changed");
    for (error, mut nodes) in nodes_by_error {
        nodes.sort_unstable();
        text += &format!("\n{}: {error}", nodes.join(", "));
    }
    text
}

//! Checks new settings on all reachable nodes before they are committed.

use std::collections::BTreeMap;
use std::rc::Rc;

use dunlin_api::settings::{CHECK, NodeSettings, SettingsCandidate};
use dunlin_api::{Error, ErrorCode};
use dunlin_cluster_runtime::Member;
use dunlin_config::PluginSchemas;
use dunlin_config::managed::ManagedSettings;
use dunlin_reconciler::files_lack_majority;
use tokio::task::spawn_local;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::plugin_warnings::{AccessPlugin, access_plugins};
use super::status::{self, UNREACHABLE};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer, Reply};
use crate::peers::replies::NodeReply;
use crate::peers::request::{BoxError, CHANGE_TIMEOUT, NodeRequest};
use crate::route::NoContent;

/// Reason why a node has not accepted the settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Refused(String),
    #[error(
        "no result in time; if the node is compiling a large plugin, it keeps the code, so repeat the change later"
    )]
    TooSlow,
    #[error(
        "the node stopped responding during the check; see its log, and whether it has enough memory to compile the plugins"
    )]
    NodeLost,
}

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
        Err(reply::error(ErrorCode::Forbidden, reason))
    })
}

/// Returns the response for invalid settings.
pub fn refusal(error: impl ToString) -> Reply {
    reply::error(ErrorCode::InvalidSettings, &error.to_string())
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
    let (mut nodes, reachable_members) = nodes_to_check(admin).await;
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
        return Err(reply::error(ErrorCode::Unavailable, &what));
    }
    let candidate = SettingsCandidate {
        settings: next.values().clone(),
        dry_run,
    };
    let request = NodeRequest::on_behalf_of(&call.caller, CHECK.request().body(&candidate));
    let own = check_in_task(admin, next.clone(), dry_run);
    let others = request.fetch_from_each(&admin.cluster, reachable_members);
    let (own, others) = tokio::join!(timeout(CHANGE_TIMEOUT, own), others);
    let own = own.map_or(Err(Failure::TooSlow), |checked| {
        checked.map_err(Failure::Refused)
    });

    let mut failures = Vec::from_iter(own.clone().err().map(|error| (admin.name.clone(), error)));
    for (member, reply) in others {
        failures.extend(failure_of(reply).map(|failure| (member.name, failure)));
    }
    let Some((schemas, access_plugins)) = own.ok().filter(|_| failures.is_empty()) else {
        let error = describe_failures(&failures);
        return Err(reply::with_json(reply::status_of(error.code), &error));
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

/// Returns the state of each node, and the other nodes that are reachable. Leaves out failover instances, which get the
/// settings and their files from their node.
async fn nodes_to_check(admin: &Admin) -> (Vec<NodeSettings>, Vec<Member>) {
    let mut nodes = Vec::new();
    let cluster = admin.cluster.brief_status().await.unwrap_or_default();
    let own = cluster.nodes.iter().find(|member| member.this);
    if own.is_none_or(|own| !own.failover_instance) {
        nodes.push(status::of_this_node(admin, 0));
    }
    let mut reachable = Vec::new();
    for (member, node) in status::of_other_members(admin, 0).await {
        if member.is_failover_instance {
            continue;
        }
        if node.state != UNREACHABLE {
            reachable.push(member);
        }
        nodes.push(node);
    }
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    (nodes, reachable)
}

pub async fn check_for_node(call: &Call, candidate: SettingsCandidate) -> Answer<NoContent> {
    if !call.caller.is_node {
        return Err(reply::error(
            ErrorCode::Forbidden,
            "only nodes use this route; send the change to settings?dry_run=true",
        ));
    }
    let next = ManagedSettings::try_from(candidate.settings).map_err(refusal)?;
    check_in_task(&call.admin, next, candidate.dry_run)
        .await
        .map_err(refusal)?;
    Ok(NoContent)
}

/// Checks settings in a separate task, which holds its turn until the compiler has finished, even if the request has ended.
async fn check_in_task(
    admin: &Rc<Admin>,
    next: ManagedSettings,
    dry_run: bool,
) -> Result<(PluginSchemas, Vec<AccessPlugin>), String> {
    let admin = admin.clone();
    let task = spawn_local(async move { check_on_this_node(&admin, &next, dry_run).await });
    task.await.map_err(|error| error.to_string())?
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

/// Returns why another node has not accepted the settings.
fn failure_of(reply: Result<NodeReply, BoxError>) -> Option<Failure> {
    match reply {
        Ok(reply) if reply.status.is_success() => None,
        Ok(reply) => {
            let message = reply.error().unwrap_or_else(|| reply.status.to_string());
            Some(Failure::Refused(message))
        }
        Err(error) if error.is::<Elapsed>() => Some(Failure::TooSlow),
        // A repeated change would leave this node out, and commit the plugin that may have ended it.
        Err(_) => Some(Failure::NodeLost),
    }
}

/// Lists each error once, with the nodes that have reported it.
fn describe_failures(failures: &[(String, Failure)]) -> Error {
    let mut nodes_by_error = BTreeMap::<_, Vec<_>>::new();
    for (node, error) in failures {
        nodes_by_error.entry(error).or_default().push(node.as_str());
    }
    let mut text = String::from("the check has failed, so nothing was changed");
    for (error, mut nodes) in nodes_by_error {
        nodes.sort_unstable();
        text += &format!("\n{}: {error}", nodes.join(", "));
    }
    if failures
        .iter()
        .any(|(_, failure)| *failure != Failure::TooSlow)
    {
        return Error::new(ErrorCode::InvalidSettings, text);
    }
    Error {
        checking: failures.iter().map(|(node, _)| node.clone()).collect(),
        ..Error::new(ErrorCode::CheckUnfinished, text)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::io;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_check_is_only_unfinished_if_no_node_has_refused() {
        let mut failures = vec![("one".to_owned(), Failure::TooSlow)];
        let slow = describe_failures(&failures);
        assert_eq!(slow.code, ErrorCode::CheckUnfinished);
        assert_eq!(slow.checking, ["one"]);
        failures.push(("two".into(), Failure::Refused("invalid".into())));
        assert_eq!(
            describe_failures(&failures).code,
            ErrorCode::InvalidSettings
        );
    }

    #[tokio::test]
    async fn only_a_timeout_asks_to_repeat_the_change() {
        let waited = timeout(Duration::ZERO, pending::<()>()).await;
        let elapsed = waited.expect_err("it never ends");
        assert_eq!(failure_of(Err(elapsed.into())), Some(Failure::TooSlow));
        let reset = io::Error::from(io::ErrorKind::ConnectionReset);
        assert_eq!(failure_of(Err(reset.into())), Some(Failure::NodeLost));
    }
}

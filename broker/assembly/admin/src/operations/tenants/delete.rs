//! `DELETE tenants/{name}`: deletes all data of a tenant in the whole cluster.
//!
//! The tenant must have left the configuration, so that its clients can't add data meanwhile. All nodes repeat their
//! [part](super::erase) until it finds nothing. Users come last, because they keep the tenant known after a failure.

use std::collections::BTreeSet;

use dunlin_api::ErrorCode;
use dunlin_api::tenants::{DELETE, LIST, TenantDeleted, Tenants};
use dunlin_catalog::edit::Edit;
use dunlin_managed::catalog::leftovers;
use dunlin_topic::tenant;

use super::erase;
use crate::access::change;
use crate::access::status::Scope;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer, Reply};
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;
use crate::tokens;

pub async fn delete(call: &Call) -> Answer<TenantDeleted> {
    let admin = &call.admin;
    let name = call.text("name").unwrap_or_default();
    if !tenant::is_name(name) {
        return Err(reply::not_found(
            "no tenant has this name: names consist of letters, digits, - and _",
        ));
    }
    if admin
        .config
        .running()
        .current
        .config
        .tenants
        .iter()
        .any(|tenant| tenant.name == name)
    {
        return Err(still_configured(name, &admin.name));
    }
    if call.caller.is_node {
        return erase::erase_tenant_on_this_node(admin, name)
            .await
            .map_err(|cause| unavailable(&cause));
    }
    let is_known = check_nodes_and_find_tenant(admin, name).await?;
    // Without tenants, `pi@home` is an ordinary user name.
    let has_users = is_known || admin.router.tenants().configured_count() > 0;
    let data = erase::data_of(admin, name);
    let erased = data
        .delete(async || erase_on_all_nodes(call, name).await)
        .await;
    let mut deleted = erased.map_err(|cause| {
        unavailable(&format!(
            "the tenant {name} is only partly deleted: {cause}; delete it again"
        ))
    })?;
    deleted.warnings = warnings(admin, name);
    tokens::delete_of_tenant(call, name).await?;
    delete_access(call, name, has_users, &mut deleted).await?;
    tracing::warn!(
        tenant = name,
        users = deleted.users,
        sessions = deleted.sessions,
        retained_messages = deleted.retained_messages,
        "tenant deleted by an operator"
    );
    Ok(deleted)
}

/// Checks that all nodes are up and can delete the tenant. Returns whether any node knows the tenant.
async fn check_nodes_and_find_tenant(admin: &Admin, name: &str) -> Answer<bool> {
    let refuse = |cause: String| unavailable(&format!("nothing was deleted: {cause}"));
    let request = NodeRequest::from_this_node(LIST);
    let (replies, mut missing) = request.send_to_all(&admin.cluster).await;
    admin
        .catalog
        .check_available()
        .map_err(|error| refuse(error.to_string()))?;
    let mut is_known = admin.unconfigured_tenants().contains(name);
    for reply in replies {
        let Some(Tenants { tenants, .. }) = reply.parse() else {
            missing.push(reply.node);
            continue;
        };
        match tenants.iter().find(|tenant| tenant.name == name) {
            Some(tenant) if tenant.configured => return Err(still_configured(name, &reply.node)),
            found => is_known = is_known || found.is_some(),
        }
    }
    if !missing.is_empty() {
        let nodes = missing.join(", ");
        return Err(refuse(format!(
            "no response from {nodes}; start or remove nodes that are down, and try again"
        )));
    }
    Ok(is_known)
}

/// Has each node delete its part, and returns what they have found.
async fn erase_on_all_nodes(call: &Call, name: &str) -> Result<Vec<TenantDeleted>, String> {
    let admin = &call.admin;
    let request = NodeRequest::on_behalf_of(&call.caller, DELETE.at(name));
    let (own, (replies, missing)) = tokio::join!(
        erase::erase_tenant_on_this_node(admin, name),
        request.send_to_all(&admin.cluster)
    );
    if !missing.is_empty() {
        return Err(format!("no response from {} in time", missing.join(", ")));
    }
    replies.iter().map(parse_node_result).chain([own]).collect()
}

fn parse_node_result(reply: &NodeReply) -> Result<TenantDeleted, String> {
    reply.parse().ok_or_else(|| {
        let error = reply.error().unwrap_or_else(|| reply.status.to_string());
        format!("node {}: {error}", reply.node)
    })
}

/// Deletes the managed users and rules of the tenant, and its entry in the list of tenants.
async fn delete_access(
    call: &Call,
    name: &str,
    has_users: bool,
    deleted: &mut TenantDeleted,
) -> Answer<()> {
    let admin = &call.admin;
    let catalog = admin.catalog.current();
    let is_own = |user: &&str| has_users && erase::is_user_of(admin, user, name);
    let users = BTreeSet::from_iter(catalog.user_names().filter(is_own).map(String::from));
    let all_rules = catalog.rules();
    let with_rules = all_rules.values().filter_map(|rule| rule.user.as_deref());
    let scope = Scope::of(admin);
    let mut rules = leftovers::plan_rule_removal(
        &scope.policies,
        with_rules.filter(is_own).map(String::from).collect(),
    );
    rules.tenant = Some(name.into());
    deleted.users = users.len() as u64;
    deleted.rules = all_rules
        .values()
        .filter(|rule| rules.contains(rule))
        .count() as u64;
    if deleted.users + deleted.rules == 0 && !catalog.tenants().names.contains(name) {
        return Ok(());
    }
    change::catalog_to_change(call, scope.reason_access_is_read_only()).await?;
    let name = name.into();
    let (_, change) =
        change::commit(call, &Edit::DeleteTenant { name, users, rules }, |_| Ok(())).await?;
    if !change.missing.is_empty() {
        let nodes = change.missing.join(", ");
        deleted.warnings.push(format!(
            "The deletion of users and rules is not yet in effect on {nodes}."
        ));
    }
    Ok(())
}

/// Describes the definitions and password files that still name the tenant. Operators have to change them.
fn warnings(admin: &Admin, name: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for feed in admin.feeds.feeds.catalog().values() {
        if feed
            .topics
            .iter()
            .any(|filter| tenant::of(filter.as_str()) == Some(name))
        {
            warnings.push(format!(
                "The topics of {} still name the tenant. Change or delete it.",
                feed.id
            ));
        }
    }
    let policies = admin.listeners.borrow().policies();
    let mut files = policies
        .iter()
        .filter_map(|(_, policy)| policy.password_file());
    if files.any(|(_, passwords)| {
        passwords
            .file()
            .users()
            .any(|user| erase::is_user_of(admin, user, name))
    }) {
        warnings.push(format!(
            "A password file still has users named USER@{name}. Remove them: on a broker without tenants, they are ordinary users."
        ));
    }
    if admin
        .config
        .running()
        .current
        .config
        .admin
        .tenants()
        .contains(name)
    {
        warnings.push("`admin.tokens` or `admin.oidc.roles` still name the tenant. Remove these entries, or they apply to the next tenant of this name.".into());
    }
    warnings
}

fn still_configured(name: &str, node: &str) -> Reply {
    reply::conflict(&format!(
        "the tenant {name} is in `[[tenants]]` of node {node}, so its clients could add new data: remove it there on all nodes, \
         and reload them; for a managed tenant, run `dunlin config unset tenants.{name}`"
    ))
}

fn unavailable(what: &str) -> Reply {
    reply::error(ErrorCode::Unavailable, what)
}

//! Warnings about the clients of tenants that a change removes.

use std::collections::BTreeSet;

use dunlin_api::tenants::{LIST, Tenants};
use dunlin_config::managed::ManagedSettings;

use super::check::refusal;
use super::objects::shorten;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::peers::request::NodeRequest;
use crate::tenant_state;

/// Returns a sentence for each tenant that the change from `stored` to `next` removes, with its clients on all nodes.
pub async fn for_removal(
    admin: &Admin,
    stored: &ManagedSettings,
    next: &ManagedSettings,
) -> Answer<Vec<String>> {
    let removed = removed_tenants(admin, stored, next)?;
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    let request = NodeRequest::from_this_node(LIST);
    let (replies, mut missing) = request.send_to_all_stores(&admin.cluster).await;
    let mut parts = tenant_state::all(admin);
    for reply in replies {
        match reply.parse::<Tenants>() {
            Some(listed) => parts.extend(listed.tenants),
            None => missing.push(reply.node),
        }
    }
    let mut warnings = Vec::new();
    for name in removed {
        let own = parts.iter().filter(|part| part.name == name);
        let clients: u64 = own.map(|part| part.connections).sum();
        let noun = if clients == 1 { "client" } else { "clients" };
        let mut warning = format!("removing the tenant {name} disconnects {clients} {noun}");
        if !missing.is_empty() {
            warning += &format!(", and those on {}", missing.join(", "));
        }
        warning += &format!("; its data stays until `dunlin tenants delete {name}`");
        warnings.push(warning);
    }
    shorten(&mut warnings);
    Ok(warnings)
}

fn removed_tenants(
    admin: &Admin,
    stored: &ManagedSettings,
    next: &ManagedSettings,
) -> Answer<BTreeSet<String>> {
    let managed = stored.within("tenants");
    let kept = next.index();
    let keys = managed.objects().into_iter().map(|(key, _)| key);
    let gone = keys.filter(|key| kept.get(key).is_none());
    let mut removed = BTreeSet::from_iter(gone.map(|key| key.name().to_owned()));
    if !removed.is_empty() {
        // The configuration file can have a tenant of the same name.
        let current = &admin.config.running().current;
        let merged = current.with_managed(next, admin.uploads().directory());
        let tenants = merged.map_err(refusal)?.config.tenants;
        removed.retain(|name| tenants.iter().all(|tenant| tenant.name != *name));
    }
    Ok(removed)
}

//! Targets of bans by filter, and warnings about those that cannot work.

use std::sync::Arc;

use dunlin_connection::{BanFilter, BanTarget, ClientFilter};
use dunlin_router::EventDetails;
use dunlin_topic::tenant;

use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::tenant_scope;

/// Logs the bans on properties that `presence.properties` doesn't select.
#[derive(Default)]
pub struct UnselectedProperties {
    /// Value of the setting for which the bans were checked.
    checked: Option<Vec<String>>,
}

impl UnselectedProperties {
    /// Checks the bans, unless the setting is the same as at the last check.
    pub fn log_after_change(&mut self, admin: &Admin) {
        let bans = admin.admissions.bans();
        let running = admin.config.running();
        let selected = &running.current.config.presence.properties;
        if !bans.has_filters() || self.checked.as_ref() == Some(selected) {
            return;
        }
        self.checked = Some(selected.clone());
        let active = bans.list(admin.router.now().wall);
        let mut broken = active
            .iter()
            .filter_map(|(target, _)| Some((target, warning(admin, target)?)));
        if let Some((target, cause)) = broken.next() {
            let count = 1 + broken.count();
            tracing::warn!(
                count,
                example = target.to_string(),
                cause,
                "bans on CONNECT properties have no effect; see `dunlin bans list`"
            );
        }
    }
}

/// Returns why a ban doesn't keep clients out on this node.
pub fn warning(admin: &Admin, target: &BanTarget) -> Option<String> {
    let BanTarget::Filter(filter) = target else {
        return None;
    };
    let running = admin.config.running();
    let selected = &running.current.config.presence.properties;
    let mut names = filter.conditions().properties().iter().map(|it| &it.name);
    let name = names.find(|name| !EventDetails::selects(selected, name))?;
    Some(format!(
        "This ban has no effect on node {}: add {name:?} to presence.properties",
        admin.name
    ))
}

/// Returns the conditions of a ban whose value is a pattern or a range of addresses.
pub fn of_pattern(kind: &str, value: &str) -> Answer<ClientFilter> {
    let conditions = match (kind, value.rsplit_once('@')) {
        ("client", _) => ClientFilter::new([("client_id", value)]),
        ("user", _) => ClientFilter::new([("user_pattern", value)]),
        ("address", _) => ClientFilter::new([("address", value)]),
        ("device", Some((id, from))) => ClientFilter::new([("client_id", id), ("address", from)]),
        _ => {
            let what = "value: not a pattern with an address; example: pump-*@192.0.2.0/24";
            return Err(reply::bad_request(what));
        }
    };
    conditions.map_err(|error| reply::bad_request(&format!("value: {error}")))
}

/// Returns the target of the caller's ban with these conditions. That of a tenant is limited to its clients.
pub fn target_for(call: &Call, conditions: ClientFilter) -> Answer<BanTarget> {
    let filter = BanFilter::new(call.caller.tenant.as_deref(), conditions);
    let filter = filter.map_err(|error| reply::bad_request(&error.to_string()))?;
    Ok(BanTarget::Filter(Arc::new(filter)))
}

/// Refuses a tenant's pattern that no client ID of the tenant can match, because it lacks their prefix.
pub fn check_tenant_prefix(call: &Call, conditions: &ClientFilter) -> Answer<()> {
    let Some((own, pattern)) = call.caller.tenant.as_deref().zip(conditions.client_id()) else {
        return Ok(());
    };
    if tenant::client_id(own, "").starts_with(pattern.prefix()) {
        return Ok(());
    }
    tenant_scope::check_name(&call.caller, pattern.as_str())
}

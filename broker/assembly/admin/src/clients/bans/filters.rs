//! Targets of bans by filter, and warnings about those that cannot work.

use std::collections::BTreeSet;
use std::sync::Arc;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_connection::{BanFilter, BanTarget, ClientFilter};
use dunlin_topic::tenant;

use crate::call::Call;
use crate::clients::labels::KeptLabels;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::tenant_scope;

/// Returns the problem that bans don't keep clients out on this node.
pub fn ineffective(admin: &Admin) -> Option<Problem> {
    let bans = admin.admissions.bans();
    if !bans.has_filters() {
        return None;
    }
    let running = admin.config.running();
    let kept = KeptLabels::new(admin, &running.current.config.presence);
    let mut labels = BTreeSet::new();
    bans.for_each_active(admin.router.now().wall, |target, _| {
        if let BanTarget::Filter(filter) = target {
            labels.extend(kept.required(filter.conditions()));
        }
    });
    let label = labels.first()?;
    let text = format!(
        "Bans name {label}, which the broker doesn't keep. Add it to {}, or delete the bans that `dunlin bans list` marks.",
        label.setting()
    );
    Some(admin.problem(AlarmKind::BansIneffective, "Bans have no effect", text))
}

/// Returns why a ban doesn't keep clients out on this node.
pub fn warning(admin: &Admin, kept: &KeptLabels<'_>, target: &BanTarget) -> Option<String> {
    let BanTarget::Filter(filter) = target else {
        return None;
    };
    let label = kept.missing(filter.conditions())?;
    Some(format!(
        "This ban misses clients on node {}: add {label} to {}",
        admin.name,
        label.setting()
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

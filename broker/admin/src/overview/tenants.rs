//! The problems that a tenant has reached a quota, or is not configured.

use dunlin_api::overview::Problem;
use dunlin_config::TenantConfig;

use crate::context::Admin;

/// Returns a problem for each tenant whose messages or new clients are refused.
pub fn find(admin: &Admin) -> Vec<Problem> {
    let running = admin.config.running();
    let configured = running.current.config.tenants.iter();
    let full = configured.filter_map(|tenant| check(admin, tenant));
    let missing = admin.unconfigured_tenants();
    missing
        .iter()
        .map(|name| not_configured(name))
        .chain(full)
        .collect()
}

fn not_configured(name: &str) -> Problem {
    let text = format!(
        "The tenant {name} has users or data, but is not configured, so its clients are refused. Add [[tenants]] with \
         name = \"{name}\" on all nodes. If the tenant is gone for good, delete its users, sessions, retained messages, queues and streams. \
         One that a restore has found only in queues is forgotten once you have added and removed it."
    );
    Problem::new(
        "tenant_not_configured",
        name,
        format!("The tenant {name} is not configured"),
        text,
        &["tenants", name],
    )
}

fn check(admin: &Admin, tenant: &TenantConfig) -> Option<Problem> {
    let (name, account) = (&tenant.name, admin.router.tenants().account(&tenant.name));
    let (local, remote) = (account.local(), account.remote());
    // A fleet may fill its quota exactly.
    let refuses = |used: u64, limit: Option<u32>| {
        account.refused_connections.get() > 0 && limit.is_some_and(|it| used >= it.into())
    };
    let text = if tenant
        .max_stored_bytes
        .is_some_and(|it| account.stored_bytes() >= it.0)
    {
        "max_stored_bytes, so its retained messages and those above QoS 0 are refused. Connect or purge its clients with long \
         queues, delete retained messages, or raise the quota."
    } else if refuses(
        local.connections + remote.connections,
        tenant.max_connections,
    ) {
        "max_connections, so further clients are refused. Disconnect clients, or raise the quota."
    } else if refuses(local.sessions + remote.sessions, tenant.max_sessions) {
        "max_sessions, so new persistent sessions are refused. Delete unused sessions, or raise the quota."
    } else {
        return None;
    };
    let text = format!("The tenant {name} has reached {text}");
    Some(Problem::new(
        "tenant_quota_reached",
        name,
        "A tenant has reached a quota",
        text,
        &["tenants", name],
    ))
}

//! Quotas and usage of the tenants on this node.

use std::collections::BTreeMap;

use dunlin_api::tenants::Tenant;
use dunlin_config::TenantConfig;
use dunlin_router::TenantAccount;

use crate::context::Admin;

/// Returns the configured tenants and those that still have stored data, sorted by name.
pub fn all(admin: &Admin) -> Vec<Tenant> {
    let (running, accounts) = (admin.config.running(), admin.router.tenants());
    let mut tenants = BTreeMap::new();
    for name in admin.unconfigured_tenants() {
        tenants.insert(name, None);
    }
    tenants.extend(
        running
            .current
            .config
            .tenants
            .iter()
            .map(|it| (it.name.as_str().into(), Some(it))),
    );
    tenants
        .into_iter()
        .map(|(name, config)| describe(&name, config, &accounts.account(&name)))
        .collect()
}

fn describe(name: &str, config: Option<&TenantConfig>, account: &TenantAccount) -> Tenant {
    Tenant {
        name: name.into(),
        configured: config.is_some(),
        connections: account.connections.get(),
        sessions: account.sessions.get(),
        queued_bytes: account.queued_bytes.get(),
        stream_bytes: account.stream_bytes.get(),
        buffered_bytes: account.buffered_bytes.get(),
        states: account.states.get(),
        state_bytes: account.state_bytes.get(),
        retained_messages: account.retained_messages.get(),
        retained_bytes: account.retained_bytes.get(),
        received: account.received.get(),
        received_bytes: account.received_bytes.get(),
        sent: account.sent.get(),
        sent_bytes: account.sent_bytes.get(),
        throttled: account.throttled.get(),
        refused_connections: account.refused_connections.get(),
        refused_messages: account.refused_messages.get(),
        max_connections: config.and_then(|it| it.max_connections).map(u64::from),
        max_sessions: config.and_then(|it| it.max_sessions).map(u64::from),
        max_stored_bytes: config.and_then(|it| it.max_stored_bytes).map(|size| size.0),
        messages_per_second: config.and_then(|it| it.messages_per_second).map(u64::from),
        bytes_per_second: config.and_then(|it| it.bytes_per_second).map(|size| size.0),
    }
}

//! Rate limits and quotas of tenants.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use dunlin_connection::{RateLimit, RateRule, RateScope, TenantQuotas};
use dunlin_router::Router;

use crate::{ByteSize, Config, ListenerConfig};

pub fn message_rate(per_second: Option<u32>) -> Option<RateLimit> {
    NonZeroU32::new(per_second?).map(|per_second| RateLimit { per_second })
}

pub fn byte_rate(per_second: Option<ByteSize>) -> Option<RateLimit> {
    message_rate(per_second.map(|size| u32::try_from(size.0).unwrap_or(u32::MAX)))
}

/// Returns the entries of `[[rate_limits]]` that apply to a listener.
pub fn rate_rules(config: &Config, listener: &ListenerConfig) -> Vec<RateRule> {
    let entries = config.rate_limits.iter().enumerate();
    let matching =
        entries.filter(|(_, it)| it.listener.is_empty() || it.listener == listener.label());
    let rules = matching.map(|(number, entry)| RateRule {
        number,
        user: (!entry.user.is_empty()).then(|| entry.user.as_str().into()),
        scope: match entry.per {
            crate::RateScope::Client => RateScope::Client,
            crate::RateScope::User => RateScope::User,
            crate::RateScope::Total => RateScope::Total,
        },
        limits: [
            entry.messages_per_second.map(message_rate),
            entry.bytes_per_second.map(byte_rate),
        ],
    });
    rules.collect()
}

/// Gives the router the configured tenants with their `max_stored_bytes`.
pub fn configure_tenants(router: &Router, config: &Config) {
    let tenants = config.tenants.iter();
    let quotas = tenants.map(|tenant| (&*tenant.name, tenant.max_stored_bytes.map(|size| size.0)));
    router.tenants().set_configured_tenants(quotas);
}

pub fn tenant_quotas(config: &Config) -> BTreeMap<String, TenantQuotas> {
    let quotas = config.tenants.iter().map(|tenant| {
        let quotas = TenantQuotas {
            connections: tenant.max_connections.map(u64::from),
            sessions: tenant.max_sessions.map(u64::from),
            rates: [
                message_rate(tenant.messages_per_second),
                byte_rate(tenant.bytes_per_second),
            ],
        };
        (tenant.name.clone(), quotas)
    });
    quotas.collect()
}

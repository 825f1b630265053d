//! The problems that a tenant is near a quota, has reached one, or is not configured.

use std::collections::BTreeSet;

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_config::TenantConfig;
use dunlin_queues::{Definition, FeedId, FeedKind};
use dunlin_router::{TenantAccount, remedy_for_full_queue, shell_arguments};
use dunlin_text::display::format_bytes;
use dunlin_topic::tenant;

use super::census;
use crate::context::Admin;

/// Maximum number of declared queues that a problem names.
const MAX_NAMED: usize = 3;
/// Percentage of `max_stored_bytes` above which a tenant is reported.
const LOW_STORAGE_PERCENT: u64 = 90;

/// Returns a problem for each tenant whose messages or new clients are refused, or soon will be.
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
         name = \"{name}\" on all nodes. If the tenant is gone for good, run `dunlin tenants delete {}` while all \
         nodes are up.",
        shell_arguments(&[name])
    );
    let title = format!("The tenant {name} is not configured");
    problem(AlarmKind::TenantNotConfigured, name, title, text)
}

fn check(admin: &Admin, tenant: &TenantConfig) -> Option<Problem> {
    let (name, account) = (&tenant.name, admin.router.tenants().account(&tenant.name));
    let (local, remote) = (account.local(), account.remote());
    // A tenant that uses exactly its quota has no problem, so report a limit only after a client was refused.
    let refuses = |used: u64, limit: Option<u32>| {
        account.refused_connections.get() > 0 && limit.is_some_and(|it| used >= it.into())
    };
    let mut details = String::new();
    let text = if account.is_full() {
        details = describe_largest_quota_use(admin, name, &account).unwrap_or_default();
        "max_stored_bytes, so its retained messages and those above QoS 0 are refused. Connect its clients or workers, purge long \
         queues, delete retained messages, or raise the quota."
    } else if account.is_full_of_tombstones() {
        "max_stored_bytes with cleared retained topics, so retained messages on new topics are refused. Wait until all nodes have \
         been up for two minutes, or raise the quota."
    } else if refuses(
        local.connections + remote.connections,
        tenant.max_connections,
    ) {
        "max_connections, so further clients are refused. Disconnect clients, or raise the quota."
    } else if refuses(local.sessions + remote.sessions, tenant.max_sessions) {
        "max_sessions, so new persistent sessions are refused. Delete unused sessions, or raise the quota."
    } else {
        return low_storage(name, &account);
    };
    let text = format!("The tenant {name} has reached {text}{details}");
    let title = format!("The tenant {name} has reached a quota");
    let is_full = account.is_full() || account.is_full_of_tombstones();
    Some(problem(AlarmKind::TenantQuotaReached, name, title, text).with_full(is_full))
}

fn low_storage(name: &str, account: &TenantAccount) -> Option<Problem> {
    let quota = account.quota()?;
    let used = account.stored_bytes();
    (used.saturating_mul(100) > quota.saturating_mul(LOW_STORAGE_PERCENT)).then(|| {
        let kind = AlarmKind::TenantStorageLow;
        let [used, quota] = [used, quota].map(format_bytes);
        let text = format!(
            "The tenant {name} uses {used} of {quota}. {}",
            kind.row().remedy
        );
        let title = format!("The tenant {name} is near its storage quota");
        problem(kind, name, title, text)
    })
}

fn problem(kind: AlarmKind, name: &str, title: String, text: String) -> Problem {
    Problem {
        action: "View tenant".into(),
        ..Problem::new(kind, name, title, text, &["tenants", name])
    }
}

/// Returns a sentence, with a leading space, that says what takes up most of a tenant's storage quota on this node: its
/// retained messages, one of its sessions, or its messages in declared queues.
fn describe_largest_quota_use(
    admin: &Admin,
    name: &str,
    account: &TenantAccount,
) -> Option<String> {
    let sessions = census::current(admin).of_tenant(name);
    let in_queues = account.queued_bytes.get().saturating_sub(sessions.bytes);
    let mut parts = vec![(
        account.retained_bytes.get(),
        "its retained messages".to_owned(),
    )];
    if let Some((bytes, client_id)) = sessions.largest {
        let remedy = remedy_for_full_queue(&client_id);
        parts.push((bytes, format!("the session {client_id} ({remedy})")));
    }
    let queues = queues_of(admin, name);
    if !queues.is_empty() {
        parts.push((
            in_queues,
            format!("its messages and dead letters in {}", queues.join(" or ")),
        ));
    }
    let (bytes, part) = parts.into_iter().max().filter(|(bytes, _)| *bytes > 0)?;
    Some(format!(
        " Largest part: {part}, with {}.",
        format_bytes(bytes)
    ))
}

/// Names the declared queues on this node that can take messages of a tenant.
fn queues_of(admin: &Admin, name: &str) -> Vec<String> {
    let takes_tenant = |definition: &Definition| {
        let filters = definition.topics.iter().map(|filter| filter.as_str());
        let mut of_tenants = filters.filter(|filter| filter.starts_with(tenant::PREFIX));
        // A filter with a wildcard in place of the tenant name matches the topics of all tenants.
        of_tenants.any(|filter| tenant::of(filter).is_none_or(|other| other == name))
    };
    let catalog = admin.feeds.feeds.catalog();
    let mut hosted = BTreeSet::from_iter(admin.feeds.feeds.hosted().iter().map(FeedId::whole));
    hosted.retain(|id| {
        id.kind() == FeedKind::Queue && catalog.get(id).is_none_or(|known| takes_tenant(known))
    });
    let mut names = Vec::from_iter(hosted.iter().take(MAX_NAMED).map(ToString::to_string));
    if hosted.len() > MAX_NAMED {
        names.push("other queues".into());
    }
    names
}

//! Checks that keep a tenant's changes of users and rules from affecting others. They pass for all other callers.

use dunlin_api::access::RuleRecord;
use dunlin_auth::PasswordHash;
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::MAX_RULES;
use dunlin_catalog::rules::rule_record;
use dunlin_topic::{TopicFilter, tenant};

use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::{self, OwnUsers, shares};

/// Refuses a valid hash that would delay the logins of others, because all logins share a few threads.
pub fn check_hash_cost(caller: &Caller, hash: &str) -> Result<(), String> {
    if caller.is_limited() && PasswordHash::parse(hash).is_ok_and(|hash| hash.is_expensive()) {
        return Err(
            "is too expensive to verify for the user of a tenant or of the role users: set a new password".into(),
        );
    }
    Ok(())
}

/// Returns whether the caller may see and delete a managed rule.
pub fn owns_rule(caller: &Caller, users: &OwnUsers, rule: &RuleRecord) -> bool {
    let is_for_own_user = rule.user.as_ref().is_some_and(|user| users.contains(user));
    !users.is_limited() || is_for_own_user && !names_foreign_feed(caller, &rule.topic)
}

/// Refuses a rule that would not belong to the caller's tenant.
pub fn check_rule_names(call: &Call, rule: &RuleRecord) -> Answer<()> {
    let Some(own) = &call.caller.tenant else {
        return Ok(());
    };
    let Some(user) = &rule.user else {
        return Err(tenant_scope::refusal(
            own,
            "each rule must name one of its users",
        ));
    };
    OwnUsers::of(call).check(user)?;
    if rule.topic.starts_with(tenant::PREFIX) {
        return Err(tenant_scope::refusal(
            own,
            "rules name topics as its clients use them, without $tenant/",
        ));
    }
    if names_foreign_feed(&call.caller, &rule.topic) {
        return Err(tenant_scope::refusal(
            own,
            &format!("its queues and streams are named {own}.NAME"),
        ));
    }
    Ok(())
}

/// Checks whether the caller may add a rule to the existing ones.
pub fn check_new_rule(call: &Call, base: &Catalog, rule: &RuleRecord) -> Answer<()> {
    let Some(tenant) = &call.caller.tenant else {
        return Ok(());
    };
    let policies = call.admin.listeners.borrow().policies();
    let policies = policies
        .iter()
        .filter(|(_, policy)| policy.uses_managed_rules());
    let files = policies.filter_map(|(_, policy)| policy.acl_file());
    let configured = files
        .flat_map(|file| file.rules())
        .map(|(_, rule)| rule_record(rule));
    let mut existing = base.rules().into_values().chain(configured);
    if existing.any(|other| overrides(rule, &other)) {
        let what = "the broker's operator denies some of these topics to all clients, so choose a narrower filter";
        return Err(tenant_scope::refusal(tenant, what));
    }
    let users = OwnUsers::of(call);
    let own = base
        .rules()
        .into_values()
        .filter(|rule| owns_rule(&call.caller, &users, rule));
    shares::check_objects(
        "managed rules",
        own.count() + 1,
        base.rule_count() + 1,
        MAX_RULES,
    )
    .map_err(|what| reply::conflict(&what))
}

/// Returns whether a rule for a user allows something that `other` denies to all clients. The user's rule would win.
pub fn overrides(rule: &RuleRecord, other: &RuleRecord) -> bool {
    let is_opposite = matches!(
        (rule.access.as_str(), other.access.as_str()),
        ("read" | "readwrite", "deny" | "deny-read")
            | ("write" | "readwrite", "deny" | "deny-write")
    );
    if other.clients != "all" || !is_opposite {
        return false;
    }
    let denied = without_placeholders(&other.topic);
    match [&rule.topic, &denied].map(|topic| TopicFilter::new_bounded(topic, usize::MAX)) {
        [Ok(allowed), Ok(denied)] => allowed.overlaps(denied),
        _ => true,
    }
}

/// Returns a filter that matches the topics of a pattern for any user name and client ID.
pub fn without_placeholders(pattern: &str) -> String {
    let levels = pattern.split('/').map(|level| {
        let has_placeholder = level.contains("%u") || level.contains("%c");
        if has_placeholder { "+" } else { level }
    });
    Vec::from_iter(levels).join("/")
}

/// Returns whether a rule decides who may consume a queue or stream that doesn't have the name of the caller's tenant.
fn names_foreign_feed(caller: &Caller, topic: &str) -> bool {
    let name = topic
        .strip_prefix("$queue/")
        .or_else(|| topic.strip_prefix("$stream/"));
    name.is_some_and(|name| !tenant_scope::owns_feed_name(caller, name))
}

//! `acl`: lists access rules, and creates and deletes managed ones.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::ErrorCode;
use dunlin_api::access::{AccessChanged, CONFIRM, Rule, RuleCreated, RuleRecord, Rules};
use dunlin_auth::{AccessPolicy, looks_like_all_users, mount_point_advice, placeholder_advice};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::Edit;
use dunlin_catalog::rules::rule_record;
use dunlin_listeners::listeners_with_acl_file;
use dunlin_queues::topic_warning;

use super::change;
use super::listing::Listing;
use super::status::Scope;
use super::{tenant_checks, token_checks};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::{self, OwnUsers};

pub async fn page(call: &Call) -> Answer<Rules> {
    let mut page = Listing::respond(call, list).await?;
    if let [only] = &mut page.rules[..]
        && call.caller.is_limited()
    {
        let catalog = call.admin.catalog.current();
        let effect = Scope::for_caller(call).effect_of_deleting_last_rule(&catalog);
        only.locked = effect.map(|_| true);
    }
    Ok(page)
}

fn list(listing: &Listing) -> Rules {
    let policies = policies_of_user(listing);
    let files = policies.iter().filter_map(|policy| policy.acl_file());
    let files = files.filter_map(|file| Some((file.path()?.display().to_string(), file)));
    let files: BTreeMap<_, _> = files.collect();
    let configured = files.iter().flat_map(|(path, file)| {
        let rules = file.rules();
        rules.map(move |(line, rule)| (Some(path.as_str()), line, rule_record(rule)))
    });
    let mut managed = listing.catalog.rules();
    managed.retain(|_, rule| token_checks::shows_rule(&listing.caller, &listing.own_users, rule));
    let has_own_files = !policies.is_empty() && !policies.iter().any(|it| it.uses_managed_rules());
    if listing.applies_to.is_some() && has_own_files {
        managed.clear();
    }
    let managed = managed.into_iter().map(|(id, rule)| (None, id, rule));
    let found = managed.chain(configured).filter(|(_, _, rule)| {
        listing.matches(&rule.topic) || rule.user.as_ref().is_some_and(|it| listing.matches(it))
    });
    let found = found.filter(|(_, _, rule)| {
        listing.applies_to.is_none() || rule.user == listing.applies_to || rule.clients == "all"
    });
    let found = found.map(|(file, number, rule)| {
        let key = format!("{} {number:010}", file.unwrap_or_default());
        (key, (file, number, rule))
    });
    let (rules, page) = listing.page(found.collect());
    let rules = rules.map(|(file, number, rule)| Rule {
        id: file.is_none().then_some(number),
        managed: file.is_none(),
        file: file.map(Into::into),
        line: file.map(|_| number),
        clients: rule.clients,
        user: rule.user,
        access: rule.access,
        topic: rule.topic,
        locked: None,
    });
    let rules = rules.collect();
    Rules { rules, page }
}

/// Returns the policies of the listeners on which the user of the request can log in, or else all policies.
fn policies_of_user(listing: &Listing) -> Vec<&AccessPolicy> {
    let mut policies = Vec::from_iter(listing.policies());
    let Some(user) = &listing.applies_to else {
        return policies;
    };
    let is_managed = listing.catalog.has_user(user);
    let has_user = |policy: &AccessPolicy| {
        policy.has_file_user(user) || is_managed && policy.uses_managed_users()
    };
    // The broker has no list of the names in certificates, or of those that plugins admit.
    if policies.iter().any(|policy| has_user(policy)) {
        policies.retain(|policy| has_user(policy) || !policy.has_passwords());
    }
    policies
}

pub async fn create(call: &Call, rule: RuleRecord) -> Answer<RuleCreated> {
    tenant_checks::check_rule_names(call, &rule)?;
    token_checks::check_rule_names(&call.caller, &rule)?;
    let edit = Edit::CreateRule(rule.clone());
    let scope = Scope::for_caller(call);
    change::catalog_to_change(call, scope.reason_rules_cannot_be_created()).await?;
    let check = |base: &Catalog| {
        token_checks::check_rule(call, base, &rule)?;
        tenant_checks::check_new_rule(call, base, &rule)?;
        require_confirmation(call, scope.effect_of_creating_first_rule(base))
    };
    let (base, change) = change::commit(call, &edit, check).await?;
    let others = BTreeSet::from_iter(base.rules().into_values());
    let warnings = warnings_for_new_rule(call, &scope, &base, &others, &rule);
    Ok(RuleCreated {
        change,
        id: base.last_rule_id() + 1,
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

/// Returns the reasons why a new rule may not work as intended, with the users of `catalog` and next to the rules `others`.
pub fn warnings_for_new_rule(
    call: &Call,
    scope: &Scope,
    catalog: &Catalog,
    others: &BTreeSet<RuleRecord>,
    rule: &RuleRecord,
) -> Vec<String> {
    let user = rule.user.as_deref();
    let short_name = user
        .filter(|_| call.caller.tenant.is_none())
        .and_then(|user| call.admin.short_name_warning(user));
    let unmanaged = user.filter(|user| !catalog.has_user(user));
    let warning = unmanaged.and_then(|user| advice_for_unmanaged_user(scope, user));
    let mut warnings = Vec::from_iter(short_name.or(warning));
    warnings.extend(advice_for(call, others, rule));
    warnings.extend(typing_advice(&rule.topic));
    warnings
}

/// Returns advice if the topic filter of a rule or token looks like a typing error.
pub fn typing_advice(filter: &str) -> Option<String> {
    topic_warning(filter).map(|warning| format!("Possible typing error: {warning}."))
}

fn advice_for_unmanaged_user(scope: &Scope, user: &str) -> Option<String> {
    if looks_like_all_users(user) {
        return Some(format!(
            "{user:?} is compared as a user name: for all clients, use `--all`, or set `clients` to \"all\"."
        ));
    }
    scope.lacks_user(user).then(|| {
        format!(
            "No such user: {user:?}. The rule has no effect until a client logs in with this name."
        )
    })
}

/// Returns advice if the topic of a new rule can't work as its author has intended.
fn advice_for(call: &Call, others: &BTreeSet<RuleRecord>, rule: &RuleRecord) -> Option<String> {
    let advice = placeholder_advice(&rule.topic, rule.clients == "all");
    // The clients of a tenant are behind no listener's mount point.
    if advice.is_some() || call.caller.tenant.is_some() {
        return advice;
    }
    let config = &call.admin.config.running().current.config;
    let listeners = listeners_with_acl_file(config, config.access.acl_file.as_deref());
    let mount_points: Vec<_> = listeners
        .iter()
        .map(|listener| &*listener.mount_point)
        .collect();
    let exists = |topic: &str| {
        let wanted = RuleRecord {
            topic: topic.into(),
            ..rule.clone()
        };
        others.contains(&wanted)
    };
    mount_point_advice(&rule.topic, rule.access == "deny", &mount_points, exists)
}

pub async fn delete(call: &Call) -> Answer<AccessChanged> {
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_access_is_read_only()).await?;
    let id: u32 = call.number("rule").unwrap_or_default();
    // Rules never change, and their IDs are not reused, so this check stays true until the commit.
    let is_visible = |rule| token_checks::shows_rule(&call.caller, &OwnUsers::of(call), &rule);
    let owner = match &call.caller.tenant {
        Some(_) => Some("the tenant"),
        None => token_checks::applies_to(&call.caller).then_some("this token"),
    };
    if let Some(owner) = owner
        && !base.rule(id).is_some_and(is_visible)
    {
        return Err(reply::not_found(&format!(
            "no managed rule of {owner} has the ID {id}"
        )));
    }
    let edit = Edit::DeleteRule(id);
    let check = |base: &Catalog| {
        if let Some(rule) = base.rule(id) {
            token_checks::check_rule(call, base, &rule)?;
        }
        require_confirmation(call, scope.effect_of_deleting_last_rule(base))
    };
    Ok(change::commit(call, &edit, check).await?.1)
}

fn require_confirmation(call: &Call, effect: Option<String>) -> Answer<()> {
    if effect.is_some() {
        let what = "only the broker's operator can create the first rule or delete the last one, which affects all clients";
        if let Some(tenant) = &call.caller.tenant {
            return Err(tenant_scope::refusal(tenant, what));
        }
        if token_checks::applies_to(&call.caller) {
            return Err(token_checks::refusal(what));
        }
    }
    match effect.filter(|_| call.flag(CONFIRM.name) != Some(true)) {
        Some(effect) => {
            let what = format!(
                "{effect} To continue, add --yes on the command line, or confirm=true in an API request."
            );
            Err(reply::error(ErrorCode::ConfirmationRequired, &what))
        }
        None => Ok(()),
    }
}

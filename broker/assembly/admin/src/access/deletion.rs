//! Deletes one managed user or many, with their rules.

use std::collections::BTreeSet;

use dunlin_api::access::{AccessChanged, UserDeleted};
use dunlin_api::user_transfer::{DRY_RUN, MAX_USERS_PER_IMPORT, UserNames, UsersDeleted};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{Edit, RuleRemoval};
use dunlin_catalog::rules::DEFAULT_DENY_TOPIC;
use dunlin_managed::catalog::leftovers;

use super::status::Scope;
use super::users::{check_user_to_change, name_of_user_to_change};
use super::{change, tenant_checks, token_checks};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::OwnUsers;

pub async fn delete_one(call: &Call) -> Answer<UserDeleted> {
    let scope = Scope::for_caller(call);
    let name = name_of_user_to_change(call, &scope).await?;
    let names = BTreeSet::from([name.clone()]);
    let rules = || leftovers::plan_rule_removal(&scope.policies, names.clone());
    let edit = Edit::DeleteUser {
        name: name.clone(),
        rules: rules(),
    };
    let check = |base: &Catalog| check_user_to_change(call, base, &name);
    let (base, change) = change::commit(call, &edit, check).await?;
    let (deleted_rules, warnings) = describe_rules(call, &scope, &base, &names, &rules());
    Ok(UserDeleted {
        change,
        deleted_rules,
        warnings,
    })
}

pub async fn delete_many(call: &Call, request: UserNames) -> Answer<UsersDeleted> {
    if request.names.len() > MAX_USERS_PER_IMPORT {
        return Err(reply::bad_request(&format!(
            "names: must have at most {MAX_USERS_PER_IMPORT} entries: send several requests, or use `dunlin users delete`"
        )));
    }
    let own = OwnUsers::of(call);
    request.names.iter().try_for_each(|name| own.check(name))?;
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_access_is_read_only()).await?;
    // An unknown name keeps its rules, which may be those of a certificate or of the user of a plugin.
    let (names, mut unknown): (BTreeSet<_>, BTreeSet<_>) = request
        .names
        .into_iter()
        .partition(|name| base.has_user(name));
    let rules = || leftovers::plan_rule_removal(&scope.policies, names.clone());
    let check = |base: &Catalog| token_checks::check_users(call, base, &names);
    let (base, change) = if names.is_empty() || call.flag(DRY_RUN.name) == Some(true) {
        check(&base)?;
        // A node without its cluster may not know the latest users.
        call.admin
            .catalog
            .check_available()
            .map_err(change::commit_failure)?;
        let unchanged = AccessChanged {
            version: base.version,
            missing: Vec::new(),
        };
        (base, unchanged)
    } else {
        let edit = Edit::DeleteUsers {
            names: names.clone(),
            rules: rules(),
        };
        change::commit(call, &edit, check).await?
    };
    let (deleted_rules, warnings) = describe_rules(call, &scope, &base, &names, &rules());
    // Another request may have deleted some users first.
    let (deleted, gone): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| base.has_user(name));
    unknown.extend(gone);
    Ok(UsersDeleted {
        change,
        deleted: deleted.len(),
        unknown: Vec::from_iter(unknown),
        deleted_rules,
        warnings,
    })
}

/// Returns the IDs of the rules that are removed from `base` with the users, and warnings about rules.
fn describe_rules(
    call: &Call,
    scope: &Scope,
    base: &Catalog,
    names: &BTreeSet<String>,
    removal: &RuleRemoval,
) -> (Vec<u32>, Option<Vec<String>>) {
    let files = BTreeSet::from_iter(names.iter().flat_map(|name| scope.files_with_rules(name)));
    let which = if names.len() == 1 {
        "this name"
    } else {
        "some of these names"
    };
    let mut warnings = Vec::from_iter(files.into_iter().map(|file| {
        format!("{file} still has rules for {which}. Remove them, or they apply to the next user of this name.")
    }));
    let mut rules = base.rules();
    rules.retain(|_, rule| removal.contains(rule));
    let were_last = removal.needs_a_rule && !rules.is_empty() && rules.len() == base.rule_count();
    if were_last && call.caller.tenant.is_none() {
        let who = if names.len() == 1 { "user" } else { "users" };
        warnings.push(format!(
            "The {who} had the last rules. The new rule `deny {DEFAULT_DENY_TOPIC}` keeps all topics denied that no \
             rule allows."
        ));
    }
    let own = OwnUsers::of(call);
    rules.retain(|_, rule| tenant_checks::owns_rule(&call.caller, &own, rule));
    let ids = rules.into_keys().collect();
    (ids, (!warnings.is_empty()).then_some(warnings))
}

//! `access/users`: imports managed users with their password hashes.
//!
//! The routes are not below `users`, where each path is the name of a user. They take no passwords, because hashing
//! thousands of them would take CPU time from clients for minutes.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::access::{User, UserCreated};
use dunlin_api::user_transfer::{
    ImportCounts, ImportPlan, REPLACE, TOTAL, UserRecords, UsersImported,
};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{Edit, MAX_USERS_PER_IMPORT, check_hash, check_user_name};
use dunlin_catalog::superusers::Superusers;
use dunlin_managed::catalog::leftovers;
use dunlin_topic::tenant;

use super::change;
use super::status::Scope;
use super::tenant_checks;
use super::user_limits::{UserLimits, stored_bytes};
use super::users::{password_file_overriding_user, unknown_tenants};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::tenant_scope::{self, OwnUsers};

/// Limits of an import request. Its bytes fit the maximum number of users with the longest names and hashes. Larger
/// imports take several requests.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: 32 << 20,
    tenant_bytes: 5 << 20,
    values: 2 * MAX_USERS_PER_IMPORT * 4,
    objects: 2 * MAX_USERS_PER_IMPORT,
    ..BodyLimits::SMALL
};

/// Password hashes by user name.
type Hashes = BTreeMap<String, String>;

pub async fn import(call: &Call, records: UserRecords) -> Answer<UsersImported> {
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_users_cannot_be_created()).await?;
    let superusers = superusers(call, &scope, &records)?;
    let users = validate(call, records)?;
    let limits = UserLimits::of(call, &base, users.len()).await;
    let edit = Edit::ImportUsers {
        users: users.clone(),
        may_replace: call.flag(REPLACE.name) == Some(true),
        superusers: superusers.clone(),
    };
    let check = |base: &Catalog| {
        let plan = plan(&scope, base, &users);
        let checked = match plan.in_files.first() {
            Some(User {
                name,
                file: Some(file),
                ..
            }) => Err(format!("user {name:?} exists already in {file}")),
            _ => limits.check(base, plan.counts.created, average_bytes(&users)),
        };
        checked.map_err(|what| reply::conflict(&what))
    };
    let (base, change) = change::commit(call, &edit, check).await?;
    let mut done = plan(&scope, &base, &users);
    plan_superusers(&mut done, &base, &superusers);
    warn_of_former_superusers(&mut done, &base, &users, &superusers);
    done.warnings.extend(unknown_tenants(call, users.keys()));
    Ok(UsersImported {
        counts: done.counts,
        outcome: UserCreated {
            change,
            effects: done.effects,
            warnings: Some(done.warnings).filter(|all| !all.is_empty()),
        },
    })
}

pub async fn check(call: &Call, records: UserRecords) -> Answer<ImportPlan> {
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_users_cannot_be_created()).await?;
    let superusers = superusers(call, &scope, &records)?;
    let users = validate(call, records)?;
    let mut plan = plan(&scope, &base, &users);
    plan_superusers(&mut plan, &base, &superusers);
    warn_of_former_superusers(&mut plan, &base, &users, &superusers);
    plan.listed_in = tenants_that_list(call, &users);
    plan.tenants_with_listener = tenants_with_listener(call);
    plan.warnings.extend(unknown_tenants(call, users.keys()));
    let added = call.number(TOTAL.name).unwrap_or(plan.counts.created);
    let limits = UserLimits::of(call, &base, added).await;
    if let Err(what) = limits.check(&base, added, average_bytes(&users)) {
        plan.obstacle = Some(what);
        return Ok(plan);
    }
    let edit = Edit::ImportUsers {
        users,
        may_replace: true,
        superusers,
    };
    let obstacle = match edit.apply(&base) {
        Ok(_) => {
            let checked = call.admin.catalog.check_available();
            checked.err().map(|error| error.to_string())
        }
        Err(error) => Some(error.to_string()),
    };
    Ok(ImportPlan { obstacle, ..plan })
}

fn average_bytes(users: &Hashes) -> usize {
    let sizes = users.iter().map(|(name, hash)| stored_bytes(name, hash));
    sizes.sum::<usize>().div_ceil(users.len().max(1))
}

fn validate(call: &Call, records: UserRecords) -> Answer<Hashes> {
    if records.users.len() > MAX_USERS_PER_IMPORT {
        return Err(reply::conflict(&format!(
            "limit of {MAX_USERS_PER_IMPORT} managed users for one request reached: send several, or use `dunlin users import`"
        )));
    }
    let own = OwnUsers::of(call);
    let mut users = Hashes::new();
    for (index, user) in records.users.into_iter().enumerate() {
        let invalid =
            |field, what: &str| reply::bad_request(&format!("users[{index}].{field}: {what}"));
        check_user_name(&user.name).map_err(|what| invalid("name", &what.to_string()))?;
        check_hash(&user.password_hash)
            .map_err(|what| invalid("password_hash", &what.to_string()))?;
        own.check(&user.name)?;
        tenant_checks::check_hash_cost(&call.caller, &user.password_hash)
            .map_err(|what| invalid("password_hash", &what))?;
        if users.insert(user.name, user.password_hash).is_some() {
            return Err(invalid("name", "an earlier user has the same name"));
        }
    }
    Ok(users)
}

/// Returns the superusers of an import, if the caller can give them rules.
fn superusers(call: &Call, scope: &Scope, records: &UserRecords) -> Answer<Superusers> {
    let superusers = records.users.iter().filter(|user| user.is_superuser);
    let names = BTreeSet::from_iter(superusers.map(|user| user.name.clone()));
    if names.is_empty() {
        return Ok(Superusers::default());
    }
    let fix = "import them without `is_superuser`, and add their rules afterwards";
    // The rules of a superuser would override what the operator denies to all clients.
    if let Some(tenant) = &call.caller.tenant {
        let what = format!("only the broker's operator can import superusers: {fix}");
        return Err(tenant_scope::refusal(tenant, &what));
    }
    if let Some(reason) = scope.reason_rules_cannot_be_created() {
        return Err(reply::conflict(&format!(
            "superusers need managed rules, but {reason}: {fix}"
        )));
    }
    Ok(Superusers {
        names,
        first_rule_restricts: scope.first_rule_restricts(),
    })
}

/// Adds the rules of the superusers to a plan, or a warning if they get none.
fn plan_superusers(plan: &mut ImportPlan, base: &Catalog, superusers: &Superusers) {
    let Some(first) = superusers.names.first() else {
        return;
    };
    let who = format!("Superusers ({}, such as {first:?})", superusers.names.len());
    if superusers.are_left_without_rules(base) {
        plan.warnings.push(format!(
            "{who} get no rules, because the broker has none, and the first would restrict all other users. When you \
             add access rules, repeat the import with --replace."
        ));
        return;
    }
    let rules = superusers.missing_rules(base).len();
    if rules > 0 {
        plan.counts.rules = Some(rules);
        plan.effects.push(format!(
            "{who} get the rules `readwrite #` and `read $SYS/#`."
        ));
    }
}

/// Adds a warning for each imported user that is no superuser, but has the rules of one. The import doesn't delete them,
/// because they look like rules that an operator has added, and exports don't mark superusers.
fn warn_of_former_superusers(
    plan: &mut ImportPlan,
    base: &Catalog,
    users: &Hashes,
    superusers: &Superusers,
) {
    for (name, [first, second]) in superusers.others_with_rules(base) {
        if users.contains_key(&name) {
            plan.warnings.push(format!(
                "User {name:?} is not a superuser in this import, but keeps the rules `readwrite #` and `read $SYS/#`. \
                 To remove them, run `dunlin acl delete {first}` and `dunlin acl delete {second}`."
            ));
        }
    }
}

/// Returns the tenants that have a listener of their own, as far as the caller may know them.
fn tenants_with_listener(call: &Call) -> Option<BTreeSet<String>> {
    let running = call.admin.config.running();
    let own = call.caller.tenant.as_deref();
    let listeners = running.current.config.listeners.iter();
    let mut found = BTreeSet::from_iter(listeners.map(|listener| listener.tenant.clone()));
    found.retain(|tenant| !tenant.is_empty() && own.is_none_or(|own| own == tenant));
    (!found.is_empty()).then_some(found)
}

/// Returns the tenant that has a name in its `users`, for the imported names with and without `@TENANT`.
fn tenants_that_list(call: &Call, users: &Hashes) -> Option<BTreeMap<String, String>> {
    let short_names = users
        .keys()
        .filter_map(|name| Some(tenant::split_user(name)?.1));
    let names = BTreeSet::from_iter(users.keys().map(String::as_str).chain(short_names));
    let running = call.admin.config.running();
    let own = call.caller.tenant.as_deref();
    let mut found = BTreeMap::new();
    for tenant in &running.current.config.tenants {
        if own.is_none_or(|own| own == tenant.name) {
            let listed = tenant
                .users
                .iter()
                .filter(|user| names.contains(user.as_str()));
            found.extend(listed.map(|user| (user.clone(), tenant.name.clone())));
        }
    }
    (!found.is_empty()).then_some(found)
}

/// Compares the users of an import with the existing ones.
fn plan(scope: &Scope, base: &Catalog, users: &Hashes) -> ImportPlan {
    let mut plan = ImportPlan::default();
    let mut new = Vec::new();
    for (name, hash) in users {
        let policies = scope.policies.iter().map(|(_, policy)| &**policy);
        match (
            base.password_hash(name),
            password_file_overriding_user(policies, name),
        ) {
            (Some(stored), _) if stored == hash => plan.counts.unchanged += 1,
            (Some(_), _) => plan.existing.push(name.clone()),
            (None, None) => new.push(name),
            (None, file) => plan.in_files.push(User {
                name: name.clone(),
                file: file.map(|path| scope.file_label(path)),
                ..User::default()
            }),
        }
    }
    plan.counts = ImportCounts {
        created: new.len(),
        replaced: plan.existing.len(),
        ..plan.counts
    };
    if !new.is_empty() {
        plan.effects = scope.effects_of_creating_first_user();
    }
    let with_rules: BTreeSet<_> = base
        .rules()
        .into_values()
        .flat_map(|rule| rule.user)
        .collect();
    new.retain(|name| {
        with_rules.contains(*name) || !leftovers::files_with_rules(&scope.policies, name).is_empty()
    });
    if let Some(first) = new.first() {
        plan.warnings.push(format!(
            "Rules exist already for {} of the new names, such as {first:?}, and apply to these users.",
            new.len()
        ));
    }
    plan
}

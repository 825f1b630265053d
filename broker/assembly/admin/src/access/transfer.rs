//! `access/users`: imports managed users with their password hashes, attributes and dates.
//!
//! The routes are not below `users`, where each path is the name of a user. They take no chosen passwords, because
//! hashing thousands of them takes minutes. Callers get those hashes from `access/users/hash`, a few at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use dunlin_api::access::{User, UserCreated};
use dunlin_api::user_transfer::{
    ImportCounts, ImportPlan, REPLACE, TOTAL, UserRecords, UsersImported,
};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{Edit, MAX_USERS_PER_IMPORT, check_user_name};
use dunlin_catalog::profiles::{MAX_ATTRIBUTES, ProfileChange};
use dunlin_catalog::superusers::Superusers;
use dunlin_managed::catalog::leftovers;
use dunlin_text::timestamps::unix_millis;
use dunlin_topic::tenant;
use tokio::task::yield_now;

use super::status::Scope;
use super::user_limits::{UserLimits, stored_bytes};
use super::users::{password_file_overriding_user, unknown_tenants};
use super::{change, passwords, profiles, token_checks};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::tenant_scope::{self, OwnUsers};

/// Limits of an import request. Its bytes fit the maximum number of users with the longest names and hashes, and 400
/// bytes of attributes each. Larger imports take several requests.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: 32 << 20,
    tenant_bytes: 8 << 20,
    values: MAX_USERS_PER_IMPORT * (10 + MAX_ATTRIBUTES),
    objects: 2 * MAX_USERS_PER_IMPORT + 1,
    ..BodyLimits::SMALL
};

/// Number of users that are validated before other tasks get their turn.
const USERS_PER_TURN: usize = 500;

/// Password hashes by user name. A user without one keeps its passwords.
type Hashes = BTreeMap<String, Option<String>>;

/// Valid users of a request.
#[derive(Default)]
struct Import {
    users: Hashes,
    /// Profiles of the users that have more than a name and a password.
    profiles: BTreeMap<String, ProfileChange>,
    /// Generated passwords by user name.
    passwords: BTreeMap<String, String>,
    keep_old: Option<Duration>,
    replace_only: Option<BTreeSet<String>>,
    superusers: Superusers,
    /// Average size in the catalog of the users with a hash, which are all that can be new.
    bytes_each: usize,
}

pub async fn import(call: &Call, records: UserRecords) -> Answer<UsersImported> {
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_users_cannot_be_created()).await?;
    let import = validate(call, &scope, records).await?;
    let limits = UserLimits::of(call, &base, import.users.len()).await;
    let edit = import.edit(call.flag(REPLACE.name) == Some(true));
    let check = |base: &Catalog| {
        token_checks::check_users(call, base, import.users.keys())?;
        let plan = plan(&scope, base, &import);
        if let Some(name) = import.differs_from_preview(base, &plan) {
            return Err(reply::conflict(&format!(
                "someone else has created, changed or deleted user {name:?} since the preview: review the import again"
            )));
        }
        let checked = match plan.in_files.first() {
            Some(User {
                name,
                file: Some(file),
                ..
            }) => Err(format!("user {name:?} exists already in {file}")),
            _ => import.check_limits(&limits, base, &plan, plan.counts.created),
        };
        checked.map_err(|what| reply::conflict(&what))
    };
    let (base, change) = change::commit(call, &edit, check).await?;
    let done = plan_with_warnings(call, &scope, &base, &import);
    Ok(UsersImported {
        counts: done.counts,
        outcome: UserCreated {
            change,
            effects: done.effects,
            warnings: Some(done.warnings).filter(|all| !all.is_empty()),
        },
        passwords: Some(import.passwords).filter(|all| !all.is_empty()),
    })
}

pub async fn check(call: &Call, records: UserRecords) -> Answer<ImportPlan> {
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_users_cannot_be_created()).await?;
    let import = validate(call, &scope, records).await?;
    token_checks::check_users(call, &base, import.users.keys())?;
    let mut plan = plan_with_warnings(call, &scope, &base, &import);
    plan.listed_in = tenants_that_list(call, &import.users);
    plan.tenants_with_listener = tenants_with_listener(call);
    let added = call.number(TOTAL.name).unwrap_or(plan.counts.created);
    let limits = UserLimits::of(call, &base, added).await;
    let check_storable = |()| {
        let next = import.edit(true).apply(&base);
        let next = next.map_err(|error| error.to_string())?;
        let checked = call.admin.catalog.check_change(&base, next);
        checked.map_err(|error| error.to_string())
    };
    let within_limits = import.check_limits(&limits, &base, &plan, added);
    let obstacle = within_limits.and_then(check_storable).err();
    Ok(ImportPlan { obstacle, ..plan })
}

impl Import {
    fn edit(&self, may_replace: bool) -> Edit {
        Edit::ImportUsers {
            users: self.users.clone(),
            profiles: self.profiles.clone(),
            may_replace,
            keep_old: self.keep_old,
            superusers: self.superusers.clone(),
            now_ms: unix_millis(SystemTime::now()),
        }
    }

    /// Returns a user that the import would treat differently than `replace_only` allows.
    fn differs_from_preview<'a>(
        &'a self,
        base: &Catalog,
        plan: &'a ImportPlan,
    ) -> Option<&'a String> {
        let expected = self.replace_only.as_ref()?;
        let overwritten = plan.existing.iter().find(|name| !expected.contains(*name));
        // Only the imported names are known to be the caller's own.
        let mut names = self.users.keys();
        overwritten.or_else(|| names.find(|name| expected.contains(*name) && !base.has_user(name)))
    }

    /// Checks the limits for `added` new users, and for the attributes of the existing users in `plan`.
    fn check_limits(
        &self,
        limits: &UserLimits,
        base: &Catalog,
        plan: &ImportPlan,
        added: usize,
    ) -> Result<(), String> {
        limits.check(base, added, self.bytes_each)?;
        let growth = |name: &String| {
            let profile = self.profiles.get(name)?;
            let grows = profile.sets_attributes() && !profile.keeps(&base.profile(name));
            grows.then(|| profile.stored_bytes(name))
        };
        match plan.existing.iter().filter_map(growth).sum::<usize>() {
            0 => Ok(()),
            bytes => limits.check_memory(base, added, bytes + added * self.bytes_each),
        }
    }
}

async fn validate(call: &Call, scope: &Scope, records: UserRecords) -> Answer<Import> {
    let mut import = Import {
        superusers: superusers(call, scope, &records)?,
        keep_old: profiles::overlap(records.keep_old_seconds),
        replace_only: records.replace_only.map(BTreeSet::from_iter),
        ..Import::default()
    };
    if records.users.len() > MAX_USERS_PER_IMPORT {
        return Err(reply::conflict(&format!(
            "limit of {MAX_USERS_PER_IMPORT} managed users for one request reached: send several, or use `dunlin users import`"
        )));
    }
    let own = OwnUsers::of(call);
    let mut total_bytes: usize = 0;
    for (index, user) in records.users.into_iter().enumerate() {
        if index.is_multiple_of(USERS_PER_TURN) {
            yield_now().await;
        }
        let invalid =
            |field, what: &str| reply::bad_request(&format!("users[{index}].{field}: {what}"));
        let name = user.name;
        check_user_name(&name).map_err(|what| invalid("name", &what.to_string()))?;
        own.check(&name)?;
        let hash = match (user.password_hash, user.generate) {
            (Some(hash), false) => {
                passwords::check_given_hash(&call.caller, &hash)
                    .map_err(|what| invalid("password_hash", &what))?;
                Some(hash)
            }
            (None, true) => {
                let generated = passwords::generate()?;
                import.passwords.insert(name.clone(), generated.password);
                Some(generated.hash)
            }
            (None, false) => None,
            (Some(_), true) => {
                return Err(invalid("password_hash", "set either this or `generate`"));
            }
        };
        let profile = ProfileChange {
            created_at: user.created_at,
            changed_at: user.changed_at,
            ..profiles::patch(user.attributes.unwrap_or_default(), user.expires_at)
        };
        profile
            .check()
            .map_err(|what| invalid("attributes", &what.to_string()))?;
        if let Some(hash) = &hash {
            total_bytes += stored_bytes(&name, hash) + profile.stored_bytes(&name);
        }
        if profile != ProfileChange::default() {
            import.profiles.insert(name.clone(), profile);
        }
        if import.users.insert(name, hash).is_some() {
            return Err(invalid("name", "an earlier user has the same name"));
        }
    }
    let hashes = import.users.values().flatten().count();
    import.bytes_each = total_bytes.div_ceil(hashes.max(1));
    Ok(import)
}

fn plan_with_warnings(call: &Call, scope: &Scope, base: &Catalog, import: &Import) -> ImportPlan {
    let mut plan = plan(scope, base, import);
    plan_superusers(&mut plan, base, &import.superusers);
    warn_of_former_superusers(&mut plan, base, &import.users, &import.superusers);
    plan.warnings
        .extend(unknown_tenants(call, import.users.keys()));
    plan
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
    let what = format!("only the broker's operator can import superusers: {fix}");
    if let Some(tenant) = &call.caller.tenant {
        return Err(tenant_scope::refusal(tenant, &what));
    }
    if token_checks::applies_to(&call.caller) {
        return Err(token_checks::refusal(&what));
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
fn plan(scope: &Scope, base: &Catalog, import: &Import) -> ImportPlan {
    let mut plan = ImportPlan::default();
    let mut new = Vec::new();
    let mut updated = 0;
    for (name, hash) in &import.users {
        let is_kept = |profile: &ProfileChange| profile.keeps(&base.profile(name));
        let policies = scope.policies.iter().map(|(_, policy)| &**policy);
        let stored = base.password_hash(name);
        let keeps_password = hash.is_none() || hash.as_deref() == stored;
        if hash.is_none() && stored.is_none() {
            plan.without_password
                .get_or_insert_default()
                .push(name.clone());
        }
        match (stored, password_file_overriding_user(policies, name)) {
            (Some(_), _) if keeps_password && import.profiles.get(name).is_none_or(is_kept) => {
                plan.counts.unchanged += 1;
            }
            (Some(_), _) => {
                updated += usize::from(keeps_password);
                plan.existing.push(name.clone());
            }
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
        replaced: plan.existing.len() - updated,
        updated: (updated > 0).then_some(updated),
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

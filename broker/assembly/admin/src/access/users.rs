//! `users`: lists users, and creates, changes and deletes managed ones.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::ErrorCode;
use dunlin_api::access::{
    AccessChanged, AccessPage, NewPassword, NewUser, User, UserCreated, UserDeleted, Users,
};
use dunlin_auth::{AccessPolicy, hash_password};
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{Edit, MAX_HASH_BYTES, MAX_PASSWORD_BYTES, check_hash};
use dunlin_catalog::rules::DEFAULT_DENY_TOPIC;
use dunlin_managed::catalog::leftovers;
use dunlin_topic::tenant;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::change;
use super::listing::Listing;
use super::status::Scope;
use super::tenant_checks;
use super::user_limits::{UserLimits, stored_bytes};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::OwnUsers;

/// Allows only one password to be hashed at a time, because each hash needs 19 MiB of memory.
static HASHING: Semaphore = Semaphore::const_new(1);

pub async fn page(call: &Call) -> Answer<Users> {
    Listing::respond(call, list).await
}

fn list(listing: &Listing) -> Users {
    let files = listing.policies().filter_map(AccessPolicy::password_file);
    let files: BTreeMap<_, _> = files
        .map(|(path, users)| (path.display().to_string(), users))
        .collect();
    let configured = files.iter().flat_map(|(path, users)| {
        let names = users.file().users();
        names.map(move |name| (name, Some(path.as_str())))
    });
    let configured = Vec::from_iter(configured.filter(|(name, _)| listing.matches(name)));
    let catalog = &listing.catalog;
    let is_listed = |name: &&str| listing.own_users.contains(name) && listing.matches(name);
    let (cursor, known_count) = split_count(&listing.after, catalog);
    let managed_count = if listing.is_filtered() {
        known_count.unwrap_or_else(|| catalog.user_names().filter(is_listed).count())
    } else {
        catalog.user_count()
    };
    let total = managed_count + configured.len();

    // The cursor is `NAME :FILE`, with an empty file for a managed user.
    let after = match cursor.rsplit_once(" :") {
        Some((name, file)) => (name, Some(Some(file).filter(|file| !file.is_empty()))),
        None => (cursor, None),
    };
    let managed = catalog
        .users_from(after.0)
        .map(|(name, _)| name)
        .filter(is_listed);
    // The first one may be the cursor, and the last one shows whether there is another page.
    let managed = managed.take(listing.limit + 2).map(|name| (name, None));
    let mut found = Vec::from_iter(
        managed
            .chain(configured)
            .filter(|&(name, file)| (name, Some(file)) > after),
    );
    let has_more = found.len() > listing.limit;
    if has_more {
        found.select_nth_unstable(listing.limit);
    }
    found.truncate(listing.limit);
    found.sort_unstable();
    let last = found.last().filter(|_| has_more);
    let mut next = last.map(|(name, file)| format!("{name} :{}", file.unwrap_or_default()));
    if listing.is_filtered() {
        next = next.map(|cursor| with_count(&cursor, catalog, managed_count));
    }
    let page = AccessPage {
        version: catalog.version,
        total,
        next,
    };
    let users = found.into_iter();
    let users = users.map(|(name, file)| User {
        name: name.into(),
        managed: file.is_none(),
        file: file.map(Into::into),
        overridden_by: password_file_overriding_user(listing.policies(), name)
            .filter(|_| file.is_none()),
    });
    let users = users.collect();
    Users { users, page }
}

/// Appends the number of matching managed users to a cursor, so that the next page need not read all names again.
fn with_count(cursor: &str, catalog: &Catalog, count: usize) -> String {
    format!("{cursor} ~{}.{count}", catalog.version)
}

/// Undoes [`with_count`]. Leaves out the number if the users may have changed since.
fn split_count<'a>(after: &'a str, catalog: &Catalog) -> (&'a str, Option<usize>) {
    if let Some((cursor, suffix)) = after.rsplit_once(" ~")
        && cursor.contains(" :")
        && let Some((version, count)) = suffix.split_once('.')
        && let (Ok(version), Ok(count)) = (version.parse::<u64>(), count.parse::<u32>())
    {
        let is_current = catalog.has_access_of_version(version);
        return (cursor, is_current.then_some(count as usize));
    }
    (after, None)
}

pub async fn create(call: &Call, user: NewUser) -> Answer<UserCreated> {
    let name = user.name;
    OwnUsers::of(call).check(&name)?;
    let scope = Scope::for_caller(call);
    let base = change::catalog_to_change(call, scope.reason_users_cannot_be_created()).await?;
    let policies = scope.policies.iter().map(|(_, policy)| &**policy);
    if let Some(file) = password_file_overriding_user(policies, &name) {
        let file = scope.file_label(file);
        let what = format!("user {name:?} exists already in {file}");
        return Err(reply::conflict(&what));
    }
    let hash = new_hash(call, user.password, user.password_hash).await?;
    let limits = UserLimits::of(call, &base, 1).await;
    let bytes = stored_bytes(&name, &hash);
    let edit = Edit::CreateUser {
        name: name.clone(),
        hash,
    };
    let check = |base: &Catalog| {
        limits
            .check(base, 1, bytes)
            .map_err(|what| reply::conflict(&what))
    };
    let (base, change) = change::commit(call, &edit, check).await?;
    let managed = base.rules_of(&name).into_iter();
    let mut places: Vec<_> = managed.map(|id| format!("managed rule {id}")).collect();
    places.extend(scope.files_with_rules(&name));
    let warning = (!places.is_empty()).then(|| {
        format!(
            "Rules for this name exist already, and apply to the new user: {}.",
            places.join(", ")
        )
    });
    let warnings = Vec::from_iter(warning.into_iter().chain(unknown_tenants(call, [&name])));
    Ok(UserCreated {
        change,
        effects: scope.effects_of_creating_first_user(),
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

/// Returns a warning if users can't log in, because their names end in a tenant that the configuration lacks.
pub fn unknown_tenants<'a>(
    call: &Call,
    names: impl IntoIterator<Item = &'a String>,
) -> Option<String> {
    let running = call.admin.config.running();
    let tenants = &running.current.config.tenants;
    // Without tenants, `@` has no meaning.
    if tenants.is_empty() {
        return None;
    }
    let known: BTreeSet<_> = tenants.iter().map(|tenant| tenant.name.as_str()).collect();
    let listed: BTreeSet<_> = tenants.iter().flat_map(|tenant| &tenant.users).collect();
    let mut refused = names.into_iter().filter_map(|name| {
        let (tenant, _) = tenant::split_user(name)?;
        (!known.contains(tenant) && !listed.contains(name)).then_some((name, tenant))
    });
    let (name, tenant) = refused.next()?;
    let warning =
        format!("User {name:?} cannot log in until the tenant {tenant:?} is in [[tenants]].");
    Some(match refused.count() {
        0 => warning,
        others => format!(
            "{warning} In total, {} users have an unknown tenant.",
            others + 1
        ),
    })
}

/// Returns the user name in the path of a request, if the caller may change that user.
async fn name_of_user_to_change(call: &Call, scope: &Scope) -> Answer<String> {
    let base = change::catalog_to_change(call, scope.reason_access_is_read_only()).await?;
    let name = call.text("name").unwrap_or_default().to_owned();
    OwnUsers::of(call).check(&name)?;
    if !base.has_user(&name) {
        refuse_user_from_password_file(scope, &name)?;
    }
    Ok(name)
}

pub async fn set_password(call: &Call, user: NewPassword) -> Answer<AccessChanged> {
    let scope = Scope::for_caller(call);
    let name = name_of_user_to_change(call, &scope).await?;
    let hash = new_hash(call, user.password, user.password_hash).await?;
    let edit = Edit::SetPassword { name, hash };
    Ok(change::commit(call, &edit, |_| Ok(())).await?.1)
}

pub async fn delete(call: &Call) -> Answer<UserDeleted> {
    let scope = Scope::for_caller(call);
    let name = name_of_user_to_change(call, &scope).await?;
    let rules = leftovers::plan_rule_removal(&scope.policies, [name.clone()].into());
    let (removes_rules, needs_a_rule) = (!rules.users.is_empty(), rules.needs_a_rule);
    let edit = Edit::DeleteUser {
        name: name.clone(),
        rules,
    };
    let (base, change) = change::commit(call, &edit, |_| Ok(())).await?;
    let mut deleted = base.rules_of(&name);
    deleted.retain(|_| removes_rules);
    let files = scope.files_with_rules(&name).into_iter();
    let in_files = files.map(|file| {
        format!("{file} still has rules for this name. Remove them, or they apply to the next user of this name.")
    });
    let were_last = needs_a_rule && !deleted.is_empty() && deleted.len() == base.rule_count();
    let own = OwnUsers::of(call);
    deleted.retain(|id| {
        base.rule(*id)
            .is_some_and(|rule| tenant_checks::owns_rule(&call.caller, &own, &rule))
    });
    let replaced = (were_last && call.caller.tenant.is_none()).then(|| {
        format!(
            "The user had the last rules. The new rule `deny {DEFAULT_DENY_TOPIC}` keeps all topics denied that no \
             rule allows."
        )
    });
    let warnings: Vec<_> = in_files.chain(replaced).collect();
    Ok(UserDeleted {
        change,
        deleted_rules: deleted,
        warnings: (!warnings.is_empty()).then_some(warnings),
    })
}

/// Returns an error response if a password file has this user.
fn refuse_user_from_password_file(scope: &Scope, name: &str) -> Answer<()> {
    let mut policies = scope.policies.iter();
    match policies.find_map(|(_, policy)| password_file_with_user(policy, name)) {
        Some(file) => {
            let file = scope.file_label(file);
            let what = format!(
                "user {name:?} is in {file}, which is read-only here: change it with `dunlin passwd`"
            );
            Err(reply::error(ErrorCode::Forbidden, &what))
        }
        None => Ok(()),
    }
}

/// Returns the password file that takes precedence over a managed user with this name.
pub(super) fn password_file_overriding_user<'a>(
    policies: impl Iterator<Item = &'a AccessPolicy>,
    name: &str,
) -> Option<String> {
    let mut policies = policies.filter(|policy| policy.uses_managed_users());
    policies.find_map(|policy| password_file_with_user(policy, name))
}

/// Returns the path of a policy's password file if the file has this user.
fn password_file_with_user(policy: &AccessPolicy, name: &str) -> Option<String> {
    let (path, users) = policy.password_file()?;
    let has_user = users.file().contains_user(name);
    has_user.then(|| path.display().to_string())
}

/// Returns the hash to store for a request, which has either a password or its hash.
async fn new_hash(call: &Call, password: Option<Value>, given: Option<Value>) -> Answer<String> {
    let problem = match (password, given) {
        (Some(password), None) => return hash(password).await,
        (None, Some(Value::String(text))) => match check_hash(&text)
            .map_err(|error| error.to_string())
            .and_then(|()| tenant_checks::check_hash_cost(&call.caller, &text))
        {
            Ok(()) => return Ok(text),
            Err(problem) => format!("password_hash: {problem}"),
        },
        (None, Some(_)) => {
            format!("password_hash: must be a text of at most {MAX_HASH_BYTES} bytes")
        }
        _ => "set either `password` or `password_hash`".into(),
    };
    Err(reply::bad_request(&problem))
}

/// Hashes a password on another thread.
async fn hash(password: Value) -> Answer<String> {
    let password = match password {
        Value::String(text) if (1..=MAX_PASSWORD_BYTES).contains(&text.len()) => text,
        _ => {
            let what = format!("password: must be a text of 1 to {MAX_PASSWORD_BYTES} bytes");
            return Err(reply::bad_request(&what));
        }
    };
    let failed = |error: String| {
        let what = format!("cannot hash the password: {error}");
        reply::error(ErrorCode::Unavailable, &what)
    };
    let _permit = HASHING.acquire().await;
    let hashed = spawn_blocking(move || hash_password(password.as_bytes())).await;
    let hashed = hashed.map_err(|error| failed(error.to_string()))?;
    hashed.map_err(|error| failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_keeps_its_count_until_the_users_change() {
        let catalog = Catalog::default();
        for cursor in ["ada :", "ada :users", "ada ~0.1 :"] {
            let after = with_count(cursor, &catalog, 7);
            assert_eq!(split_count(&after, &catalog), (cursor, Some(7)));
            assert_eq!(split_count(&after, &catalog.next()), (cursor, None));
            assert_eq!(split_count(cursor, &catalog), (cursor, None));
        }
        assert_eq!(split_count("ada ~0.1", &catalog), ("ada ~0.1", None));
    }
}

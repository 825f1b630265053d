//! `users`: lists and shows users, and creates and changes managed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use dunlin_api::ErrorCode;
use dunlin_api::access::{
    AccessChanged, AccessPage, IF_CHANGED_AT, NewPassword, NewUser, PasswordChanged, User,
    UserAdded, UserChanges, UserCreated, Users,
};
use dunlin_auth::AccessPolicy;
use dunlin_catalog::Catalog;
use dunlin_catalog::edit::Edit;
use dunlin_catalog::profiles::ScannedUser;
use dunlin_text::timestamps::{format_utc, unix_millis};
use dunlin_topic::tenant;

use super::listing::Listing;
use super::passwords::new_hash;
use super::status::Scope;
use super::user_limits::{UserLimits, stored_bytes};
use super::{change, profiles, token_checks};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::OwnUsers;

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
    let is_found = |name: &str| !listing.filters_profiles() && listing.matches(name);
    let configured = Vec::from_iter(configured.filter(|(name, _)| is_found(name)));
    let catalog = &listing.catalog;
    let is_listed = |user: &ScannedUser<'_>| listing.has_user(user);
    let (cursor, known_count) = split_count(&listing.after, catalog);
    // First logins don't count as changes of the users.
    let known_count = known_count.filter(|_| listing.uses_old_password.is_none());
    // The cursor is `NAME :FILE`, with an empty file for a managed user.
    let after = match cursor.rsplit_once(" :") {
        Some((name, file)) => (name, Some(Some(file).filter(|file| !file.is_empty()))),
        None => (cursor, None),
    };
    let mut later = catalog.scan_users(after.0).filter(is_listed).fuse();
    // The first one may be the cursor, and the last one shows whether there is another page.
    let managed = Vec::from_iter(later.by_ref().take(listing.limit + 2));
    let managed_count = if listing.is_filtered() {
        known_count.unwrap_or_else(|| {
            let earlier = catalog
                .scan_users("")
                .take_while(|user| user.name < after.0);
            earlier.filter(is_listed).count() + managed.len() + later.count()
        })
    } else {
        catalog.user_count()
    };
    let total = managed_count + configured.len();

    let managed = managed.into_iter().map(|user| (user.name, None));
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
    let users = users.map(|(name, file)| describe(listing, name, file));
    let users = users.collect();
    Users { users, page }
}

pub async fn show(call: &Call) -> Answer<User> {
    let name = call.text("name").unwrap_or_default();
    let listing = Listing::of(call)?;
    listing.own_users.check(name)?;
    if listing.catalog.has_user(name) {
        return Ok(describe(&listing, name, None));
    }
    let file = listing
        .policies()
        .find_map(|policy| password_file_with_user(policy, name));
    match file {
        Some(file) => Ok(describe(&listing, name, Some(&file))),
        None => Err(reply::not_found(&format!("no user is named {name:?}"))),
    }
}

/// Returns the user of a password file, or else a managed user.
fn describe(listing: &Listing, name: &str, file: Option<&str>) -> User {
    match file {
        Some(file) => User {
            name: name.into(),
            file: Some(file.into()),
            full_name: full_name(listing, name, file),
            ..User::default()
        },
        None => User {
            overridden_by: password_file_overriding_user(listing.policies(), name),
            ..profiles::describe(&listing.catalog, name)
        },
    }
}

/// Returns the name of a user in a password file with the tenant of its listener, if there is one.
fn full_name(listing: &Listing, name: &str, file: &str) -> Option<String> {
    let mut policies = listing.policies();
    let policy = policies.find(|it| password_file_with_user(it, name).as_deref() == Some(file))?;
    let full_name = policy.tenancy().name_of_file_user(name);
    (full_name != name).then(|| full_name.into_owned())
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

pub async fn create(call: &Call, user: NewUser) -> Answer<UserAdded> {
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
    let secret = NewPassword {
        password: user.password,
        password_hash: user.password_hash,
        generate: user.generate,
        keep_old_seconds: None,
    };
    let (hash, password) = new_hash(&call.caller, secret).await?;
    let pairs = user.attributes.into_iter();
    let attributes = pairs.map(|(name, value)| (name, Some(value))).collect();
    let profile = profiles::patch(attributes, user.expires_at.map(Some));
    let limits = UserLimits::of(call, &base, 1).await;
    let bytes = stored_bytes(&name, &hash) + profile.stored_bytes(&name);
    let edit = Edit::CreateUser {
        name: name.clone(),
        hash,
        profile,
        now_ms: unix_millis(SystemTime::now()),
    };
    let check = |base: &Catalog| {
        token_checks::check_users(call, base, [&name])?;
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
    let outcome = UserCreated {
        change,
        effects: scope.effects_of_creating_first_user(),
        warnings: (!warnings.is_empty()).then_some(warnings),
    };
    Ok(UserAdded { outcome, password })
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
pub(super) async fn name_of_user_to_change(call: &Call, scope: &Scope) -> Answer<String> {
    let base = change::catalog_to_change(call, scope.reason_access_is_read_only()).await?;
    let name = call.text("name").unwrap_or_default().to_owned();
    OwnUsers::of(call).check(&name)?;
    if !base.has_user(&name) {
        refuse_user_from_password_file(scope, &name)?;
    }
    Ok(name)
}

/// Checks that the caller may change a user of `base`, and that nobody has changed it since the caller has read it.
pub(super) fn check_user_to_change(call: &Call, base: &Catalog, name: &str) -> Answer<()> {
    token_checks::check_users(call, base, [&name.to_owned()])?;
    let changed_at = base.profile(name).changed_at.unwrap_or(0);
    let expected: Option<u64> = call.number(IF_CHANGED_AT.name);
    if expected.is_none_or(|expected| expected == changed_at) {
        return Ok(());
    }
    Err(reply::conflict(&format!(
        "someone else has created user {name:?}, or changed its password, attributes or expiry, at {} UTC: check the \
         user and start again",
        format_utc(changed_at)
    )))
}

pub async fn set_password(call: &Call, request: NewPassword) -> Answer<PasswordChanged> {
    let scope = Scope::for_caller(call);
    let name = name_of_user_to_change(call, &scope).await?;
    let keep_old = profiles::overlap(request.keep_old_seconds);
    let (hash, password) = new_hash(&call.caller, request).await?;
    let now_ms = unix_millis(SystemTime::now());
    let edit = Edit::SetPassword {
        name: name.clone(),
        hash,
        keep_old,
        now_ms,
    };
    let check = |base: &Catalog| check_user_to_change(call, base, &name);
    let (_, change) = change::commit(call, &edit, check).await?;
    let catalog = call.admin.catalog.current();
    Ok(PasswordChanged {
        change,
        password,
        old_password_ends_at: catalog.old_password(&name, now_ms).map(|old| old.until),
    })
}

pub async fn patch(call: &Call, changes: UserChanges) -> Answer<AccessChanged> {
    let scope = Scope::for_caller(call);
    let name = name_of_user_to_change(call, &scope).await?;
    let profile = profiles::patch(changes.attributes, changes.expires_at);
    let limits = UserLimits::of(call, &call.admin.catalog.current(), 0).await;
    let growth = profile.stored_bytes(&name);
    let adds_attributes = profile.attributes.values().any(Option::is_some);
    let edit = Edit::ChangeUser {
        name: name.clone(),
        profile,
        ends_overlap: changes.end_old_password,
        now_ms: unix_millis(SystemTime::now()),
    };
    let check = |base: &Catalog| {
        check_user_to_change(call, base, &name)?;
        if adds_attributes {
            limits
                .check_memory(base, 0, growth)
                .map_err(|what| reply::conflict(&what))?;
        }
        Ok(())
    };
    Ok(change::commit(call, &edit, check).await?.1)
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

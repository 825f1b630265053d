//! Rules of deleted users, which must not pass to a later user of the same name.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::AccessPolicy;
use dunlin_catalog::edit::{EditError, RuleRemoval};
use dunlin_catalog::rules::RuleRecord;
use dunlin_catalog::{Catalog, CatalogStore};

/// Names and access policies of the listeners.
type Policies = [(String, Arc<AccessPolicy>)];

/// Maximum number of user names in a log message.
const MAX_LOGGED_USERS: usize = 10;

/// Returns the edit that removes the managed rules of these deleted users. Skips names that a password file still
/// contains.
pub fn plan_rule_removal(policies: &Policies, mut users: BTreeSet<String>) -> RuleRemoval {
    let policies = policies.iter().map(|(_, policy)| policy);
    let mut affected = policies.filter(|policy| policy.uses_managed_rules());
    for policy in affected.clone() {
        users.retain(|user| !policy.has_file_user(user));
    }
    RuleRemoval {
        users,
        tenant: None,
        needs_a_rule: affected.any(|policy| policy.acl_file().is_none()),
    }
}

/// Returns the paths of the ACL files that have rules for a user.
pub fn files_with_rules(policies: &Policies, user: &str) -> BTreeSet<String> {
    let files = policies.iter().filter_map(|(_, policy)| policy.acl_file());
    let paths = files.filter_map(|file| file.path().filter(|_| file.has_rules_for(user)));
    paths.map(|path| path.display().to_string()).collect()
}

/// Writes the audit log entries of rules that were removed from `base` together with their users.
pub fn log_removed_rules(base: &Catalog, removal: &RuleRemoval) {
    for (id, rule) in base.rules().iter().filter(|(_, it)| removal.contains(it)) {
        let RuleRecord {
            user,
            access,
            topic,
            ..
        } = rule;
        let version = base.version + 1;
        tracing::info!(target: "audit", user, rule = id, access, topic, version, "rule of a deleted user removed");
    }
}

/// Removes the managed rules of users that a reload has deleted from password files, and warns of rules that remain.
pub async fn clean_up(
    store: Rc<CatalogStore>,
    policies: Vec<(String, Arc<AccessPolicy>)>,
    mut users: BTreeSet<String>,
) {
    // A user that was deleted from a password file may also exist as a managed user. That user can still log in, so
    // don't remove the managed rules for its name.
    users.retain(|user| !store.current().has_user(user));
    let removal = plan_rule_removal(&policies, users.clone());
    if store.is_writable() {
        remove_rules(&store, &removal).await;
    }
    let rules = store.current().rules();
    let managed = rules.values().filter_map(|it| it.user.as_ref());
    let managed: BTreeSet<_> = managed.collect();
    users.retain(|user| managed.contains(user) || !files_with_rules(&policies, user).is_empty());
    if !users.is_empty() {
        tracing::warn!(
            users = ?Vec::from_iter(users.iter().take(MAX_LOGGED_USERS)),
            count = users.len(),
            "deleted users still have access rules, which apply to new users of the same name; see `dunlin acl list`"
        );
    }
}

async fn remove_rules(store: &CatalogStore, removal: &RuleRemoval) {
    let prepare = |base: &Catalog| {
        // Every node of a cluster runs this cleanup, so another node may have removed the rules already.
        if !base.rules().values().any(|rule| removal.contains(rule)) {
            return Err(None::<EditError>);
        }
        let mut next = base.next();
        removal.apply(&mut next).map_err(Some)?;
        Ok(next)
    };
    let error = match store.change(None, prepare).await {
        Ok((base, Ok(()))) => return log_removed_rules(&base, removal),
        Err(None) => return,
        Ok((_, Err(error))) => error.to_string(),
        Err(Some(error)) => error.to_string(),
    };
    tracing::warn!(
        error,
        "cannot remove the managed rules of deleted users, so the rules apply to new users of the same name"
    );
}

//! Checks that keep a token with the role `users` from gaining access beyond its topics. They pass for all other callers.
//!
//! Whoever sets a password gets the access of its user. So the token may only touch a name if it could have created all
//! rules of that name itself. Rules for all clients are the baseline that the operator gives to any user.
//!
//! Changes run these checks on the catalog that they commit to, because an operator may add a rule at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_api::ErrorCode;
use dunlin_api::access::RuleRecord;
use dunlin_auth::{AccessPolicy, RuleClients};
use dunlin_catalog::Catalog;
use dunlin_catalog::rules::rule_record;
use dunlin_catalog::tenants::TenantRecord;
use dunlin_config::AdminRole;
use dunlin_topic::tenant;

use super::tenant_checks::{overrides, owns_rule, without_placeholders};
use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer, Reply};
use crate::tenant_scope::OwnUsers;

/// Everything that gives a user name more access than the baseline.
struct Privileges<'a> {
    caller: &'a Caller,
    policies: Vec<Arc<AccessPolicy>>,
    /// Managed rules by user name.
    managed: BTreeMap<String, Vec<RuleRecord>>,
    /// Rules that deny topics to all clients, which the rule of a user would override.
    denials: BTreeSet<RuleRecord>,
    /// `local_username` of bridges, webhooks and connectors.
    system_users: BTreeSet<String>,
    tenants: TenantRecord,
}

/// Returns whether the caller has the role `users`.
pub fn applies_to(caller: &Caller) -> bool {
    caller.role == AdminRole::Users
}

/// Returns whether the caller may see a managed rule, also if it is limited to a tenant.
pub fn shows_rule(caller: &Caller, users: &OwnUsers, rule: &RuleRecord) -> bool {
    owns_rule(caller, users, rule) && check_rule_names(caller, rule).is_ok()
}

/// Refuses a rule that the caller could not see. Comes before the lookup, whose conflict would reveal such a rule.
pub fn check_rule_names(caller: &Caller, rule: &RuleRecord) -> Answer<()> {
    if !applies_to(caller) {
        return Ok(());
    }
    if rule.user.is_none() {
        return Err(refusal("each rule must name a managed user"));
    }
    check_topic(caller, &rule.topic)
}

/// Checks whether the caller may create, change or delete the users with these names.
pub fn check_users<'a>(
    call: &Call,
    base: &Catalog,
    names: impl IntoIterator<Item = &'a String>,
) -> Answer<()> {
    let Some(privileges) = Privileges::of(call, base) else {
        return Ok(());
    };
    names
        .into_iter()
        .try_for_each(|name| privileges.check_user(name))
}

/// Checks whether the caller may create or delete a rule.
pub fn check_rule(call: &Call, base: &Catalog, rule: &RuleRecord) -> Answer<()> {
    let Some(privileges) = Privileges::of(call, base) else {
        return Ok(());
    };
    // Any other name may be that of a certificate, or of the user of a plugin.
    let Some(user) = rule.user.as_ref().filter(|user| base.has_user(user)) else {
        return Err(refusal(
            "each rule must name a managed user, so create the user first",
        ));
    };
    privileges.check_rule(rule)?;
    privileges.check_user(user)
}

/// Returns the response for a request that the role `users` may not make.
pub fn refusal(why: &str) -> Reply {
    let what = format!("access is limited by the role users: {why}");
    reply::error(ErrorCode::Forbidden, &what)
}

impl<'a> Privileges<'a> {
    /// Returns `None` if the caller needs no checks.
    fn of(call: &'a Call, base: &Catalog) -> Option<Self> {
        if !applies_to(&call.caller) {
            return None;
        }
        // Listeners with their own files count too, because a user of the same name can take over their sessions.
        let policies = call.admin.listeners.borrow().policies();
        let policies = Vec::from_iter(policies.into_iter().map(|(_, policy)| policy));
        let files = policies.iter().filter_map(|policy| policy.acl_file());
        let configured = files.flat_map(|file| file.rules_for(&RuleClients::All));
        let mut managed = BTreeMap::<String, Vec<RuleRecord>>::new();
        let mut denials = BTreeSet::new();
        for rule in base
            .rules()
            .into_values()
            .chain(configured.map(rule_record))
        {
            if let Some(user) = rule.user.clone() {
                managed.entry(user).or_default().push(rule);
            } else if rule.access.starts_with("deny") {
                denials.insert(rule);
            }
        }
        let running = call.admin.config.running();
        let systems = running.current.config.remote_systems.iter();
        let system_users = systems.filter_map(|(_, system)| system.local_username().cloned());
        let system_users = system_users.collect();
        Some(Privileges {
            caller: &call.caller,
            policies,
            managed,
            denials,
            system_users,
            tenants: base.tenants(),
        })
    }

    fn check_user(&self, name: &str) -> Answer<()> {
        let problem = if self.caller.tenant.is_none() && self.has_tenant(name) {
            "belongs to a tenant, which needs a token of that tenant"
        } else if self
            .policies
            .iter()
            .any(|policy| policy.has_file_user(name))
        {
            "is in a password file"
        } else if self.system_users.contains(name) {
            "is the local_username of a bridge, webhook or connector"
        } else {
            let rules = self.rules_of(name);
            if is_superuser(&rules) {
                "is a superuser"
            } else if rules.iter().any(|rule| self.check_rule(rule).is_err()) {
                "has a rule that this token could not create"
            } else {
                return Ok(());
            }
        };
        Err(refusal(&format!("user {name:?} {problem}")))
    }

    /// Checks `deny` rules too, because deleting their user would lift them.
    fn check_rule(&self, rule: &RuleRecord) -> Answer<()> {
        check_topic(self.caller, &rule.topic)?;
        if self.denials.iter().any(|denial| overrides(rule, denial)) {
            return Err(refusal(
                "the broker's operator denies some of these topics to all clients, so choose a narrower filter",
            ));
        }
        Ok(())
    }

    /// Returns the managed rules of a user, and those of all ACL files.
    fn rules_of(&self, name: &str) -> Vec<RuleRecord> {
        let mut rules = self.managed.get(name).cloned().unwrap_or_default();
        let files = self.policies.iter().filter_map(|policy| policy.acl_file());
        for file in files.filter(|file| file.has_rules_for(name)) {
            let configured = file.rules_for(&RuleClients::User(name.into()));
            rules.extend(configured.into_iter().map(|rule| RuleRecord {
                topic: without_placeholders(&rule.topic),
                ..rule_record(rule)
            }));
        }
        rules
    }

    fn has_tenant(&self, name: &str) -> bool {
        let mut configured = self.policies.iter().map(|policy| policy.tenancy());
        let suffix = tenant::split_user(name).map(|(tenant, _)| tenant);
        configured.any(|tenancy| tenancy.is_enabled() && tenancy.of_user(name).is_some())
            || self.tenants.users.contains_key(name)
            || suffix.is_some_and(|tenant| self.tenants.names.contains(tenant))
    }
}

/// Refuses the topic of a rule unless the caller's topics cover it. Unlike these, rules lack the prefix of the tenant.
fn check_topic(caller: &Caller, topic: &str) -> Answer<()> {
    match &caller.tenant {
        Some(own) => caller.check_topics(&tenant::topic(own, topic)),
        None => caller.check_topics(topic),
    }
}

/// Returns whether a user has the rules that an import gives to a superuser.
fn is_superuser(rules: &[RuleRecord]) -> bool {
    let has = |access: &str, topic: &str| {
        rules
            .iter()
            .any(|rule| rule.access == access && rule.topic == topic)
    };
    has("readwrite", "#") && has("read", "$SYS/#")
}

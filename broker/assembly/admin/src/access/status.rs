//! `access`: the version of the managed users and rules, and the effects that the next change would have.

use std::collections::BTreeSet;
use std::sync::Arc;

use dunlin_api::access::Access;
use dunlin_auth::{AccessPolicy, AllowAnonymous};
use dunlin_catalog::Catalog;
use dunlin_managed::catalog::leftovers;

use super::token_checks;
use super::user_limits::count_own_users;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::tenant_scope::OwnUsers;

const NO_DATA_DIR: &str = "managed users and rules are stored in data_dir, which this broker does not use because \
                           of store = \"memory\"";
const FIRST_USER: &str =
    "the broker's operator must create the first user, because it makes all clients log in";
const FIRST_RULE: &str =
    "the broker's operator must create the first rule, because it restricts all clients";

pub async fn status(call: &Call) -> Answer<Access> {
    let admin = &call.admin;
    if let Some(version) = call.number("version") {
        admin.catalog.wait_for(version).await;
    }
    let catalog = admin.catalog.current();
    let scope = Scope::for_caller(call);
    if scope.is_limited {
        let users = count_own_users(call, &catalog).await;
        return Ok(limited_status(call, &scope, &catalog, users));
    }
    Ok(Access {
        version: catalog.version,
        users: catalog.user_count(),
        rules: catalog.rule_count(),
        user_listeners: scope.listeners(AccessPolicy::uses_managed_users),
        rule_listeners: scope.listeners(AccessPolicy::uses_managed_rules),
        cannot_create_users: scope.reason_users_cannot_be_created().map(Into::into),
        cannot_create_rules: scope.reason_rules_cannot_be_created().map(Into::into),
        first_user_effects: scope.effects_of_creating_first_user(),
        first_rule_effect: scope.effect_of_creating_first_rule(&catalog),
        last_rule_effect: scope.effect_of_deleting_last_rule(&catalog),
        role: call.caller.role.as_str().into(),
    })
}

fn limited_status(call: &Call, scope: &Scope, catalog: &Catalog, users: usize) -> Access {
    let own = OwnUsers::of(call);
    let rules = catalog
        .rules()
        .into_values()
        .filter(|rule| token_checks::shows_rule(&call.caller, &own, rule));
    let first_rule = scope
        .effect_of_creating_first_rule(catalog)
        .map(|_| FIRST_RULE);
    Access {
        version: catalog.version,
        users,
        rules: rules.count(),
        cannot_create_users: scope.reason_users_cannot_be_created().map(Into::into),
        cannot_create_rules: scope
            .reason_rules_cannot_be_created()
            .or(first_rule)
            .map(Into::into),
        role: call.caller.role.as_str().into(),
        ..Access::default()
    }
}

/// The parts of the broker that managed users and rules affect.
pub struct Scope {
    /// Names and access policies of the listeners.
    pub policies: Vec<(String, Arc<AccessPolicy>)>,
    is_writable: bool,
    has_open_metrics: bool,
    /// Whether the caller is limited to a tenant, or has the role `users`.
    is_limited: bool,
}

impl Scope {
    pub fn of(admin: &Admin) -> Self {
        Scope {
            policies: admin.listeners.borrow().policies(),
            is_writable: admin.catalog.is_writable(),
            has_open_metrics: admin.tokens.has_open_metrics(),
            is_limited: false,
        }
    }

    /// Returns the scope with the restrictions of the caller's tenant or role.
    pub fn for_caller(call: &Call) -> Self {
        Scope {
            is_limited: call.caller.is_limited(),
            ..Scope::of(&call.admin)
        }
    }

    /// Returns the name of a password file or ACL file for responses. A limited caller sees no paths.
    pub fn file_label(&self, path: String) -> String {
        if self.is_limited {
            "a file of the broker's operator".into()
        } else {
            path
        }
    }

    /// Returns the [labels](Self::file_label) of the ACL files that have rules for a user.
    pub fn files_with_rules(&self, user: &str) -> BTreeSet<String> {
        let paths = leftovers::files_with_rules(&self.policies, user).into_iter();
        paths.map(|path| self.file_label(path)).collect()
    }

    /// Returns why managed users and rules cannot be changed, or `None` if they can.
    pub fn reason_access_is_read_only(&self) -> Option<&'static str> {
        (!self.is_writable).then_some(NO_DATA_DIR)
    }

    /// Returns why users cannot be created.
    pub fn reason_users_cannot_be_created(&self) -> Option<&'static str> {
        if self.is_limited && !self.effects_of_creating_first_user().is_empty() {
            return self.reason_access_is_read_only().or(Some(FIRST_USER));
        }
        let is_unused = self.listeners(AccessPolicy::uses_managed_users).is_empty();
        self.reason_access_is_read_only().or(is_unused.then_some(
            "no listener would accept a managed user, because each has its own password_file or takes user names \
             from certificates",
        ))
    }

    /// Returns why rules cannot be created.
    pub fn reason_rules_cannot_be_created(&self) -> Option<&'static str> {
        let is_unused = self.listeners(AccessPolicy::uses_managed_rules).is_empty();
        self.reason_access_is_read_only().or(is_unused
            .then_some("no listener would apply a managed rule, because each has its own acl_file"))
    }

    /// Returns whether no listener knows a user with this name. Returns false if clients log in only through plugins or
    /// certificates, because the broker has no list of their names.
    pub fn lacks_user(&self, name: &str) -> bool {
        let is_external = self.listeners(AccessPolicy::has_passwords).is_empty()
            && !self.listeners(AccessPolicy::supports_login).is_empty();
        !is_external
            && self
                .listeners(|policy| policy.has_user(name) || policy.has_file_user(name))
                .is_empty()
    }

    /// Describes how creating the first managed user would restrict anonymous clients and the access of operators.
    pub fn effects_of_creating_first_user(&self) -> Vec<String> {
        let mut effects = Vec::new();
        let closing = self.listeners(AccessPolicy::is_anonymous_until_first_user);
        if !closing.is_empty() {
            effects.push(format!(
                "With the first user, clients without a valid login are disconnected and refused on {}, also from \
                 this machine. Set `access.allow_anonymous` to accept clients without a user name.",
                closing.join(", ")
            ));
        }
        let verifying = self.listeners(|policy| {
            policy.uses_managed_users()
                && !policy.is_anonymous_until_first_user()
                && !policy.supports_login()
                && policy.anonymous() != AllowAnonymous::No
        });
        if !verifying.is_empty() {
            effects.push(format!(
                "With the first user, clients that send an unknown user name are disconnected and refused on {}.",
                verifying.join(", ")
            ));
        }
        if self.has_open_metrics {
            effects.push("Requests for metrics then require a token.".into());
        }
        effects
    }

    /// Describes how creating the first managed rule would change the access to topics that the rule doesn't match.
    pub fn effect_of_creating_first_rule(&self, catalog: &Catalog) -> Option<String> {
        let listeners = self.listener_names_without_acl_file()?;
        (catalog.rule_count() == 0).then(|| {
            format!("With the first rule, clients on {listeners} may only use topics that a rule allows.")
        })
    }

    /// Returns whether the first managed rule would deny the topics that it doesn't match.
    pub fn first_rule_restricts(&self) -> bool {
        self.listener_names_without_acl_file().is_some()
    }

    /// Describes what the deletion of the only rule would change.
    pub fn effect_of_deleting_last_rule(&self, catalog: &Catalog) -> Option<String> {
        self.effect_of_having_no_rules()
            .filter(|_| catalog.rule_count() == 1)
    }

    /// Describes what the deletion of all rules would change.
    pub fn effect_of_having_no_rules(&self) -> Option<String> {
        let listeners = self.listener_names_without_acl_file()?;
        Some(format!(
            "Without the last rule, clients on {listeners} may use all topics, unless a plugin restricts them."
        ))
    }

    /// Returns the comma-separated names of the listeners that use managed rules and have no ACL file.
    fn listener_names_without_acl_file(&self) -> Option<String> {
        let names = self.listeners(|it| it.uses_managed_rules() && it.acl_file().is_none());
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn listeners(&self, is_included: impl Fn(&AccessPolicy) -> bool) -> Vec<String> {
        let included = self.policies.iter().filter(|(_, it)| is_included(it));
        included.map(|(name, _)| name.clone()).collect()
    }
}

//! Combines the configured files of an access policy with managed users and rules.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{AccessPolicy, AllowAnonymous};
use crate::password::CombinedPasswords;
use crate::{AclFile, ManagedAccess, PasswordAuthenticator};

impl AccessPolicy {
    /// Makes the password file at `path` the first authenticator.
    #[must_use]
    pub fn with_password_file(mut self, path: PathBuf, users: PasswordAuthenticator) -> Self {
        let users = Arc::new(users);
        self.authenticators.insert(0, users.clone());
        self.sources.password_file = Some((path, users));
        self
    }

    /// Makes an ACL file the first authorizer.
    #[must_use]
    pub fn with_acl_file(mut self, rules: AclFile) -> Self {
        let rules = Arc::new(rules);
        self.authorizers.insert(0, rules.clone());
        self.sources.acl_file = Some(rules);
        self
    }

    /// Lets [`with_managed`](Self::with_managed) add users. If `users_disable_anonymous_access` is set, adding users
    /// also turns off anonymous access.
    #[must_use]
    pub fn with_managed_users_enabled(mut self, users_disable_anonymous_access: bool) -> Self {
        self.sources.uses_managed_users = true;
        self.sources.managed_users_end_anonymous = users_disable_anonymous_access;
        self
    }

    /// Lets [`with_managed`](Self::with_managed) add rules.
    #[must_use]
    pub fn accepting_managed_rules(mut self) -> Self {
        self.sources.uses_managed_rules = true;
        self
    }

    /// Returns a copy of this policy with these managed users and rules in place of earlier ones. They work like lines
    /// at the end of the password file and the ACL file, except that a user of the password file keeps its password.
    /// Call this after all other methods that build the policy.
    #[must_use]
    pub fn with_managed(&self, managed: &ManagedAccess) -> Self {
        let configured = self.sources.configured.clone();
        let configured = configured.unwrap_or_else(|| Arc::new(self.clone()));
        let (mut policy, sources) = (Self::clone(&configured), &configured.sources);
        if sources.uses_managed_users
            && let Some(users) = &managed.users
        {
            let file = sources.password_file.as_ref().map(|(_, file)| file.clone());
            policy.authenticators.drain(..usize::from(file.is_some()));
            let combined = CombinedPasswords::new(file, users.clone());
            policy.authenticators.insert(0, Arc::new(combined));
            policy.sources.managed_users = Some(users.clone());
            if sources.managed_users_end_anonymous {
                policy.anonymous = AllowAnonymous::No;
            }
        }
        let file = sources.acl_file.as_deref();
        if sources.uses_managed_rules
            && let Some(rules) = managed.extend(file)
        {
            policy.authorizers.drain(..usize::from(file.is_some()));
            let rules = Arc::new(rules);
            policy.authorizers.insert(0, rules.clone());
            policy.sources.combined_rules = Some(rules);
        }
        if policy.guards_tenants {
            Arc::make_mut(&mut policy.tenancy).recorded = managed.tenants.clone();
        }
        policy.sources.revision = managed.revision;
        policy.sources.configured = Some(configured);
        policy
    }

    /// Returns whether access rules exist for `short_name` (`USER`), but not for `full_name` (`USER@TENANT`) of a
    /// tenant's user.
    pub fn has_rules_only_for_short_name(&self, short_name: &str, full_name: &str) -> bool {
        let rules = self.sources.combined_rules.as_deref().or(self.acl_file());
        rules.is_some_and(|rules| rules.names_user(short_name) && !rules.names_user(full_name))
    }

    /// Returns the path and the users of the password file.
    pub fn password_file(&self) -> Option<(&Path, &PasswordAuthenticator)> {
        let (path, users) = self.sources.password_file.as_ref()?;
        Some((path, users))
    }

    /// Returns the ACL file, without managed rules.
    pub fn acl_file(&self) -> Option<&AclFile> {
        self.sources.acl_file.as_deref()
    }

    /// Returns whether this policy certainly admits the same clients as `earlier`, and gives them the same rights. Policies
    /// with plugins never count as equivalent.
    pub fn is_equivalent(&self, earlier: &AccessPolicy) -> bool {
        let settings = |policy: &AccessPolicy| {
            let sources = &policy.sources;
            let managed = (
                sources.uses_managed_users,
                sources.uses_managed_rules,
                sources.revision,
            );
            let files = (sources.password_file.is_some(), sources.acl_file.is_some());
            (
                policy.anonymous,
                policy.certificate_username,
                managed,
                files,
            )
        };
        let passwords = self.password_file().zip(earlier.password_file());
        let rules = self.acl_file().zip(earlier.acl_file());
        self.uses_only_files_and_managed_access()
            && earlier.uses_only_files_and_managed_access()
            && settings(self) == settings(earlier)
            && self.tenancy == earlier.tenancy
            && passwords.is_none_or(|(new, old)| new.1.file().has_same_text(old.1.file()))
            && rules.is_none_or(|(new, old)| new.has_same_text(old))
    }

    /// Returns whether the policy uses no plugins, but only the password file, the ACL file and the managed users and
    /// rules.
    fn uses_only_files_and_managed_access(&self) -> bool {
        let configured = self.sources.configured.as_deref().unwrap_or(self);
        configured.authenticators.len() == usize::from(self.sources.password_file.is_some())
            && configured.authorizers.len() == usize::from(self.sources.acl_file.is_some())
            && !self.needs_principal_details
    }

    /// Returns whether managed users can log in with this policy.
    pub fn uses_managed_users(&self) -> bool {
        self.sources.uses_managed_users && self.certificate_username.is_none()
    }

    /// Returns whether managed rules apply to the clients of this policy.
    pub fn uses_managed_rules(&self) -> bool {
        self.sources.uses_managed_rules
    }

    /// Returns whether the policy allows anonymous access now, but turns it off when the first user is created through
    /// the admin API.
    pub fn is_anonymous_until_first_user(&self) -> bool {
        self.uses_managed_users()
            && self.sources.managed_users_end_anonymous
            && self.anonymous != AllowAnonymous::No
    }
}

#[cfg(test)]
mod tests {
    use dunlin_topic::{TopicFilter, TopicName};

    use super::*;
    use crate::{
        AccessRequest, AclRule, Action, Coverage, Decision, Principal, RuleAccess, RuleClients,
    };

    fn rule(clients: RuleClients, access: RuleAccess, topic: &str) -> AclRule {
        let topic = topic.into();
        AclRule {
            clients,
            access,
            topic,
        }
    }

    fn managed(revision: u64, rules: &[AclRule]) -> ManagedAccess {
        let mut managed = ManagedAccess::default();
        managed.revision = revision;
        let managed = managed.with_rules((1..).zip(rules));
        managed.unwrap()
    }

    fn publish(policy: &AccessPolicy, topic: &str) -> (Decision, String) {
        let ada = Principal::new("phone", Some("ada".into()));
        let request = AccessRequest::new(Action::Publish, TopicName::new(topic).unwrap());
        let decision = policy.authorize(&ada, &request).decision;
        (decision, policy.explain(&ada, &request).to_string())
    }

    #[test]
    fn managed_rules_work_like_lines_at_the_end_of_the_file() {
        let text = "user ada\ntopic a/#\ntopic deny b/secret\n";
        let file = AclFile::parse(Path::new("acl"), text).unwrap();
        let configured = AccessPolicy::allow_all().with_acl_file(file);
        let ada = || RuleClients::User("ada".into());
        let rules = [
            rule(ada(), RuleAccess::Deny, "a/secret"),
            rule(ada(), RuleAccess::ReadWrite, "b/#"),
            rule(RuleClients::All, RuleAccess::Write, "home/%u"),
        ];
        let ignoring = configured.with_managed(&managed(1, &rules));
        assert_eq!(publish(&ignoring, "b/1").0, Decision::Deny);
        let configured = configured.accepting_managed_rules();
        let policy = configured.with_managed(&managed(1, &rules));
        for (topic, decision, text) in [
            ("a/1", Decision::Allow, "acl:2: this rule allows it"),
            ("a/secret", Decision::Deny, "managed rule 1 denies it"),
            ("b/1", Decision::Allow, "managed rule 2 allows it"),
            ("b/secret", Decision::Deny, "acl:3: this rule denies it"),
            ("home/ada", Decision::Allow, "managed rule 3 allows it"),
        ] {
            assert_eq!(publish(&policy, topic), (decision, text.into()));
        }
        let client = Principal::new("phone", Some("ada".into()));
        let filter = TopicFilter::new("a/#").unwrap();
        assert_eq!(
            policy.topic_filter_coverage(&client, filter),
            Coverage::Mixed
        );
        let without = policy.with_managed(&managed(2, &[]));
        assert_eq!(
            without.topic_filter_coverage(&client, filter),
            Coverage::All
        );
        assert_ne!(
            without.decision_cache_epoch(),
            policy.decision_cache_epoch()
        );
    }

    #[test]
    fn without_a_file_the_first_rule_denies_all_other_topics() {
        let open = AccessPolicy::allow_all().accepting_managed_rules();
        let rules = [rule(RuleClients::All, RuleAccess::Write, "a")];
        let policy = open.with_managed(&managed(1, &rules));
        let text = "no managed rule allows this user to write it";
        assert_eq!(publish(&policy, "b"), (Decision::Deny, text.into()));
        assert!(policy.with_managed(&managed(2, &[])).allows_every_topic());
    }

    #[test]
    fn a_policy_is_equivalent_until_its_users_or_rules_change() {
        let rules = |text| AclFile::parse(Path::new("acl"), text).unwrap();
        let policy = |users: &str, acl| {
            let users = crate::PasswordFile::parse(Path::new("users"), users);
            let users = PasswordAuthenticator::new(users, Arc::default()).unwrap();
            let policy = AccessPolicy::allow_all().with_password_file("users".into(), users);
            policy.with_acl_file(rules(acl)).accepting_managed_rules()
        };
        let earlier = policy("", "topic a");
        assert!(
            policy("", "topic a")
                .with_generation(2)
                .is_equivalent(&earlier)
        );
        for changed in [
            policy("", "topic b"),
            policy("ada:x", "topic a"),
            policy("", "topic a").with_anonymous(AllowAnonymous::No),
            policy("", "topic a").with_authorizer(Arc::new(rules("topic b"))),
            policy("", "topic a").with_managed(&managed(1, &[])),
            AccessPolicy::allow_all().accepting_managed_rules(),
        ] {
            assert!(!changed.is_equivalent(&earlier) && !earlier.is_equivalent(&changed));
        }
    }

    #[test]
    fn the_rules_of_a_file_are_listed_as_written() {
        let text = "topic read a//+/b\nuser ada\ntopic deny #\npattern write x/%u/id-%c\n";
        let file = AclFile::parse(Path::new("acl"), text).unwrap();
        let mut rules: Vec<_> = file.rules().collect();
        rules.sort_by_key(|(line, _)| *line);
        let ada = RuleClients::User("ada".into());
        let expected = [
            (1, rule(RuleClients::Anonymous, RuleAccess::Read, "a//+/b")),
            (3, rule(ada, RuleAccess::Deny, "#")),
            (4, rule(RuleClients::All, RuleAccess::Write, "x/%u/id-%c")),
        ];
        assert_eq!(rules, expected);
    }
}

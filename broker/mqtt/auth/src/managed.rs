//! Users and rules that operators edit while the broker runs.

use std::sync::Arc;

use foldhash::quality::RandomState;

use crate::acl::{RuleTable, RuleTableBuilder};
use crate::password::{Hashing, ManagedUsers, Passwords};
use crate::{
    AclFile, AclRule, FirstLogins, HashError, HashingPool, InvalidFilter, PasswordAuthenticator,
    RecordedTenants, RuleClients, UserList,
};

/// Users and rules that operators edit through the admin API.
/// [`AccessPolicy::with_managed`](crate::AccessPolicy::with_managed) adds them to those of the configured files. Cheap
/// to clone.
#[derive(Clone, Default)]
pub struct ManagedAccess {
    pub(crate) revision: u64,
    pub(crate) users: Option<Arc<PasswordAuthenticator<ManagedUsers>>>,
    /// What the users of all revisions have in common. `None` in the default value, which never gets users.
    logins: Option<(Hashing, RandomState)>,
    /// Shared by all revisions.
    first_logins: Arc<FirstLogins>,
    rules: Arc<RuleTable>,
    pub(crate) tenants: Arc<RecordedTenants>,
}

impl ManagedAccess {
    /// Creates a set without users and rules. The logins of later revisions compute their hashes in `pool`.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn new(pool: Arc<HashingPool>) -> Result<Self, HashError> {
        Ok(Self {
            logins: Some((Hashing::new(pool)?, RandomState::default())),
            ..Self::default()
        })
    }

    /// Returns a copy with the next revision, which invalidates cached decisions.
    #[must_use]
    pub fn next_revision(&self) -> Self {
        Self {
            revision: self.revision + 1,
            ..self.clone()
        }
    }

    /// Sets the users. Even if `list` is empty, a policy that uses the result no longer accepts unverified user names.
    ///
    /// # Panics
    /// This set doesn't stem from [`new`](Self::new).
    #[must_use]
    pub fn with_users(mut self, list: Arc<dyn UserList>) -> Self {
        let (hashing, hasher) = self.logins.clone().expect("`new` has set the pool");
        let users = ManagedUsers {
            list,
            hasher,
            first_logins: self.first_logins.clone(),
        };
        self.users = Some(Arc::new(PasswordAuthenticator::with_hashing(
            users, &hashing,
        )));
        self
    }

    /// Undoes [`with_users`](Self::with_users).
    #[must_use]
    pub fn without_users(mut self) -> Self {
        self.users = None;
        self
    }

    /// Sets the rules, each with its ID.
    ///
    /// # Errors
    /// The topic of a rule is invalid.
    pub fn with_rules<'a>(
        self,
        rules: impl Iterator<Item = (u32, &'a AclRule)>,
    ) -> Result<Self, InvalidFilter> {
        let mut table = RuleTableBuilder::default();
        for (id, rule) in rules {
            let compiled = rule.compile()?.into_managed().with_line(id as usize);
            match &rule.clients {
                RuleClients::All => table.add_pattern(compiled),
                RuleClients::Anonymous => table.add_own(None, compiled),
                RuleClients::User(name) => table.add_own(Some(name), compiled),
            }
        }
        Ok(Self {
            rules: Arc::new(table.build()),
            ..self
        })
    }

    /// Sets the tenants of the users.
    #[must_use]
    pub fn with_tenants(mut self, tenants: RecordedTenants) -> Self {
        self.tenants = Arc::new(tenants);
        self
    }

    /// Returns the first logins with new passwords, which the policies of all revisions report.
    pub fn first_logins(&self) -> &Arc<FirstLogins> {
        &self.first_logins
    }

    /// Returns whether there is any managed user.
    pub fn has_users(&self) -> bool {
        let users = self.users.as_ref();
        users.is_some_and(|users| users.file().has_users())
    }

    /// Returns the rules of `file` followed by the managed rules, or `None` if there are no managed rules.
    pub(crate) fn extend(&self, file: Option<&AclFile>) -> Option<AclFile> {
        if self.rules.is_empty() {
            return None;
        }
        let file = file.cloned().unwrap_or_default();
        Some(file.with_managed(self.rules.clone()))
    }
}

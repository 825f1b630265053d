//! Users and rules that operators edit while the broker runs.

use std::sync::Arc;

use crate::acl::{RuleTable, RuleTableBuilder};
use crate::{
    AclFile, AclRule, HashError, HashingPool, InvalidFilter, InvalidHash, PasswordAuthenticator,
    PasswordFile, PasswordHash, RecordedTenants, RuleClients, UserGeneration,
};

/// Reason why managed users or rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManagedError {
    #[error("user {0:?}: {1}")]
    User(String, InvalidHash),
    #[error("rule {0}: {1}")]
    Rule(u32, InvalidFilter),
    #[error(transparent)]
    Hash(#[from] HashError),
}

/// Users and rules that operators edit through the admin API.
/// [`AccessPolicy::with_managed`](crate::AccessPolicy::with_managed) adds them to those of the configured files. Cheap
/// to clone.
#[derive(Clone, Default)]
pub struct ManagedAccess {
    pub(crate) revision: u64,
    pub(crate) users: Option<Arc<PasswordAuthenticator>>,
    rules: Arc<RuleTable>,
    pub(crate) tenants: Arc<RecordedTenants>,
}

impl ManagedAccess {
    /// Creates a set without users and rules. `revision` must be higher than that of all earlier sets, because it
    /// invalidates cached decisions.
    pub fn new(revision: u64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// Sets the users, each with name, password hash and generation. Even if `users` is empty, a policy that uses the
    /// result no longer accepts unverified user names.
    ///
    /// # Errors
    /// A hash is invalid, or the operating system provides no random bytes.
    pub fn with_users<'a>(
        self,
        users: impl Iterator<Item = (&'a str, &'a str, UserGeneration)>,
        pool: Arc<HashingPool>,
    ) -> Result<Self, ManagedError> {
        let parse = |(name, hash, generation)| match PasswordHash::parse(hash) {
            Ok(hash) => Ok((name, hash, generation)),
            Err(problem) => Err(ManagedError::User(String::from(name), problem)),
        };
        let users = PasswordFile::from_hashes(users.map(parse).collect::<Result<_, _>>()?);
        let users = PasswordAuthenticator::new(users, pool)?;
        Ok(Self {
            users: Some(Arc::new(users.into_managed())),
            ..self
        })
    }

    /// Sets the rules, each with its ID.
    ///
    /// # Errors
    /// The topic of a rule is invalid.
    pub fn with_rules<'a>(
        self,
        rules: impl Iterator<Item = (u32, &'a AclRule)>,
    ) -> Result<Self, ManagedError> {
        let mut table = RuleTableBuilder::default();
        for (id, rule) in rules {
            let compiled = rule.compile();
            let compiled = compiled.map_err(|problem| ManagedError::Rule(id, problem))?;
            let compiled = compiled.into_managed().with_line(id as usize);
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

    /// Returns whether there is any managed user.
    pub fn has_users(&self) -> bool {
        let users = self.users.as_ref();
        users.is_some_and(|users| users.file().users().next().is_some())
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

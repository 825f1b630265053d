//! Effects of changed users and access rules on an existing session.

use std::collections::HashMap;
use std::sync::Arc;

use dunlin_auth::{AccessPolicy, ManagedAccess};
use dunlin_codec::ReasonCode;
use dunlin_connection::{ListenerContext, apply_read_permissions};
use dunlin_router::{ClientInfo, Router, Session};
use dunlin_time::WallTime;

/// Users and access rules to apply to each session. Applying them twice has no further effect.
#[derive(Default)]
pub struct SessionTerms {
    /// Listeners whose rules decide what sessions may read. With `None`, read permissions stay as they are.
    pub listeners: Option<Vec<Arc<ListenerContext>>>,
    /// Access policies that must still admit the clients, each with the listener name that its connections have.
    pub policies: Vec<(Arc<str>, Arc<AccessPolicy>)>,
    /// Changes of the managed users, oldest first. A change is removed once it has reached all sessions.
    pub users: Vec<UserChanges>,
}

/// Managed users that one change has created or deleted.
pub struct UserChanges {
    changes: HashMap<Box<str>, UserChange>,
    at: WallTime,
    /// Contexts of all listeners that clients may have used.
    contexts: Vec<Arc<ListenerContext>>,
}

#[derive(Clone, Copy)]
enum UserChange {
    Created,
    Deleted,
}

impl SessionTerms {
    /// Returns whether the terms can't affect any session.
    pub fn is_empty(&self) -> bool {
        self.listeners.is_none() && self.policies.is_empty() && self.users.is_empty()
    }

    /// Replaces the rules by newer ones. Earlier changes of users still apply: a user that was deleted and created again
    /// must lose its old connections.
    pub fn supersede(&mut self, newer: SessionTerms) {
        self.listeners = newer.listeners.or(self.listeners.take());
        self.policies = newer.policies;
        self.users.extend(newer.users);
    }

    /// Updates the read permissions of a session. If its client could not log in again, disconnects it without
    /// publishing its will.
    pub fn apply(&self, router: &Router, session: &Arc<Session>) {
        if let Some(listeners) = &self.listeners {
            apply_read_permissions(router, session, listeners);
        }
        let client = session.client_info();
        let mut policies = self.policies.iter();
        let policy = policies.find(|(name, _)| is_listener_of(session, &client, name));
        let user = client.user.as_deref();
        if policy.is_some_and(|(_, policy)| !policy.still_admits(user, client.is_local))
            || self.users.iter().any(|it| it.revokes(session, &client))
        {
            session.disconnect(ReasonCode::NotAuthorized, "the user has lost access");
            router.discard_will(session);
        }
    }
}

impl UserChanges {
    /// Compares two versions of the managed users. Returns `None` if both have the same user names.
    pub fn between(
        before: &ManagedAccess,
        after: &ManagedAccess,
        at: WallTime,
        contexts: Vec<Arc<ListenerContext>>,
    ) -> Option<Self> {
        let created = after.user_names().filter(|name| !before.has_user(name));
        let deleted = before.user_names().filter(|name| !after.has_user(name));
        let created = created.map(|name| (name.into(), UserChange::Created));
        let deleted = deleted.map(|name| (name.into(), UserChange::Deleted));
        let changes: HashMap<_, _> = created.chain(deleted).collect();
        (!changes.is_empty()).then_some(UserChanges {
            changes,
            at,
            contexts,
        })
    }

    /// Returns whether the client belongs to a deleted user, or uses the name of a new user without having sent its
    /// password. [`AccessPolicy::still_admits`] can't tell this if an authentication plugin may know the user.
    fn revokes(&self, session: &Session, client: &ClientInfo) -> bool {
        let Some(user) = client.user.as_deref() else {
            return false;
        };
        // A client that has connected after the change was checked against the new users.
        let is_revoked = match self.changes.get(user) {
            None => false,
            Some(UserChange::Created) => session.is_connected() && client.since <= self.at,
            Some(UserChange::Deleted) => !session.is_connected() || client.since <= self.at,
        };
        is_revoked
            && self.contexts.iter().any(|context| {
                is_listener_of(session, client, &context.name)
                    && context.access.load().checks_managed_password(user)
            })
    }
}

/// Returns whether the listener `name` is responsible for a session. An offline session can outlive its listener, and
/// then belongs to a listener with the same name.
fn is_listener_of(session: &Session, client: &ClientInfo, name: &Arc<str>) -> bool {
    let used = client.listener.as_ref();
    used.is_some_and(|used| Arc::ptr_eq(used, name) || !session.is_connected() && used == name)
}

//! Keeps the managed users and rules in the access policies of all listeners up to date.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use dunlin_auth::{AccessPolicy, ManagedAccess};
use dunlin_codec::ReasonCode;
use dunlin_connection::ListenerContext;
use dunlin_router::{Router, Session};

/// The managed users and rules, and the listener contexts whose policies contain them.
#[derive(Default)]
pub struct ManagedPolicies {
    pub managed: ManagedAccess,
    /// Contexts of staged, running and closed listeners, and those of earlier configurations that connections still use.
    contexts: RefCell<Vec<Weak<ListenerContext>>>,
}

impl ManagedPolicies {
    /// Updates the policy of `context` at each later change, as long as the context is in use.
    pub fn register(&self, context: &Arc<ListenerContext>) {
        let mut contexts = self.contexts.borrow_mut();
        contexts.retain(|context| context.strong_count() > 0);
        contexts.push(Arc::downgrade(context));
    }

    /// Returns the contexts in use, oldest first.
    pub fn contexts(&self) -> Vec<Arc<ListenerContext>> {
        let contexts = self.contexts.borrow();
        contexts.iter().filter_map(Weak::upgrade).collect()
    }

    /// Replaces the managed users and rules in all policies, and disconnects the clients of deleted users, and
    /// clients that use the name of a new user without having sent its password.
    pub fn replace(&mut self, managed: &ManagedAccess, router: &Router) {
        let before = std::mem::replace(&mut self.managed, managed.clone());
        let contexts = self.contexts();
        // Contexts that shared a policy share its replacement, which can contain a copy of a large ACL file.
        let mut replaced: Vec<(Arc<AccessPolicy>, Arc<AccessPolicy>)> = Vec::new();
        for context in &contexts {
            let old = context.access.load_full();
            let known = replaced.iter().find(|(known, _)| Arc::ptr_eq(known, &old));
            let known = known.map(|(_, new)| new.clone());
            let new = known.unwrap_or_else(|| Arc::new(old.with_managed(managed)));
            context.access.store(new.clone());
            replaced.push((old, new));
        }
        // A policy with an authentication plugin still admits every connected client, because the plugin may know it.
        for session in router.list_sessions(usize::MAX) {
            let info = session.client_info();
            let (Some(user), Some(listener)) = (info.user.as_deref(), &info.listener) else {
                continue;
            };
            let has_checked_it = |context: &Arc<ListenerContext>| {
                is_listener_of(&session, listener, &context.name)
                    && context.access.load().checks_managed_password(user)
            };
            let has_lost_access = match (before.has_user(user), managed.has_user(user)) {
                (true, false) => true,
                (false, true) => session.is_connected(),
                _ => false,
            };
            if has_lost_access && contexts.iter().any(has_checked_it) {
                session.disconnect(ReasonCode::NotAuthorized, "the user has lost access");
                router.discard_will(&session);
            }
        }
    }
}

/// Returns whether the listener `name` is responsible for a session whose client has connected to the listener `used`. An
/// offline session can outlive its listener, and then belongs to a listener with the same name.
pub fn is_listener_of(session: &Session, used: &Arc<str>, name: &Arc<str>) -> bool {
    Arc::ptr_eq(used, name) || !session.is_connected() && used == name
}

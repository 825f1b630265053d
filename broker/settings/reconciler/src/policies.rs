//! Keeps the managed users and rules in the access policies of all listeners up to date.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use dunlin_auth::{AccessPolicy, ManagedAccess};
use dunlin_connection::ListenerContext;

/// The managed users and rules, and the listener contexts whose policies contain them.
#[derive(Default)]
pub struct ManagedPolicies {
    pub managed: ManagedAccess,
    /// Contexts of staged, running and closed listeners, and those of earlier configurations that connections still use.
    contexts: RefCell<Vec<Weak<ListenerContext>>>,
}

impl ManagedPolicies {
    /// Registers a listener's context, so that its access policy is updated whenever the managed users or rules change.
    /// The registration ends when the context is dropped.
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

    /// Replaces the managed users and rules in all policies.
    pub fn replace(&mut self, managed: &ManagedAccess) {
        self.managed = managed.clone();
        let contexts = self.contexts();
        // Several listener contexts can point to the same access policy. Remember each pair of old and new policy, so
        // that such contexts also point to the same new one.
        let mut replaced: Vec<(Arc<AccessPolicy>, Arc<AccessPolicy>)> = Vec::new();
        for context in &contexts {
            let old = context.access.load_full();
            let known = replaced.iter().find(|(known, _)| Arc::ptr_eq(known, &old));
            let known = known.map(|(_, new)| new.clone());
            let new = known.unwrap_or_else(|| Arc::new(old.with_managed(managed)));
            context.access.store(new.clone());
            replaced.push((old, new));
        }
    }
}

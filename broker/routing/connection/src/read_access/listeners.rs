//! Assignment of sessions to the listeners of a configuration, at startup and after each reload.

use std::sync::Arc;

use dunlin_auth::Principal;
use dunlin_router::{CheckScope, Router, Session, SessionAccess};
use dunlin_topic::{MountPoint, SubscriptionBuf};

use super::{ReadPermissions, identity, restricting_mount_point};
use crate::listener::{ListenerContext, is_reserved_client_id};

/// Applies the access rules of `listeners` to the messages that are queued for a session from now on. The session gets
/// the rules of the listener through which its client has last connected.
pub fn apply_read_permissions(
    router: &Router,
    session: &Session,
    listeners: &[Arc<ListenerContext>],
) {
    let listeners = Listeners {
        all: listeners,
        is_clustered: router.cluster().is_some(),
    };
    // Bridges and nodes use none of these listeners. Their connections apply new rules themselves.
    if !is_reserved_client_id(&session.client_id) {
        SessionAccess::update(session, |access, filters| {
            listeners.apply(session, access, filters)
        });
    }
}

/// Listeners of a configuration.
pub(crate) struct Listeners<'a> {
    pub all: &'a [Arc<ListenerContext>],
    pub is_clustered: bool,
}

impl Listeners<'_> {
    fn apply(
        &self,
        session: &Session,
        access: &mut SessionAccess,
        filters: &[SubscriptionBuf],
    ) -> CheckScope {
        let info = session.client_info();
        let Some(name) = info.listener else {
            return CheckScope::Nothing;
        };
        let mut principal = Principal::new(session.client_id.clone(), info.user);
        let previous = access
            .permissions
            .as_deref()
            .and_then(ReadPermissions::downcast_from_read_access);
        let permissions = if let Some(previous) = previous {
            let listener = match &previous.listener {
                // A connection keeps its listener, even if the configuration no longer has it.
                Some(listener) if session.is_connected() => Some(listener.clone()),
                Some(listener) => self.find(&listener.name, Some(&listener.key)),
                None => self.find(&name, None),
            };
            ReadPermissions::new(
                previous.principal.clone(),
                listener,
                previous.mount_point.clone(),
            )
        } else if let Some(restored) = access.take_restored() {
            let listener = self.find(&name, Some(&restored.listener_key));
            if let Some(listener) = &listener {
                listener.limits.load().mount_points.assign(session);
                // An unnamed listener is named after its bind address, so a session that comes from another node has a
                // listener name that doesn't exist here. Store the local name, so that later lookups find the listener.
                session.update_client_info(|info| info.listener = Some(listener.name.clone()));
            }
            let mount_point = listener.as_ref().map(|listener| {
                restricting_mount_point(&listener.mount_point_of(&session.client_id), filters)
            });
            if let Some(details) = restored.details {
                principal = identity::add_stored_details_to_principal(principal, details, name);
            }
            ReadPermissions::new(principal, listener, mount_point.unwrap_or_default())
        } else if session.is_connected() {
            // Don't set the read permissions of a connected client here, because only its connection knows its listener
            // for certain. If that listener seems to have access rules, wake the connection, which then sets them.
            let listener = self.find(&name, None);
            if listener.is_some_and(|it| !it.access.load().allows_every_topic()) {
                session.wake();
            }
            return CheckScope::Nothing;
        } else {
            ReadPermissions::new(principal, self.find(&name, None), MountPoint::default())
        };
        permissions.save_in_session(access, filters, CheckScope::All)
    }

    /// Returns the listener with this name. A listener without a configured name is named after its address, which may be
    /// ambiguous or belong to another node. In that case, the listener is found by its position in the configuration, which
    /// `key` contains.
    pub fn find(&self, name: &str, key: Option<&str>) -> Option<Arc<ListenerContext>> {
        let mut named = self.all.iter().filter(|listener| *listener.name == *name);
        if let (Some(only), None) = (named.next(), named.next()) {
            return Some(only.clone());
        }
        // Find the listener by `key`, its position in the configuration's list of listeners, which is the same on all
        // nodes of a cluster. On a single broker, the name must match too, because another listener may have taken the
        // position of a removed one.
        let mut all = self.all.iter();
        let found =
            all.find(|it| Some(&*it.key) == key && (self.is_clustered || *it.name == *name));
        found.cloned()
    }
}

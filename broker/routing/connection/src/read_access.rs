//! Read permissions of sessions. The router checks them before it queues a message, also for offline clients.

pub(crate) mod identity;
pub(crate) mod listeners;

use std::any::Any;
use std::sync::Arc;

use dunlin_auth::{AccessPolicy, AccessRequest, Action, Decision, DecisionCache, Principal};
use dunlin_metrics::{Incident, Recipient, WorkerCounters};
use dunlin_router::ports::{PluginTime, ReadAccess, ReadDecision, ReadRequest, Urgency};
use dunlin_router::{Attached, CheckScope, ClientInfo, Router, Session, SessionAccess};
use dunlin_time::Monotonic;
use dunlin_topic::{MountPoint, SubscriptionBuf, TopicName};
use parking_lot::Mutex;

use crate::listener::ListenerContext;

/// Returns the identity of a session's current or last client, if access rules apply to it or plugins have provided
/// details about it.
pub fn session_principal(session: &Session) -> Option<Principal> {
    let permissions = SessionAccess::of(session)?;
    Some(
        ReadPermissions::downcast_from_read_access(&*permissions)?
            .principal
            .clone(),
    )
}

/// Returns the listener of a session's current or last client, if its rules restrict the client.
pub fn session_listener(session: &Session) -> Option<Arc<ListenerContext>> {
    let permissions = SessionAccess::of(session)?;
    ReadPermissions::downcast_from_read_access(&*permissions)?
        .listener
        .clone()
}

/// Stores the identity of a client with the session that it has just got, unless the store already has it. Call it
/// while the session still has the information about its previous client.
pub(crate) fn record_identity(
    router: &Router,
    attached: &mut Attached,
    client: &ClientInfo,
    principal: &Principal,
    listener: &ListenerContext,
) {
    let session = &attached.session;
    if !session.is_stored() {
        return;
    }
    let previous = session.client_info();
    let is_unchanged = previous.listener.as_ref() == Some(&listener.name)
        && previous.user.as_deref() == principal.username()
        && (previous.login, previous.is_local) == (client.login, client.is_local)
        && identity::stored_password_version(&previous)
            == identity::stored_password_version(client)
        && previous.labels == client.labels
        && principal.details().is_none()
        && session_principal(session).is_none_or(|previous| previous.details().is_none());
    let change = (!is_unchanged)
        .then(|| identity::store_change_for_identity(session, client, principal, listener));
    match change.flatten() {
        Some(change) if attached.state.is_some() => {
            attached.commit = router.record(&[change], Urgency::Now);
        }
        // Don't wait for a commit: a new session needs its client's stored identity only once it has a subscription,
        // and the commit of that subscription also saves the identity.
        Some(change) => {
            router.record(&[change], Urgency::Later);
        }
        None => {}
    }
}

/// Identity of a session's current or last client, and the listener whose rules apply to it.
pub(crate) struct ReadPermissions {
    principal: Principal,
    /// `None` if the configuration no longer has the listener. Messages are then checked on delivery, with the rules of
    /// the client's next listener.
    listener: Option<Arc<ListenerContext>>,
    /// Mount point to which deliveries must be restricted. Empty, which skips that check, if all subscriptions of the
    /// session are within its listener's mount point, and so can't match other topics.
    mount_point: MountPoint,
    // Never locked while an authorizer runs.
    cache: Mutex<DecisionCache>,
}

impl ReadPermissions {
    /// Sets the read permissions of a session to those of a connected client. `scope` applies if access rules restrict
    /// the client.
    pub fn install(
        session: &Session,
        principal: &Principal,
        listener: &Arc<ListenerContext>,
        mount_point: &MountPoint,
        scope: CheckScope,
    ) {
        SessionAccess::update(session, |access, filters| {
            access.restored = None;
            let mount_point = restricting_mount_point(mount_point, filters);
            let permissions = Self::new(principal.clone(), Some(listener.clone()), mount_point);
            permissions.save_in_session(access, filters, scope)
        });
    }

    fn new(
        principal: Principal,
        listener: Option<Arc<ListenerContext>>,
        mount_point: MountPoint,
    ) -> Self {
        ReadPermissions {
            principal,
            listener,
            mount_point,
            cache: Mutex::default(),
        }
    }

    fn downcast_from_read_access(permissions: &dyn ReadAccess) -> Option<&Self> {
        (permissions as &dyn Any).downcast_ref()
    }

    /// Saves these permissions in a session, unless the client may read all topics and has no details, such as
    /// attributes, to keep. `scope` says which queued messages to check against them. Returns `scope`, or
    /// [`CheckScope::Nothing`] if the client may read all topics.
    fn save_in_session(
        self,
        access: &mut SessionAccess,
        filters: &[SubscriptionBuf],
        scope: CheckScope,
    ) -> CheckScope {
        let has_rules = |listener: &Arc<ListenerContext>| {
            let policy = listener.access.load();
            // Even if the configuration no longer has any rules or tenants, messages for a subscription below
            // `$tenant/` must be authorized, because data of former tenants may remain there.
            let mut filters = filters
                .iter()
                .map(|subscription| subscription.as_subscription().filter);
            !policy.allows_every_topic()
                || self.principal.granted_rules().is_some()
                || filters.any(|filter| {
                    policy.needs_tenant_grant(&self.principal, filter.as_str().as_bytes())
                })
        };
        let is_restricted =
            !self.mount_point.is_empty() || self.listener.as_ref().is_some_and(has_rules);
        let is_needed = is_restricted || self.principal.details().is_some();
        access.permissions = is_needed.then(|| Arc::new(self) as Arc<dyn ReadAccess>);
        if is_restricted {
            scope
        } else {
            CheckScope::Nothing
        }
    }

    /// Returns whether the client may read a message, or `None` if this can't be decided now.
    fn is_allowed(
        &self,
        policy: &AccessPolicy,
        request: &AccessRequest<'_>,
        plugin_time: &mut PluginTime,
    ) -> Option<bool> {
        let (decision_cache_epoch, has_plugins) =
            (policy.decision_cache_epoch(), policy.has_plugins());
        // The current time is only needed with plugins, because only their cached decisions expire.
        let now = if has_plugins {
            plugin_time.now()
        } else {
            Monotonic(0)
        };
        let cached =
            self.cache
                .lock()
                .get(decision_cache_epoch, request.action, request.topic, now);
        if cached.is_some() {
            return cached;
        }
        let authorize = || policy.authorize(&self.principal, request);
        let response = if !has_plugins {
            Some(authorize())
        } else if self.lacks_client_details_for_plugins(policy) {
            None
        } else {
            plugin_time.run(authorize)
        };
        let Some(response) = response else {
            return policy
                .denies_without_plugins(&self.principal, request)
                .then_some(false);
        };
        let is_allowed = match response.decision {
            Decision::Allow => true,
            Decision::Deny => false,
            Decision::Next | Decision::Unavailable => return None,
        };
        self.cache.lock().insert(
            decision_cache_epoch,
            request,
            is_allowed,
            response.validity,
            now,
        );
        Some(is_allowed)
    }

    /// Returns whether plugins need the client's details (address, listener and attributes), but these aren't known.
    /// The plugins could then deny a message by mistake.
    fn lacks_client_details_for_plugins(&self, policy: &AccessPolicy) -> bool {
        policy.needs_principal_details() && self.principal.details().is_none()
    }

    fn explain_denied_delivery(
        &self,
        policy: &AccessPolicy,
        topic: &str,
        plugin_time: &mut PluginTime,
    ) -> Option<String> {
        if !self.mount_point.contains(topic.as_bytes()) {
            return Some("the topic is outside the mount point of the client's listener".into());
        }
        let topic = TopicName::new_bounded(topic, usize::MAX).ok()?;
        let request = AccessRequest::new(Action::Receive, topic);
        let explain = || policy.explain(&self.principal, &request).to_string();
        if !policy.has_plugins() {
            Some(explain())
        } else if self.lacks_client_details_for_plugins(policy) {
            None
        } else {
            plugin_time.run(explain)
        }
    }
}

impl ReadAccess for ReadPermissions {
    fn check(&self, request: ReadRequest<'_>, plugin_time: &mut PluginTime) -> ReadDecision {
        let topic = TopicName::new_bounded(request.topic, usize::MAX);
        let (Some(listener), Ok(topic)) = (&self.listener, topic) else {
            return ReadDecision::Undecided;
        };
        if !self.mount_point.contains(request.topic.as_bytes()) {
            return ReadDecision::Denied;
        }
        let request = AccessRequest {
            qos: request.qos,
            retain: request.retain,
            ..AccessRequest::new(Action::Receive, topic)
        };
        let policy = listener.access.load();
        match self.is_allowed(&policy, &request, plugin_time) {
            Some(true) if policy.has_plugins() => ReadDecision::AllowedForNow,
            Some(true) => ReadDecision::Allowed,
            Some(false) => ReadDecision::Denied,
            None => ReadDecision::Undecided,
        }
    }

    fn report_denied(
        &self,
        topic: &str,
        origin: &dyn Fn() -> Incident,
        counters: &WorkerCounters,
        plugin_time: &mut PluginTime,
    ) {
        let Some(listener) = &self.listener else {
            return;
        };
        let (client_id, event) = (self.principal.client_id(), "delivery denied");
        counters
            .incidents()
            .record_by_topic(Recipient(client_id), event, topic, || {
                let cause =
                    self.explain_denied_delivery(&listener.access.load(), topic, plugin_time);
                Incident {
                    event,
                    client_id: Some(client_id.into()),
                    user: listener
                        .access
                        .load()
                        .tenancy()
                        .user_of(&self.principal)
                        .map(Into::into),
                    listener: Some(listener.name.to_string()),
                    topic: Some(topic.into()),
                    cause: cause.unwrap_or_else(|| "the access rules deny it".into()),
                    ..origin()
                }
            });
    }

    fn clear_cache(&self) {
        *self.cache.lock() = DecisionCache::default();
    }
}

/// Returns the mount point if one of the filters is outside it, because the client has subscribed through another
/// listener. Otherwise, returns an empty mount point, which needs no checks.
fn restricting_mount_point(mount_point: &MountPoint, filters: &[SubscriptionBuf]) -> MountPoint {
    let mut filters = filters.iter().map(|it| it.as_subscription().filter);
    if mount_point.is_empty()
        || filters.all(|filter| mount_point.contains(filter.as_str().as_bytes()))
    {
        MountPoint::default()
    } else {
        mount_point.clone()
    }
}

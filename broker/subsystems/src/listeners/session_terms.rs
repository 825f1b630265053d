//! Effects of changed users and access rules on an existing session.

use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Login, LoginStatus};
use dunlin_codec::ReasonCode;
use dunlin_connection::{ListenerContext, apply_read_permissions, is_reserved_client_id};
use dunlin_queues::Address;
use dunlin_router::{ClientInfo, Revocation, Router, Session};

/// Users and access rules to apply to each session. Applying them twice has no further effect.
#[derive(Default)]
pub struct SessionTerms {
    /// Listeners whose rules decide what sessions may read. With `None`, read permissions stay as they are.
    pub listeners: Option<Vec<Arc<ListenerContext>>>,
    /// Access policies that must still admit the clients, each with the listener name that its connections have.
    pub policies: Vec<(Arc<str>, Arc<AccessPolicy>)>,
}

impl SessionTerms {
    /// Returns whether there are no users or access rules to apply to sessions.
    pub fn is_empty(&self) -> bool {
        self.listeners.is_none() && self.policies.is_empty()
    }

    /// Replaces the users and access rules to apply with those of a later change.
    pub fn supersede(&mut self, newer: SessionTerms) {
        self.listeners = newer.listeners.or(self.listeners.take());
        self.policies = newer.policies;
    }

    /// Updates the read permissions of a session. If its client could not log in again, disconnects it without
    /// publishing its will. If its user was deleted, also ends the session.
    pub fn apply(&self, router: &Router, session: &Arc<Session>) {
        if let Some(listeners) = &self.listeners {
            apply_read_permissions(router, session, listeners);
            // Wake an idle consumer of a queue, which may now be allowed to take waiting messages. No new message may come
            // to wake it.
            if session.is_connected()
                && router
                    .subscriptions_of(session)
                    .iter()
                    .any(Address::may_be_address)
            {
                session.wake();
            }
        }
        if is_reserved_client_id(&session.client_id) {
            return;
        }
        let (is_connected, message) = (session.is_connected(), "the user has lost access");
        dunlin_router::revoke_if(
            router,
            session,
            ReasonCode::NotAuthorized,
            message,
            |client| match self.login_status(&session.client_id, client, is_connected)? {
                LoginStatus::Valid => None,
                LoginStatus::Refused => Some(Revocation::Connection),
                LoginStatus::Deleted => Some(Revocation::Session),
            },
        );
    }

    /// Returns whether the client could still log in, or `None` if no policy is responsible for the client. If an older
    /// release has stored the session without the kind of login, also infers it and sets it in `client`, so that a later
    /// deletion of the user is recognized.
    fn login_status(
        &self,
        client_id: &str,
        client: &mut ClientInfo,
        is_connected: bool,
    ) -> Option<LoginStatus> {
        let (used, user) = (client.listener.as_ref()?, client.user.as_deref());
        let (all, login) = (self.policies.iter(), Login::decode(client.login));
        let best = |is_responsible: &dyn Fn(&Arc<str>, &AccessPolicy) -> bool| {
            let policies = all.clone().filter(|(name, it)| is_responsible(name, it));
            let judged = policies.map(|(_, policy)| {
                let login = match login {
                    Login::Unknown if !is_connected => policy.infer_login(user),
                    known => known,
                };
                let mut status = policy.login_status(login, user, client.is_local);
                if !policy.tenancy().still_admits(client_id, login, user) {
                    status = status.max(LoginStatus::Refused);
                }
                (status, login)
            });
            judged.min_by_key(|(status, _)| *status)
        };
        let mut found = best(&|name, _| Arc::ptr_eq(name, used));
        if !is_connected {
            // An offline session can outlive its listener. The listeners with the same name are then responsible for it. If
            // there are none, any listener with managed users can check a managed user, because these users are the same
            // everywhere.
            let is_managed = matches!(login, Login::Managed(_));
            found = found
                .or_else(|| best(&|name, _| name == used))
                .or_else(|| best(&|_, policy| is_managed && policy.uses_managed_users()));
        }
        let (status, login) = found?;
        client.login = login.encode();
        Some(status)
    }
}

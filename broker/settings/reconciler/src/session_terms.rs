//! Effects of changed users and access rules on an existing session.

use std::collections::HashSet;
use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Login, LoginStatus, PasswordVersion};
use dunlin_catalog::MAX_ENDED_LOGINS;
use dunlin_codec::ReasonCode;
use dunlin_connection::{
    ListenerContext, apply_read_permissions, certificate_serial, is_reserved_client_id,
    revoke_certificate,
};
use dunlin_net::RevocationLists;
use dunlin_queues::Address;
use dunlin_router::{ClientInfo, Revocation, Router, Session};

/// Users and access rules to apply to each session. Applying them twice has no further effect.
#[derive(Clone, Default)]
pub struct SessionTerms {
    /// Listeners from whose access rules the read permissions of each session are computed again. `None` if this change
    /// doesn't affect read permissions.
    pub listeners: Option<Vec<Arc<ListenerContext>>>,
    /// Access policies against which the login of each session's client is checked again. Each is paired with the name
    /// of its listener, by which a session finds its policy.
    pub policies: Vec<(Arc<str>, Arc<AccessPolicy>)>,
    /// Revocation lists for client certificates, each with the name of its listener. Empty if this change doesn't
    /// affect them.
    pub revocation_lists: Vec<(Arc<str>, Arc<RevocationLists>)>,
    /// Users whose logins this change may end. `None` if it may affect any session, or over [`MAX_ENDED_LOGINS`] users.
    pub only_users: Option<Arc<HashSet<String>>>,
    /// Whether this change may affect the read permissions of sessions beyond those of `only_users`.
    pub has_new_rules: bool,
}

impl SessionTerms {
    /// Returns whether there are no users or access rules to apply to sessions.
    pub fn is_empty(&self) -> bool {
        self.listeners.is_none() && self.policies.is_empty() && self.revocation_lists.is_empty()
    }

    /// Replaces the users and access rules to apply with those of a later change.
    pub fn replace_with_newer(&mut self, newer: SessionTerms) {
        self.listeners = newer.listeners.or(self.listeners.take());
        self.policies = newer.policies;
        self.has_new_rules |= newer.has_new_rules;
        self.only_users = match (self.only_users.take(), newer.only_users) {
            (Some(mut users), Some(more)) if users.len() + more.len() <= MAX_ENDED_LOGINS => {
                if users.is_empty() {
                    users = more;
                } else if !more.is_empty() {
                    Arc::make_mut(&mut users).extend(more.iter().cloned());
                }
                Some(users)
            }
            _ => None,
        };
        if !newer.revocation_lists.is_empty() {
            self.revocation_lists = newer.revocation_lists;
        }
    }

    /// Updates the read permissions of a session. If the new users and rules would refuse its client's login,
    /// disconnects the client without publishing its will. If its user was deleted or its certificate revoked, also
    /// ends the session.
    pub fn enforce_on_session(&self, router: &Router, session: &Arc<Session>) {
        let may_end_login = self.may_end_login(session);
        if !may_end_login && !self.has_new_rules {
            return;
        }
        if let Some(listeners) = &self.listeners {
            apply_read_permissions(router, session, listeners);
            // Wake an idle consumer of a queue, because the new rules may allow it to take messages that are already
            // waiting. Otherwise, it would sleep until the next message arrives, which might never happen.
            if session.is_connected()
                && router
                    .subscriptions_of(session)
                    .iter()
                    .any(Address::may_be_address)
            {
                session.wake();
            }
        }
        if !may_end_login || is_reserved_client_id(&session.client_id) {
            return;
        }
        self.enforce_revocation_lists(router, session);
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

    /// Returns whether the user of an offline client was deleted.
    pub(crate) fn is_user_deleted(&self, client_id: &str, mut client: ClientInfo) -> bool {
        let is_connected = false;
        self.login_status(client_id, &mut client, is_connected) == Some(LoginStatus::Deleted)
    }

    /// Returns whether [`SessionTerms::enforce_on_session`] has anything to check.
    pub(crate) fn may_affect(&self, session: &Session) -> bool {
        self.has_new_rules || self.may_end_login(session)
    }

    /// Checking a login takes up to four searches in the catalog, which cost far more than this test.
    fn may_end_login(&self, session: &Session) -> bool {
        let Some(users) = &self.only_users else {
            return true;
        };
        session.read_client(|client| client.user.is_some_and(|user| users.contains(user)))
    }

    /// Calls [`revoke_certificate`] if the lists of the client's listener revoke its certificate.
    fn enforce_revocation_lists(&self, router: &Router, session: &Arc<Session>) {
        if self.revocation_lists.is_empty() {
            return;
        }
        // The signature of a list may have to be verified, which must not happen while the session is locked.
        let checked = session.client_info();
        let (Some(serial), Some(used)) = (certificate_serial(&checked), &checked.listener) else {
            return;
        };
        // The listener of an offline client may have been replaced by one with the same name.
        let all = || self.revocation_lists.iter();
        let own = all().find(|(name, _)| Arc::ptr_eq(name, used));
        let found = own.or_else(|| all().find(|(name, _)| name == used));
        if found.is_some_and(|(_, lists)| lists.revokes(serial)) {
            revoke_certificate(router, session, serial);
        }
    }

    /// Checks a client's login again, against the access policy of the listener that the client has used. Returns
    /// `None` if there is no such policy.
    ///
    /// Sessions from older releases don't record how the client has logged in. For these, this function infers the
    /// login method and stores it in `client`, so that a later deletion of the user is recognized.
    fn login_status(
        &self,
        client_id: &str,
        client: &mut ClientInfo,
        is_connected: bool,
    ) -> Option<LoginStatus> {
        let (used, user) = (client.listener.as_ref()?, client.user.as_deref());
        let (all, login) = (self.policies.iter(), Login::decode(client.login));
        // A stored version is only for display: this node may not know that password yet, or the client may be resuming
        // the session with a newer one.
        let password = client.password_version.filter(|_| !client.is_restored());
        let password = password.map(PasswordVersion);
        let best = |is_responsible: &dyn Fn(&Arc<str>, &AccessPolicy) -> bool| {
            let policies = all.clone().filter(|(name, it)| is_responsible(name, it));
            let judged = policies.map(|(_, policy)| {
                let login = match login {
                    Login::Unknown if !is_connected => policy.infer_login(user),
                    known => known,
                };
                let mut status = policy.login_status(login, user, client.is_local);
                if !policy.tenancy().still_admits(client_id, login, user)
                    || policy.has_changed_password(user, password)
                {
                    status = status.max(LoginStatus::Refused);
                }
                (status, login)
            });
            judged.min_by_key(|(status, _)| *status)
        };
        let mut found = best(&|name, _| Arc::ptr_eq(name, used));
        if !is_connected {
            // The listener that an offline client has used may have been replaced by a reload or restart. Then check
            // the login against the current listeners of that name. If there are none, a managed user can be checked
            // against any listener that accepts managed users, because they are the same on all listeners.
            let is_managed = matches!(login, Login::Managed(_));
            found = found
                .or_else(|| best(&|name, _| name == used))
                .or_else(|| best(&|_, policy| is_managed && policy.uses_managed_users()));
        }
        let (status, login) = found?;
        client.login = login.encode();
        if status != LoginStatus::Valid {
            // Otherwise, a later pass could disconnect a client that is just resuming the session with the new password.
            client.password_version = None;
        }
        Some(status)
    }
}

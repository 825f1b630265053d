//! Protection of sessions from other clients with the same client ID: those behind another mount point, and those of
//! another user.

use dunlin_auth::{Grant, Login};
use dunlin_router::{AttachError, Claimant, ClientInfo, MountPoints, Revocation, Session};

use crate::connect::connecting::ConnectingClient;
use crate::listener::{ConnectionLimits, ListenerContext};

/// Authenticated client that requests the session with its client ID.
pub(super) struct ClientClaimant<'a> {
    listener: &'a ListenerContext,
    /// `None` for the client of a tenant, which has its own namespace of client IDs on all listeners.
    mount_points: Option<&'a MountPoints>,
    tenant: Option<&'a str>,
    /// User name that the login has granted. `None` for an anonymous client, whichever name it has sent.
    user: Option<&'a str>,
    login: Login,
    /// Whether the sessions of other users are closed to the client.
    respects_owners: bool,
}

impl<'a> ClientClaimant<'a> {
    pub fn new(
        client: &'a ConnectingClient,
        limits: &'a ConnectionLimits,
        grant: &'a Grant,
        tenant: Option<&'a str>,
    ) -> Self {
        let user = grant.username.as_deref();
        let user = user.filter(|_| grant.login.is_verified());
        // Once no listener has logins, no owner could return to its session.
        let has_logins = user.is_some() || client.worker.router.has_logins();
        ClientClaimant {
            listener: &client.listener,
            mount_points: tenant.is_none().then_some(&limits.mount_points),
            tenant,
            user,
            login: grant.login,
            respects_owners: limits.binds_sessions_to_users && has_logins,
        }
    }

    /// Returns whether [`Claimant::check`] can refuse the client at all.
    pub fn may_be_refused(&self) -> bool {
        self.respects_owners
            || self
                .mount_points
                .is_some_and(MountPoints::other_listener_has_different_mount_point)
    }

    fn is_user(&self, name: &str) -> bool {
        let Some(user) = self.user else {
            return false;
        };
        if user == name {
            return true;
        }
        // The user of a tenant may log in as `USER` or as `USER@TENANT`.
        let access = self.listener.access.load();
        let tenancy = access.tenancy();
        tenancy.full_name(self.tenant, user) == tenancy.full_name(self.tenant, name)
    }
}

impl Claimant for ClientClaimant<'_> {
    fn check(&self, session: &Session) -> Result<(), AttachError> {
        if let Some(mount_points) = self.mount_points
            && !mount_points.may_take_over(session)
        {
            return Err(AttachError::OtherMountPoint);
        }
        if !self.respects_owners {
            return Ok(());
        }
        let client = session.client_info();
        match owner(&client) {
            Some(name) if !self.is_user(name) => Err(AttachError::OtherUser),
            _ => Ok(()),
        }
    }

    fn assign(&self, session: &Session) {
        if let Some(mount_points) = self.mount_points {
            mount_points.assign(session);
        }
        let Some(user) = self.user else { return };
        // The connection describes its client only after it has got the session. Until then, another thread could give
        // a new session to another user.
        session.update_client_info(|client| {
            if client.listener.is_none() {
                client.user = Some(user.into());
                client.login = self.login.encode();
            }
        });
    }
}

/// Returns the user to whom the session of `client` belongs. A revoked session has none: its next client gets a new one.
fn owner(client: &ClientInfo) -> Option<&str> {
    let is_owned =
        Login::decode(client.login).is_verified() && client.revocation != Some(Revocation::Session);
    client.user.as_deref().filter(|_| is_owned)
}

#[cfg(test)]
mod tests {
    use dunlin_auth::UserGeneration;

    use super::*;

    #[test]
    fn only_a_granted_name_owns_a_session_until_its_user_is_deleted() {
        let managed = Login::Managed(UserGeneration::new(3));
        for (login, revocation, expected) in [
            (Login::Unknown, None, None),
            (Login::Anonymous, None, None),
            (Login::Certificate, None, Some("ada")),
            (Login::ExternalPassword, None, Some("ada")),
            (Login::ExternalToken, None, Some("ada")),
            (managed, None, Some("ada")),
            (managed, Some(Revocation::Connection), Some("ada")),
            (managed, Some(Revocation::Session), None),
        ] {
            let client = ClientInfo {
                user: Some("ada".into()),
                login: login.encode(),
                revocation,
                ..ClientInfo::default()
            };
            assert_eq!(owner(&client), expected, "{login:?}, {revocation:?}");
        }
    }
}

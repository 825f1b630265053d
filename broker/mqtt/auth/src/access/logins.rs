//! Validity of earlier logins under the current users.

use dunlin_topic::tenant;

use super::{AccessPolicy, AllowAnonymous};
use crate::password::{MAX_OLD_PASSWORDS, ManagedUsers, Passwords};
use crate::{Login, LoginStatus, PasswordFile, PasswordVersion, UserAttributes, UserGeneration};

impl AccessPolicy {
    /// Returns whether an earlier login is still valid, apart from a [changed password](Self::has_changed_password).
    ///
    /// The status is `Deleted` only if the user was deleted from the source that accepted the login: the password file
    /// or the managed users. If the policy no longer has that source, only the user name is checked, so that sessions
    /// survive a mistake in the configuration.
    pub fn login_status(&self, login: Login, user: Option<&str>, is_local: bool) -> LoginStatus {
        let is_valid = match (login, user, self.file_users(), self.managed_users()) {
            (Login::PasswordFile(generation), Some(user), Some(users), _) => {
                return users.login_status(user, generation);
            }
            (Login::Managed(generation), Some(user), _, Some(users)) => {
                return users.login_status(user, generation);
            }
            // The policy now takes user names from client certificates. The stored login doesn't show whether the
            // client has a certificate, so it may well be able to log in again. Keep its login valid.
            _ if self.certificate_username.is_some() => true,
            (Login::Anonymous, ..) => self.admits_unverified(user, is_local),
            // A plugin accepted this login, but the name now belongs to a user with a password, for whom plugins are no
            // longer asked.
            (Login::ExternalPassword, Some(user), ..) if self.has_user(user) => false,
            _ => self.still_admits(user, is_local),
        };
        if is_valid {
            LoginStatus::Valid
        } else {
            LoginStatus::Refused
        }
    }

    /// Returns whether the password with which a client has logged in as `user` no longer works. A user without a
    /// password is left to [`login_status`](Self::login_status).
    pub fn has_changed_password(&self, user: Option<&str>, used: Option<PasswordVersion>) -> bool {
        let (Some(user), Some(used)) = (user, used) else {
            return false;
        };
        let current = self.password_version(user);
        current.is_some_and(|current| current != used) && !self.is_old_password(user, used)
    }

    /// Returns whether `used` is an earlier password of a managed user, and still works.
    fn is_old_password(&self, user: &str, used: PasswordVersion) -> bool {
        let Some(managed) = self.managed_users() else {
            return false;
        };
        let in_file = self.file_users();
        (0..MAX_OLD_PASSWORDS).any(|index| managed.old_password_version(user, index) == Some(used))
            && !in_file.is_some_and(|users| users.contains_user(user))
    }

    /// Returns the version of the password of a client that another node has accepted with the password `used`. That node
    /// may have checked a password that this one doesn't know, so it watches for a new password too.
    pub fn localize_password_version(
        &self,
        user: &str,
        used: Option<PasswordVersion>,
    ) -> Option<PasswordVersion> {
        let old = used.filter(|used| self.is_old_password(user, *used));
        old.or_else(|| self.password_version(user))
    }

    /// Returns the current attributes of the managed user as which a client has logged in. Clients with another kind of
    /// login have none, even if they have the name of a managed user.
    pub fn user_attributes(&self, login: Login, user: Option<&str>) -> UserAttributes<'_> {
        match (login, user, self.managed_users()) {
            (Login::Managed(_), Some(user), Some(users)) => users.list.attributes_of(user),
            _ => UserAttributes::default(),
        }
    }

    /// Returns the version of the password that `user` needs, or `None` if the user is neither in the password file nor
    /// managed.
    pub fn password_version(&self, user: &str) -> Option<PasswordVersion> {
        let in_file = self
            .file_users()
            .and_then(|users| users.password_version(user));
        in_file.or_else(|| self.managed_users()?.password_version(user))
    }

    /// Returns whether a further managed user can end a login other than [`Login::Unknown`]. That needs a plugin, which
    /// may have accepted the same name.
    pub fn may_lose_logins_to_new_users(&self) -> bool {
        self.uses_managed_users() && self.authenticators.len() > usize::from(self.has_passwords())
    }

    /// Returns whether this policy may still accept a client, judging only by its user name and whether it is local.
    /// `username` is `None` for an anonymous client.
    pub fn still_admits(&self, username: Option<&str>, is_local: bool) -> bool {
        let mut authenticators = self.authenticators.iter();
        self.certificate_username.is_some()
            || authenticators.any(|one| one.may_know_user(username))
            || self.admits_unverified(username, is_local)
    }

    /// Converts the login of a client that another node has accepted into a login for this node. Replaces the
    /// `UserGeneration` of a password file user by the local one, because each node counts deleted users in its own
    /// file.
    pub fn localize_login_from_other_node(&self, login: Login, user: Option<&str>) -> Login {
        match (login, user.and_then(|user| self.password_login(user))) {
            (Login::Unknown, Some(own))
            | (Login::PasswordFile(_), Some(own @ Login::PasswordFile(_))) => own,
            _ => login,
        }
    }

    /// Guesses the login of a session that an older release stored without one. Assumes the first `UserGeneration`, so
    /// any recorded deletion of the user ends the session.
    pub fn infer_login(&self, user: Option<&str>) -> Login {
        let first = UserGeneration::default();
        match user.and_then(|user| self.password_login(user)) {
            Some(Login::PasswordFile(_)) => Login::PasswordFile(first),
            Some(_) => Login::Managed(first),
            // Neither the password file nor another authenticator knows the name, so the user was deleted before the
            // broker was upgraded.
            None if user.is_some()
                && self.file_users().is_some()
                && !self.still_admits(user, true) =>
            {
                Login::PasswordFile(first)
            }
            None => Login::Unknown,
        }
    }

    /// Returns whether the password file or the managed users contain this name.
    pub fn has_user(&self, user: &str) -> bool {
        self.password_login(user).is_some()
    }

    /// Returns whether the password file has a user with this [full name](crate::Tenancy::full_name).
    pub fn has_file_user(&self, full_name: &str) -> bool {
        let Some(users) = self.file_users() else {
            return false;
        };
        let is_match = |name: &str| {
            users.contains_user(name) && self.tenancy.name_of_file_user(name) == full_name
        };
        is_match(full_name) || tenant::split_user(full_name).is_some_and(|(_, name)| is_match(name))
    }

    /// Returns whether a plugin may put a client with this user name into a tenant, which changes the user's full name
    /// to `USER@TENANT`.
    pub fn plugin_may_choose_tenant(&self, user: &str) -> bool {
        self.tenancy.is_enabled()
            && self.tenancy.listener.is_none()
            && self.tenancy.of_user(user).is_none()
            && !self.has_user(user)
            && self
                .authenticators
                .iter()
                .any(|source| source.plugin_name().is_some())
    }

    /// Returns the `Login` that `user` gets by logging in with a password, or `None` if the user is neither in the
    /// password file nor managed.
    fn password_login(&self, user: &str) -> Option<Login> {
        let in_file = self.file_users().and_then(|users| users.login_of(user));
        in_file.or_else(|| self.managed_users()?.login_of(user))
    }

    /// Returns whether the policy has a password file or managed users.
    pub fn has_passwords(&self) -> bool {
        self.file_users().is_some() || self.managed_users().is_some()
    }

    fn file_users(&self) -> Option<&PasswordFile> {
        self.password_file().map(|(_, users)| users.file())
    }

    fn managed_users(&self) -> Option<&ManagedUsers> {
        self.sources.managed_users.as_ref().map(|it| it.file())
    }

    pub(super) fn admits_unverified(&self, username: Option<&str>, is_local: bool) -> bool {
        match self.anonymous {
            _ if username.is_some() && !self.authenticators.is_empty() => false,
            AllowAnonymous::Yes => true,
            AllowAnonymous::No => false,
            AllowAnonymous::LoopbackOnly => is_local,
        }
    }
}

#[cfg(test)]
mod tests;

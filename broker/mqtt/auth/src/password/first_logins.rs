//! Logins that show that a user has got its new password, on their way from the workers to the catalog.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::PasswordVersion;

/// First logins with a new password that are not recorded yet. Has at most one for each managed user.
#[derive(Default)]
pub struct FirstLogins {
    pending: Mutex<BTreeMap<String, PasswordVersion>>,
    added: Notify,
}

impl FirstLogins {
    /// Returns up to `limit` users, each with the password that it has used. They stay until they are
    /// [removed](Self::remove).
    pub fn pending(&self, limit: usize) -> Vec<(String, PasswordVersion)> {
        let pending = self.pending.lock();
        let logins = pending.iter().take(limit);
        logins.map(|(user, used)| (user.clone(), *used)).collect()
    }

    /// Removes logins, unless their users have logged in with yet another password meanwhile.
    pub fn remove(&self, logins: &[(String, PasswordVersion)]) {
        for (user, used) in logins {
            // Locked for each user, so that workers don't wait for the whole list.
            let mut pending = self.pending.lock();
            if pending.get(user) == Some(used) {
                pending.remove(user);
            }
        }
    }

    /// Waits until a login is pending. Only one task may wait.
    pub async fn wait(&self) {
        while self.is_empty() {
            self.added.notified().await;
        }
    }

    pub(super) fn add(&self, user: &str, used: PasswordVersion) {
        self.pending.lock().insert(user.into(), used);
        self.added.notify_one();
    }

    fn is_empty(&self) -> bool {
        self.pending.lock().is_empty()
    }
}

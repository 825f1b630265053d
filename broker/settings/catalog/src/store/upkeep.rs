//! Changes that nobody requests: users expire, overlaps end, and new passwords are used for the first time.
//!
//! Logins read no clock. Their policies have the users of one date, and get new ones when a deadline passes. So a login
//! and the review of connected clients never disagree.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{FirstLogins, PasswordVersion};
use dunlin_entries::CommitError;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::{CONFLICT_TIMEOUT, CatalogStore};
use crate::catalog::{Catalog, OLD_PASSWORD, UNUSED_PASSWORD};

/// Interval at which the system clock is read while any user has a deadline, to notice that it was set.
pub(super) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after deadlines have taken effect. Each time replaces the policies of all listeners, and a fleet can have a
/// deadline in every millisecond.
const DEADLINE_PAUSE: Duration = Duration::from_millis(100);
/// Time after the end of an overlap for which the old hash is kept. A device that has missed the rotation then doesn't
/// count as guessing passwords.
pub(super) const OLD_HASH_RETENTION_MS: u64 = 24 * 60 * 60 * 1_000;
/// Time for which old hashes must be due before they are removed. A clock that jumps ahead for a moment then doesn't end
/// the overlaps of the whole cluster.
pub(super) const REMOVAL_DELAY: Duration = Duration::from_secs(10 * 60);
/// Pause between two changes of one task, in which other nodes get theirs through.
pub(super) const BATCH_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of users in one change.
const MAX_BATCH_USERS: usize = 25_000;
/// Interval at which a task checks whether the large change of another node is complete.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl CatalogStore {
    pub(super) fn start_upkeep(self: &Rc<Self>) {
        spawn_local(self.clone().keep_applying_deadlines());
        if self.is_writable() {
            spawn_local(self.clone().keep_recording_first_logins());
        }
    }

    async fn keep_applying_deadlines(self: Rc<Self>) {
        loop {
            let now_ms = self.clock.system_ms();
            let is_due = self.deadlines.borrow().crossed(now_ms).next().is_some();
            if is_due {
                self.install(&self.current(), false);
                sleep(DEADLINE_PAUSE).await;
            }
            let may_remove = self.is_writable() && !self.is_failover;
            if may_remove && !self.outdated_hashes(1).is_empty() && !self.is_removing.replace(true)
            {
                spawn_local(self.clone().remove_outdated_hashes());
            }
            let changed = self.deadlines_changed.notified();
            match self.time_to_next_check() {
                Some(time) => {
                    // A change and the end of the time both lead to the next check.
                    let _ = timeout(time, changed).await;
                }
                None => changed.await,
            }
        }
    }

    /// Returns `None` if no user has a deadline.
    fn time_to_next_check(&self) -> Option<Duration> {
        let deadlines = self.deadlines.borrow();
        if deadlines.is_empty() {
            return None;
        }
        let next_ms = deadlines.next_date().unwrap_or(u64::MAX);
        let left = Duration::from_millis(next_ms.saturating_sub(self.clock.system_ms()));
        Some(left.min(CLOCK_CHECK_INTERVAL))
    }

    async fn keep_recording_first_logins(self: Rc<Self>) {
        let first_logins = self.first_logins();
        loop {
            first_logins.wait().await;
            self.wait_for_large_change().await;
            self.record_first_logins().await;
            sleep(BATCH_PAUSE).await;
        }
    }

    /// Records which users have logged in with their new passwords on this node. After a failure, they stay pending.
    pub(super) async fn record_first_logins(&self) {
        let first_logins = self.first_logins();
        let logins = first_logins.pending(MAX_BATCH_USERS);
        let outcome = self.remove_entries(UNUSED_PASSWORD, |base| {
            let is_current = |(name, used): &&(String, PasswordVersion)| {
                base.uses_old_password(name)
                    && base.password_hash(name).map(PasswordVersion::of_hash) == Some(*used)
            };
            let current = logins.iter().filter(is_current);
            current.map(|(name, _)| name.clone()).collect()
        });
        match outcome.await {
            Ok(()) => first_logins.remove(&logins),
            Err(error) => {
                tracing::debug!(%error, "cannot record logins with new passwords, retrying");
            }
        }
    }

    async fn remove_outdated_hashes(self: Rc<Self>) {
        sleep(REMOVAL_DELAY).await;
        loop {
            self.wait_for_large_change().await;
            // The deadlines are those of the catalog in effect, on which each attempt is based.
            let outcome =
                self.remove_entries(OLD_PASSWORD, |_| self.outdated_hashes(MAX_BATCH_USERS));
            if let Err(error) = outcome.await {
                tracing::debug!(%error, "cannot remove the hashes of ended passwords, retrying");
                break;
            }
            if self.outdated_hashes(MAX_BATCH_USERS).len() < MAX_BATCH_USERS {
                break;
            }
            sleep(BATCH_PAUSE).await;
        }
        self.is_removing.set(false);
    }

    /// Returns up to `limit` users whose old hashes are no longer needed.
    fn outdated_hashes(&self, limit: usize) -> Vec<String> {
        let date_ms = self.clock.system_ms().saturating_sub(OLD_HASH_RETENTION_MS);
        let deadlines = self.deadlines.borrow();
        let names = deadlines.overlaps_until(date_ms).take(limit);
        names.map(String::from).collect()
    }

    /// Removes the entries with a prefix for the users that `select` returns. Makes no change if there are none.
    async fn remove_entries(
        &self,
        prefix: &str,
        select: impl Fn(&Catalog) -> Vec<String>,
    ) -> Result<(), CommitError> {
        let prepare = |base: &Catalog| {
            let names = select(base);
            if names.is_empty() {
                return Err(());
            }
            let mut next = base.next();
            let removals = names.iter().map(|name| (format!("{prefix}{name}"), ""));
            next.entries.extend(removals);
            Ok(next)
        };
        match self.change(None, prepare).await {
            Ok((_, outcome)) => outcome,
            Err(()) => Ok(()),
        }
    }

    /// Waits until no node is sending a change in parts. Any other change makes it start over, so regular ones could keep
    /// a large import from ever finishing.
    async fn wait_for_large_change(&self) {
        let Some(log) = &self.shared else { return };
        // The parts stay if their node fails.
        let deadline = Instant::now() + CONFLICT_TIMEOUT;
        while log.has_unfinished_edit() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn first_logins(&self) -> Arc<FirstLogins> {
        self.access.borrow().first_logins().clone()
    }
}

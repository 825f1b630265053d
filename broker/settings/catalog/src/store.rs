//! The catalog in effect. Commits changes, and follows the metadata log of a cluster.
//!
//! On a single broker, a change takes effect after it is in the local log. In a cluster, it takes effect after it is in the
//! metadata log, and each node then adds it to its local log, from which it starts.
//!
//! Further users visit no session, unless a listener with managed users also has an authentication plugin, which may have
//! admitted the same name, or an old session doesn't record its login. Ended passwords and expiries look for the sessions of
//! their users, and other changes of profiles visit none.
//! The first user, a changed record of tenants, and all other changes except bans, sign-ins and bridge IDs check all
//! sessions, in the background.

#[cfg(test)]
mod tests;
mod upkeep;

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{ManagedAccess, Tenancy, placeholder_advice};
use dunlin_entries::{CommitError, LocalFuture, SharedLog};
use dunlin_time::Clock;
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use crate::catalog::{Catalog, Kind, Kinds, RULE};
use crate::deadlines::Deadlines;
use crate::follow::{self, Adoption};
use crate::observed::Observed;
use crate::settings_progress::SettingsProgress;
use crate::waiter::{CatalogWaiter, wait_for_version};

/// Interval at which a node repeats a failed write of its local log, or a failed import into the metadata log.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a change is retried if it conflicts with changes from other nodes.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of invalid records that are logged for one version.
const MAX_LOGGED_PROBLEMS: usize = 10;

/// Storage of the catalog on the disk of this node.
pub trait LocalLog {
    /// Makes `catalog` durable. After an error, the previous one is still stored. The error names the file.
    fn save(&self, catalog: Catalog) -> LocalFuture<'_, io::Result<()>>;

    /// Keeps the stored catalog for the operator, because the next one doesn't continue it.
    fn set_aside(&self) -> LocalFuture<'_, ()>;

    /// Puts the stored catalog into the form that operators can edit. Called when the broker stops.
    fn close(&self) -> LocalFuture<'_, ()>;
}

/// What a [`CatalogStore`] starts with.
pub struct StoreOptions {
    /// Catalog that an earlier process has stored.
    pub stored: Catalog,
    /// `None` for a broker without a data directory, and for failover instances.
    pub local: Option<Box<dyn LocalLog>>,
    /// `None` if the broker belongs to no cluster.
    pub shared: Option<Arc<dyn SharedLog>>,
    /// Access without users and rules, from which all later revisions are derived.
    pub access: ManagedAccess,
    /// Random number, which becomes the [origin](crate::Head::origin) if this process makes the first change.
    pub origin: u64,
    /// Whether this process is a failover instance, which gets the managed settings from its parent.
    pub is_failover: bool,
    /// Source of the date, by which users expire and overlaps end.
    pub clock: Clock,
}

/// Version of the catalog that has just taken effect.
pub struct Update<'a> {
    pub catalog: &'a Catalog,
    pub changed: &'a Kinds,
    /// Users, rules and tenants for access policies, if they have to be replaced.
    pub access: Option<&'a ManagedAccess>,
}

type Observer = Box<dyn Fn(&Update<'_>)>;

/// Catalog of this broker.
pub struct CatalogStore {
    /// Progress of applying the managed settings.
    pub settings: SettingsProgress,
    local: Option<Box<dyn LocalLog>>,
    shared: Option<Arc<dyn SharedLog>>,
    origin: u64,
    is_failover: bool,
    clock: Clock,
    catalog: RefCell<Catalog>,
    /// Dates of the users in `catalog`.
    deadlines: RefCell<Deadlines>,
    /// Wakes the task that waits for the next deadline.
    deadlines_changed: Notify,
    /// Whether a task is removing the hashes of ended passwords.
    is_removing: Cell<bool>,
    access: RefCell<ManagedAccess>,
    /// Version that all observers have applied.
    applied: Observed<u64>,
    observers: RefCell<Vec<Observer>>,
    /// Tenants in the configuration of this node.
    tenancy: RefCell<Tenancy>,
    /// Whether a task is updating the recorded tenants.
    is_recording: Cell<bool>,
    /// Whether this node has applied all entries that the metadata log had when the node started.
    is_caught_up: Cell<bool>,
    /// Whether `catalog` is the latest one of the metadata log, and shares its memory.
    is_from_log: Cell<bool>,
    /// See [`Adoption::is_unshared`].
    is_unshared: Cell<bool>,
    /// Whether the local log has to be set aside before its next write.
    is_replaced: Cell<bool>,
    /// Wakes the task that updates the local log of a cluster node.
    unsaved: Notify,
    /// Makes the changes and imports of this node take turns, so that they don't conflict with each other.
    changing: Mutex<()>,
}

impl CatalogStore {
    /// Puts the stored catalog into effect.
    pub fn new(options: StoreOptions) -> Rc<Self> {
        let store = Rc::new(CatalogStore {
            settings: SettingsProgress::default(),
            local: options.local,
            shared: options.shared,
            origin: options.origin,
            is_failover: options.is_failover,
            clock: options.clock,
            catalog: RefCell::default(),
            deadlines: RefCell::default(),
            deadlines_changed: Notify::new(),
            is_removing: Cell::new(false),
            access: RefCell::new(options.access),
            applied: Observed::default(),
            observers: RefCell::default(),
            tenancy: RefCell::default(),
            is_recording: Cell::new(false),
            is_caught_up: Cell::new(false),
            is_from_log: Cell::new(false),
            is_unshared: Cell::new(false),
            is_replaced: Cell::new(false),
            unsaved: Notify::new(),
            changing: Mutex::new(()),
        });
        store.install(&options.stored, true);
        store
    }

    /// Starts to follow the clock, and the metadata log if the broker belongs to a cluster. Call it once.
    pub fn start_following(self: &Rc<Self>) {
        self.start_upkeep();
        if let Some(log) = self.shared.clone() {
            let known = self.follow(&*log);
            spawn_local(self.clone().keep_following(log, known));
            spawn_local(self.clone().keep_saving());
        }
    }

    /// Applies the changes that this node has missed, or starts to import its catalog into a log that has none. Call it
    /// when the node is ready, before it accepts clients.
    pub fn catch_up(self: &Rc<Self>) {
        if let Some(log) = self.shared.clone() {
            self.is_caught_up.set(true);
            self.follow(&*log);
            spawn_local(self.clone().keep_importing(log));
        }
    }

    /// Completes the local log. Call it when the broker stops.
    pub async fn close(&self) {
        if let Some(local) = &self.local {
            local.close().await;
        }
    }

    /// Applies the tenants of a configuration, and starts to record which of them have managed users. Each later change
    /// of the users updates this record too.
    pub fn set_tenants(self: &Rc<Self>, tenancy: Tenancy) {
        // Recording reads the names of all users.
        let has_changed = self.tenancy.replace(tenancy.clone()) != tenancy;
        if has_changed && self.local.is_some() && !self.is_recording.replace(true) {
            spawn_local(self.clone().record_tenants_until_done());
        }
    }

    /// Calls `observer` now, with no kinds changed, and after each change. Observers run in the order of these calls.
    pub fn observe(&self, observer: impl Fn(&Update<'_>) + 'static) {
        observer(&Update {
            catalog: &self.current(),
            changed: &Kinds::default(),
            access: Some(&self.access.borrow()),
        });
        self.observers.borrow_mut().push(Box::new(observer));
    }

    /// Returns the catalog in effect.
    pub fn current(&self) -> Catalog {
        self.catalog.borrow().clone()
    }

    /// Returns a handle with which new clients wait until this node has applied the latest catalog.
    pub fn waiter(&self) -> CatalogWaiter {
        CatalogWaiter {
            log: self.shared.clone(),
            applied: self.applied.clone(),
            settings: self.settings.clone(),
            is_failover: self.is_failover,
        }
    }

    /// Waits a short time until this version or a later one is in effect. Returns whether it is.
    pub async fn wait_for(&self, version: u64) -> bool {
        wait_for_version(&self.applied, version).await
    }

    /// Returns whether changes can be stored.
    pub fn is_writable(&self) -> bool {
        self.local.is_some() || self.shared.is_some()
    }

    /// Returns whether all nodes can read the records of cluster version 7: profiles of users, managed tokens, hashed or
    /// scoped tokens in the settings, bans by filter, and client IDs of bridges. Until then, no change may add one. The
    /// store leaves out the dates of users, and refuses attributes, expiries and overlaps.
    pub fn supports_version_7(&self) -> bool {
        let log = self.shared.as_ref();
        log.is_none_or(|log| log.has_cluster_version(7))
    }

    /// Checks that the cluster could commit a change now.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub fn check_available(&self) -> Result<(), CommitError> {
        self.shared.as_ref().map_or(Ok(()), |log| log.check())
    }

    /// Checks that the cluster could commit the change from `base` to `next` now, and that all nodes could read its users.
    ///
    /// # Errors
    /// The cluster is unavailable, or has nodes that are too old.
    pub fn check_change(&self, base: &Catalog, mut next: Catalog) -> Result<(), CommitError> {
        self.check_available()?;
        if !self.supports_version_7() {
            next.forget_dates_since(base)?;
        }
        Ok(())
    }

    /// Calls `prepare` with the newest catalog, stores the [next](Catalog::next) version that it returns, and puts that
    /// into effect on this node. If `version` is set and more than bans and sign-ins have changed since, the change fails
    /// with a conflict. Returns the catalog on which the change was based, and the result of storing the change.
    ///
    /// # Errors
    /// `prepare` refuses the change.
    pub async fn change<E>(
        &self,
        version: Option<u64>,
        prepare: impl Fn(&Catalog) -> Result<Catalog, E>,
    ) -> Result<(Catalog, Result<(), CommitError>), E> {
        let _turn = self.changing.lock().await;
        let deadline = Instant::now() + CONFLICT_TIMEOUT;
        loop {
            let base = self.current();
            if version.is_some_and(|version| !base.has_access_of_version(version)) {
                return Ok((base, Err(CommitError::Conflict)));
            }
            let outcome = self.commit(&base, prepare(&base)?).await;
            if outcome != Err(CommitError::Conflict) || Instant::now() >= deadline {
                return Ok((base, outcome));
            }
            self.wait_for(base.version + 1).await;
            if version.is_some() && self.current().kinds_changed_since(&base).has_access() {
                return Ok((base, outcome));
            }
        }
    }

    async fn commit(&self, base: &Catalog, mut next: Catalog) -> Result<(), CommitError> {
        debug_assert!(self.is_writable() && next.version == base.version + 1);
        if !self.supports_version_7() {
            // A node that isn't ready may not know the cluster version.
            self.check_available()?;
            next.forget_dates_since(base)?;
        }
        let next = self.complete(base, next);
        if let Some(problem) = next.problems_since(base).next() {
            return Err(CommitError::Unavailable(problem.to_string()));
        }
        if let Some(log) = self.shared.as_deref() {
            self.import(log).await?;
            // The cluster's catalog can differ from `base` even if the versions are equal, for example if another node
            // has imported its own first.
            self.follow(log);
            if self.current() != *base {
                return Err(CommitError::Conflict);
            }
            log.edit(&base.clone().into(), &next.entries).await?;
            self.wait_for(next.version).await;
        } else if let Some(local) = &self.local {
            local
                .save(next.clone())
                .await
                .map_err(|error| CommitError::Storage(error.to_string()))?;
            self.install(&next, false);
        }
        Ok(())
    }

    /// Updates the records that follow from a change.
    fn complete(&self, base: &Catalog, mut next: Catalog) -> Catalog {
        next.record_tenants_of_changed_users(base, &self.tenancy.borrow());
        let keeps_access = next.kinds_changed_since(base).keeps_access();
        next.change_head(|head| {
            if head.origin.is_empty() {
                head.origin = format!("{:016x}", self.origin);
            }
            head.access_version = keeps_access.then(|| base.access_version());
        });
        next
    }

    /// Puts a catalog into effect. With `replaces_access`, observers get its users even if they are unchanged.
    fn install(&self, catalog: &Catalog, replaces_access: bool) -> Kinds {
        let before = self.catalog.replace(catalog.clone());
        let mut changed = catalog.kinds_changed_since(&before);
        let now_ms = self.clock.system_ms();
        self.find_ended_logins(catalog, &before, now_ms, &mut changed);
        log_problems(catalog, &before);
        if changed.contains(Kind::Settings) {
            let newest = catalog.newest_settings();
            self.settings
                .set_wanted(newest.map(|revision| revision.settings));
        }
        let mut access = None;
        if replaces_access || changed.has_access() || !changed.ended_logins().is_empty() {
            let next = catalog.recompile(&self.access.borrow(), &changed, now_ms);
            self.access.replace(next.clone());
            access = Some(next);
        }
        let update = Update {
            catalog,
            changed: &changed,
            access: access.as_ref(),
        };
        for observer in self.observers.borrow().iter() {
            observer(&update);
        }
        if changed.has_access() {
            tracing::info!(
                version = catalog.version,
                users = catalog.user_count(),
                rules = catalog.rule_count(),
                queues_and_streams = catalog.feed_ids().count(),
                "managed users and rules applied"
            );
        }
        self.applied.modify(|applied| *applied = catalog.version);
        changed
    }

    /// Adds the users to `changed` whose logins the change or the time has ended, and updates the deadlines.
    fn find_ended_logins(
        &self,
        catalog: &Catalog,
        before: &Catalog,
        now_ms: u64,
        changed: &mut Kinds,
    ) {
        let mut deadlines = self.deadlines.borrow_mut();
        changed.add_ended_logins(deadlines.crossed(now_ms));
        deadlines.advance(now_ms);
        if changed.changes_some_users() {
            changed.add_ended_logins(catalog.users_deleted_since(before));
            changed.add_ended_logins(catalog.logins_ended_since(before, now_ms));
        }
        if changed.contains(Kind::Profile) || changed.contains(Kind::Rotation) {
            deadlines.update(catalog, before);
            self.deadlines_changed.notify_one();
        }
    }

    /// Puts the catalog of the metadata log into effect. Returns the version that the log has.
    fn follow(&self, log: &dyn SharedLog) -> u64 {
        let logged = Catalog::from(log.latest());
        let version = logged.version;
        let own = self.current();
        if version == own.version && self.is_from_log.get() {
            return version;
        }
        let Some(Adoption {
            catalog,
            is_unshared,
        }) = follow::adopt(&own, logged, self.is_caught_up.get())
        else {
            return version;
        };
        let was_unshared = self.is_unshared.replace(is_unshared);
        // Access policies that still had the users from the disk would keep a second copy of them in memory.
        let was_from_log = self.is_from_log.replace(!is_unshared);
        let changed = self.install(&catalog, !was_from_log && !is_unshared);
        if own.access_version() > 0
            && changed.has_access()
            && (was_unshared || !follow::is_successor(&catalog, &own))
        {
            self.is_replaced.set(true);
        }
        self.unsaved.notify_one();
        version
    }

    async fn keep_following(self: Rc<Self>, log: Arc<dyn SharedLog>, mut known: u64) {
        while log.wait_for_other_version(known).await {
            known = self.follow(&*log);
        }
    }

    /// Keeps the local log of a cluster node up to date. Changes take effect even if it cannot be written.
    async fn keep_saving(self: Rc<Self>) {
        let Some(local) = &self.local else { return };
        let mut has_failed = false;
        loop {
            if has_failed {
                sleep(RETRY_INTERVAL).await;
            } else {
                self.unsaved.notified().await;
            }
            if self.is_replaced.take() {
                local.set_aside().await;
            }
            let saved = local.save(self.current()).await;
            if let Err(error) = &saved
                && !has_failed
            {
                tracing::warn!(
                    error = error.to_string(),
                    "cannot write the managed users and rules to this node's access.json, retrying; they are in \
                     effect, and are stored in the cluster's metadata log"
                );
            }
            has_failed = saved.is_err();
        }
    }

    /// Copies the users and rules of this node into the metadata log if the log has none.
    async fn import(&self, log: &dyn SharedLog) -> Result<(), CommitError> {
        self.follow(log);
        let mut own = self.current();
        let logged = log.latest();
        let is_unshared = self.is_unshared.get();
        let is_first = own.version > 0 && logged.version == 0;
        if !is_unshared && !is_first {
            return Ok(());
        }
        if !self.supports_version_7() && own.reduce_to_version_6()? {
            self.install(&own, false);
        }
        if !is_unshared {
            log.import(&own.into()).await
        } else if logged.version == own.version {
            log.edit(&logged, &own.entries).await
        } else {
            Err(CommitError::Conflict)
        }
    }

    async fn keep_importing(self: Rc<Self>, log: Arc<dyn SharedLog>) {
        let mut logged = None;
        loop {
            let turn = self.changing.lock().await;
            let Err(error) = self.import(&*log).await else {
                return;
            };
            drop(turn);
            if error != CommitError::Conflict && logged.as_ref() != Some(&error) {
                tracing::warn!(
                    %error,
                    "cannot share managed users and rules with the cluster, so they apply to this node only, retrying"
                );
                logged = Some(error);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn record_tenants_until_done(self: Rc<Self>) {
        let prepare = |base: &Catalog| {
            let tenancy = self.tenancy.borrow();
            let mut next = base.next();
            if tenancy.is_enabled() {
                next.record_all_tenants(&tenancy);
            }
            (next.entries != base.entries).then_some(next).ok_or(())
        };
        let mut is_logged = false;
        // After a success, the loop checks again, because the configuration may have changed meanwhile.
        while let Ok((_, outcome)) = self.change(None, prepare).await {
            let Err(error) = outcome else { continue };
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    %error,
                    "cannot store which tenants the managed users belong to, retrying; until then, keep these \
                     tenants in the configuration, or their users count as users without a tenant"
                );
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.is_recording.set(false);
    }
}

/// Logs the records that `before` lacks, and that cannot work as written.
fn log_problems(catalog: &Catalog, before: &Catalog) {
    for problem in catalog.problems_since(before).take(MAX_LOGGED_PROBLEMS) {
        tracing::error!(
            error = problem.to_string(),
            "a managed object is invalid; {}",
            problem.consequence()
        );
    }
    let changes = catalog.entries.changes_since(&before.entries);
    let ids = changes.filter_map(|(key, _)| key.strip_prefix(RULE)?.parse().ok());
    for (id, rule) in ids.filter_map(|id| Some((id, catalog.rule(id)?))) {
        if let Some(advice) = placeholder_advice(&rule.topic, rule.clients == "all") {
            tracing::warn!(rule = id, advice, "a managed rule cannot work as written");
            return;
        }
    }
}

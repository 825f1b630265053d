//! Keeps the ban table of this node and the bans in the catalog equal.
//!
//! A change applies to the table first, and is [pending](Catalog::is_ban_pending) until [`BanStore::commit`] succeeds.
//!
//! Changes of a ban are ordered by a version. If the commit fails, the reachable nodes get the request, keep the change
//! in `bans.json`, and retry. The first node on which a temporary ban ends removes it.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_catalog::bans::StoredBan;
use dunlin_catalog::{Catalog, CatalogStore, CommitError, Kind};
use dunlin_config::{LoadedConfig, StoreKind};
use dunlin_connection::{Admissions, Ban, BanList, BanTarget, LabelCondition};
use dunlin_router::Router;
use tokio::sync::Notify;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;

use super::file::{self, BanFile, BansError};
use super::limits::{self, BanLimit};

/// Time between a change of the table and the write of the file in the background.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after bans by filter were indexed, so that a series of requests shares the next rebuild.
const INDEX_INTERVAL: Duration = Duration::from_millis(100);

type TableEntries = Vec<(BanTarget, Ban)>;

/// Bans of this node.
pub struct BanStore {
    admissions: Arc<Admissions>,
    router: Arc<Router>,
    catalog: Rc<CatalogStore>,
    /// `None` for a broker without a data directory, and for failover instances.
    file: Option<BanFile>,
    /// Catalog whose bans the table has.
    mirrored: RefCell<Catalog>,
    /// Targets whose entries in the table may be pending.
    changed: RefCell<HashSet<BanTarget>>,
    /// Targets whose bans in the catalog have an end.
    temporary: RefCell<HashSet<BanTarget>>,
    /// Targets whose clients have yet to be disconnected: other nodes have banned them, or users have new attributes.
    arrived: RefCell<HashSet<BanTarget>>,
    has_arrivals: Notify,
}

impl BanStore {
    /// Fills the table from the file and the catalog, and starts to follow the catalog. Also returns the bans towards
    /// which a long downtime of this node counts.
    ///
    /// # Errors
    /// The file of a single broker is unreadable.
    pub fn open(
        loaded: &LoadedConfig,
        admissions: Arc<Admissions>,
        router: Arc<Router>,
        catalog: Rc<CatalogStore>,
    ) -> Result<(Rc<Self>, TableEntries), BansError> {
        let config = &loaded.config;
        let has_cluster = router.cluster().is_some();
        let has_file = (config.store == StoreKind::Disk || has_cluster) && !loaded.is_failover;
        let file = has_file.then(|| BanFile::new(&config.data_dir));
        let mut restored = match &file {
            Some(file) => file.load(has_cluster)?,
            None => Vec::new(),
        };
        // The wrong clock of this node must not end a ban on all nodes. So stored bans don't age by a long downtime, and
        // their saved ends are only valid if the clock continues from a store.
        let stored = catalog.current();
        let is_own = |(target, ban): &(BanTarget, Ban)| {
            stored.ban(target).is_none() || stored.is_ban_pending(target, ban)
        };
        if config.store == StoreKind::Memory {
            restored.retain(is_own);
        }
        let changed = restored.iter().map(|(target, _)| target.clone()).collect();
        for (target, ban) in restored.clone() {
            admissions.bans().restore(target, ban);
        }
        if has_cluster {
            restored.retain(is_own);
        }
        let store = Rc::new(BanStore {
            admissions,
            router,
            catalog,
            file,
            mirrored: RefCell::default(),
            changed: RefCell::new(changed),
            temporary: RefCell::default(),
            arrived: RefCell::default(),
            has_arrivals: Notify::new(),
        });
        // The bans from before the start were logged, and their clients disconnected, by an earlier process.
        store.mirror();
        let weak = Rc::downgrade(&store);
        store.catalog.observe(move |update| {
            let Some(store) = weak.upgrade() else { return };
            if update.changed.contains(Kind::Profile) {
                store.announce_bans_of_new_attributes(update.catalog);
            }
            for (target, ban) in store.mirror() {
                ban.log(&target, None, store.router.read_clock().wall);
                store.announce(target);
            }
        });
        spawn_local(store.clone().save_on_change());
        spawn_local(store.clone().index_on_change());
        Ok((store, restored))
    }

    /// Returns the version for a change of `target` that is made now.
    pub fn next_version(&self, target: &BanTarget) -> u64 {
        let clock = self.router.read_clock();
        self.catalog
            .current()
            .next_ban_version(target, clock.date_ms(clock.wall))
    }

    /// Adds or replaces a manual ban on this node.
    ///
    /// # Errors
    /// The operator or the tenant has too many bans.
    pub fn add(&self, target: BanTarget, ban: Ban) -> Result<(), BanLimit> {
        limits::check(self.table(), &target, &ban)?;
        self.changed.borrow_mut().insert(target.clone());
        self.table()
            .add(target, ban, None)
            .map_err(|_| BanLimit::Operator)
    }

    /// Lifts a ban on this node. Returns `false` if the target wasn't banned.
    pub fn lift(&self, target: &BanTarget) -> bool {
        self.changed.borrow_mut().insert(target.clone());
        self.table()
            .lift(target, self.router.now().wall, self.next_version(target))
    }

    /// Takes over another node's entry, if it is newer than those in the table and the catalog.
    pub fn merge(&self, target: BanTarget, ban: &Ban) {
        if !self.catalog.current().is_ban_pending(&target, ban) {
            return;
        }
        self.changed.borrow_mut().insert(target.clone());
        if self.table().merge(&target, ban, self.router.now().wall) {
            self.announce(target);
        }
    }

    /// Waits for bans that were set on other nodes or apply to further users, and returns their targets.
    pub async fn next_arrivals(&self) -> HashSet<BanTarget> {
        self.has_arrivals.notified().await;
        self.arrived.take()
    }

    /// Returns whether the table has changes that the catalog lacks.
    pub fn has_pending(&self) -> bool {
        !self.pending(&self.catalog.current()).is_empty()
    }

    /// Stores the pending changes in the catalog, and removes expired bans from it. A broker without a data directory
    /// only has the table.
    ///
    /// # Errors
    /// The catalog cannot be changed now. The changes stay pending.
    pub async fn commit(&self) -> Result<(), CommitError> {
        if !self.catalog.is_writable() {
            return Ok(());
        }
        let prepare = |base: &Catalog| self.next_catalog(base).ok_or(());
        match self.catalog.change(None, prepare).await {
            Ok((_, outcome)) => outcome,
            Err(()) => Ok(()),
        }
    }

    /// Makes the entries of the table durable that the catalog cannot restore.
    ///
    /// # Errors
    /// The file cannot be written. A background task keeps trying.
    pub async fn save_file(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        file.save(|| self.encode_file(&self.catalog.current()))
            .await
    }

    /// Returns the content of `bans.json` that completes a catalog.
    pub fn encode_file(&self, catalog: &Catalog) -> Vec<u8> {
        let mut pending =
            HashSet::from_iter(self.pending(catalog).into_iter().map(|(target, _)| target));
        // The catalog of a backup can be older than the table.
        pending.extend(self.mirrored.borrow().bans_changed_since(catalog));
        file::encode(self.table(), &pending, self.router.now().wall)
    }

    fn table(&self) -> &BanList {
        self.admissions.bans()
    }

    fn announce(&self, target: BanTarget) {
        self.arrived.borrow_mut().insert(target);
        self.has_arrivals.notify_one();
    }

    /// Announces the bans by filter that existing users may match since their attributes have changed.
    fn announce_bans_of_new_attributes(&self, catalog: &Catalog) {
        if !self.table().has_filters() {
            return;
        }
        let changed = catalog.attributes_set_since(&self.mirrored.borrow());
        if changed.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        let mut filters = Vec::new();
        let now = self.router.now().wall;
        self.table().for_each_active(now, |target, _| {
            if let BanTarget::Filter(filter) = target {
                filters.push(filter.clone());
            }
        });
        let may_be_met = |condition: &LabelCondition| {
            let is_met = |&(name, value): &(&str, &str)| {
                name == condition.name && condition.matches(Some(value))
            };
            changed.as_ref().is_none_or(|all| all.iter().any(is_met))
        };
        for filter in filters {
            if filter.conditions().attributes().iter().any(may_be_met) {
                self.announce(BanTarget::Filter(filter));
            }
        }
    }

    fn pending(&self, catalog: &Catalog) -> TableEntries {
        let mut entries = Vec::new();
        self.changed.borrow_mut().retain(|target| {
            let Some(ban) = self.table().manual(target) else {
                return false;
            };
            if catalog.is_ban_pending(target, &ban) {
                entries.push((target.clone(), ban));
            }
            true
        });
        entries
    }

    /// Returns the next version of `base` with the bans of the table, or `None` if it has them already.
    fn next_catalog(&self, base: &Catalog) -> Option<Catalog> {
        let clock = self.router.read_clock();
        let now = clock.wall;
        let pending = self.pending(base);
        let has_ended = |target: &&BanTarget| {
            self.table()
                .manual(target)
                .is_none_or(|ban| ban.is_expired(now))
        };
        let mut next = base.next();
        for target in self.temporary.borrow().iter().filter(has_ended) {
            if let Some(stored) = base.ban(target) {
                next.remove_ban(target, stored.version);
            }
        }
        if pending.is_empty() && next.entries == base.entries {
            return None;
        }
        for (target, ban) in pending {
            if ban.is_expired(now) {
                next.remove_ban(&target, ban.version);
                continue;
            }
            let stored = StoredBan {
                version: ban.version,
                reason: ban.reason,
                by: ban.operator.unwrap_or_default(),
                tenant: ban.tenant,
                since_at: clock.date_ms(ban.updated_at),
                until_at: ban.until.map(|until| clock.date_ms(until)),
                left_ms: ban.until.map(|until| until.ms_since(now).unsigned_abs()),
            };
            next.set_ban(&target, &stored);
        }
        Some(next)
    }

    /// Applies the changes of the catalog to the table. Returns the bans that are new on this node.
    fn mirror(&self) -> TableEntries {
        let catalog = self.catalog.current();
        let before = self.mirrored.replace(catalog.clone());
        let now = self.router.now().wall;
        let targets = catalog.bans_changed_since(&before);
        let mut added = Vec::new();
        for target in &targets {
            self.temporary.borrow_mut().remove(target);
            // The entry of the table may be pending now, or have to be forgotten.
            self.changed.borrow_mut().insert(target.clone());
            let Some(stored) = catalog.ban(target) else {
                continue;
            };
            if stored.left_ms.is_some() {
                self.temporary.borrow_mut().insert(target.clone());
            }
            // An entry for the same ban stays, because it has the end by the clock of this node.
            let known = self.table().manual(target);
            if known.is_some_and(|known| {
                is_same(&known, &stored) || catalog.is_ban_pending(target, &known)
            }) {
                continue;
            }
            let ban = Ban {
                until: stored.left_ms.map(|left| now + Duration::from_millis(left)),
                reason: stored.reason,
                operator: Some(stored.by),
                tenant: stored.tenant,
                updated_at: now,
                version: stored.version,
            };
            self.table().restore(target.clone(), ban.clone());
            added.push((target.clone(), ban));
        }
        let has_settled = self.settle_changed_targets(&before, &catalog);
        if has_settled || !targets.is_empty() {
            self.table().notify_changed();
        }
        added
    }

    /// Stops tracking the entries that are no longer pending, and removes those from the table that `catalog` lacks.
    /// Returns whether there were any.
    fn settle_changed_targets(&self, before: &Catalog, catalog: &Catalog) -> bool {
        let now = self.router.now().wall;
        let targets = self.changed.take();
        let count = targets.len();
        for target in targets {
            let Some(mut ban) = self.table().manual(&target) else {
                continue;
            };
            if catalog.is_ban_pending(&target, &ban) {
                self.changed.borrow_mut().insert(target);
                continue;
            }
            if catalog.ban(&target).is_some() {
                continue;
            }
            let was_stored = before.ban(&target).is_some();
            if was_stored && before.head().origin != catalog.head().origin {
                // This broker has joined a cluster, whose removals say nothing about the bans that it brings.
                ban.version = self.next_version(&target);
                self.table().restore(target.clone(), ban);
                self.changed.borrow_mut().insert(target);
                continue;
            }
            self.table().forget(&target);
            if !was_stored && !ban.is_expired(now) {
                tracing::warn!(
                    kind = target.kind(),
                    value = target.to_string(),
                    "dropping a ban that was only on this node, because it or over 100 others have ended since; add it again if needed"
                );
            }
        }
        self.changed.borrow().len() < count
    }

    async fn index_on_change(self: Rc<Self>) {
        loop {
            self.table().filters_changed().await;
            let admissions = self.admissions.clone();
            let now = self.router.now().wall;
            let index = move || admissions.bans().index_filters(now);
            if let Err(error) = spawn_blocking(index).await {
                tracing::error!(%error, "cannot index the bans by filter; they apply, but slow down logins");
            }
            sleep(INDEX_INTERVAL).await;
        }
    }

    async fn save_on_change(self: Rc<Self>) {
        let mut has_failed = false;
        loop {
            let written = self.save_file().await;
            if let Err(error) = &written
                && !has_failed
            {
                tracing::warn!(%error, "cannot write bans.json in data_dir, retrying; a restart may lose automatic and pending bans");
            }
            has_failed = written.is_err();
            if !has_failed {
                self.table().changed().await;
            }
            // Meanwhile, a new permanent ban reaches the catalog. It then leaves the file unchanged, which saves the write.
            sleep(WRITE_INTERVAL).await;
        }
    }
}

/// Returns whether an entry of the table is this stored ban. Changes on two nodes can have the same version.
fn is_same(ban: &Ban, stored: &StoredBan) -> bool {
    ban.version == stored.version
        && ban.tenant == stored.tenant
        && ban.reason == stored.reason
        && ban.until.is_some() == stored.left_ms.is_some()
}

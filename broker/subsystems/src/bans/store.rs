//! Keeps the ban table of this node and the bans in the managed document equal.
//!
//! A change applies to the table first, and is [pending](StoredBans::is_pending) until [`BanStore::commit`] succeeds.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{LoadedConfig, StoreKind};
use dunlin_connection::{Admissions, Ban, BanList, BanTarget};
use dunlin_router::Router;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::file::{self, BanFile, BansError};
use super::limits::{self, BanLimit};
use crate::managed_access::document::Document;
use crate::managed_access::store::AccessStore;
use crate::managed_access::stored_bans::{StoredBan, StoredBans};
use crate::ports::CommitError;

/// Cluster version from which the managed document has the bans.
const BANS_VERSION: u16 = 5;
/// Minimum interval between two writes of the file in the background.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

type TableEntries = Vec<(BanTarget, Ban)>;

/// Bans of this node.
pub struct BanStore {
    admissions: Arc<Admissions>,
    router: Arc<Router>,
    access: Rc<AccessStore>,
    /// `None` for a broker without a data directory, and for failover instances.
    file: Option<BanFile>,
    /// Document whose bans the table has.
    mirrored: RefCell<Arc<Document>>,
    /// Targets that other nodes have banned, and whose clients have yet to be disconnected.
    arrived: RefCell<HashSet<BanTarget>>,
    has_arrivals: Notify,
}

impl BanStore {
    /// Fills the table from the file and the document, and starts to follow the document. Also returns the bans towards
    /// which a long downtime of this node counts.
    ///
    /// # Errors
    /// The file of a single broker is unreadable.
    pub fn open(
        loaded: &LoadedConfig,
        admissions: Arc<Admissions>,
        router: Arc<Router>,
        access: Rc<AccessStore>,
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
        let document = access.document();
        let is_own = |(target, ban): &(BanTarget, Ban)| {
            document.bans.get(target).is_none() || document.bans.is_pending(target, ban)
        };
        if config.store == StoreKind::Memory {
            restored.retain(is_own);
        }
        for (target, ban) in restored.clone() {
            admissions.bans().restore(target, ban);
        }
        if has_cluster {
            restored.retain(is_own);
        }
        let store = Rc::new(BanStore {
            admissions,
            router,
            access,
            file,
            mirrored: RefCell::default(),
            arrived: RefCell::default(),
            has_arrivals: Notify::new(),
        });
        // The bans from before the start were logged, and their clients disconnected, by an earlier process.
        store.mirror();
        let weak = Rc::downgrade(&store);
        store.access.observe_document(move || {
            let Some(store) = weak.upgrade() else { return };
            for (target, ban) in store.mirror() {
                ban.log(&target, None);
                store.announce(target);
            }
        });
        spawn_local(store.clone().save_on_change());
        Ok((store, restored))
    }

    /// Returns whether the cluster version allows bans in the managed document.
    pub fn is_document_supported(&self) -> bool {
        self.router.cluster_version() >= BANS_VERSION
    }

    /// Returns the version for a change of `target` that is made now.
    pub fn next_version(&self, target: &BanTarget) -> u64 {
        let clock = self.router.read_clock();
        self.access
            .document()
            .bans
            .next_version(target, clock.date_ms(clock.wall))
    }

    /// Adds or replaces a manual ban on this node.
    ///
    /// # Errors
    /// The operator or the tenant has too many bans.
    pub fn add(&self, target: BanTarget, ban: Ban) -> Result<(), BanLimit> {
        limits::check(&self.table().list(ban.updated_at), &target, &ban)?;
        self.table()
            .add(target, ban, None)
            .map_err(|_| BanLimit::Operator)
    }

    /// Lifts a ban on this node. Returns `false` if the target wasn't banned.
    pub fn lift(&self, target: &BanTarget) -> bool {
        self.table()
            .lift(target, self.router.now().wall, self.next_version(target))
    }

    /// Takes over another node's entry, if it is newer than those in the table and the document.
    pub fn merge(&self, target: BanTarget, ban: &Ban) {
        let is_pending = self.access.document().bans.is_pending(&target, ban);
        if is_pending && self.table().merge(&target, ban, self.router.now().wall) {
            self.announce(target);
        }
    }

    /// Waits for bans that were set on other nodes, and returns their targets.
    pub async fn next_arrivals(&self) -> HashSet<BanTarget> {
        self.has_arrivals.notified().await;
        self.arrived.take()
    }

    /// Returns whether the table has changes that the document lacks.
    pub fn has_pending(&self) -> bool {
        !self.pending(&self.access.document().bans).is_empty()
    }

    /// Stores the pending changes in the document, and removes expired bans from it. A broker without a data directory
    /// only has the table.
    ///
    /// # Errors
    /// The document cannot be changed now. The changes stay pending.
    pub async fn commit(&self) -> Result<(), CommitError> {
        if !self.access.is_writable() {
            return Ok(());
        }
        let prepare = |base: &Document| self.next_document(base).ok_or(());
        match self.access.change(None, prepare).await {
            Ok((_, outcome)) => outcome,
            Err(()) => Ok(()),
        }
    }

    /// Makes the entries of the table durable that the document cannot restore.
    ///
    /// # Errors
    /// The file cannot be written. A background task keeps trying.
    pub async fn save_file(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let content = || {
            file::encode(
                self.table(),
                &self.access.document().bans,
                self.router.now().wall,
            )
        };
        file.save(content).await
    }

    fn table(&self) -> &BanList {
        self.admissions.bans()
    }

    fn announce(&self, target: BanTarget) {
        self.arrived.borrow_mut().insert(target);
        self.has_arrivals.notify_one();
    }

    fn pending(&self, stored: &StoredBans) -> TableEntries {
        let mut entries = self.table().list_with_lifted(self.router.now().wall);
        entries.retain(|(target, ban)| stored.is_pending(target, ban));
        entries
    }

    /// Returns the next version of `base` with the bans of the table, or `None` if it has them already.
    fn next_document(&self, base: &Document) -> Option<Document> {
        let clock = self.router.read_clock();
        let now = clock.wall;
        let pending = self.pending(&base.bans);
        let mut ended = base.bans.since(&StoredBans::default());
        ended.retain(|(target, _)| {
            self.table()
                .manual(target)
                .is_none_or(|ban| ban.is_expired(now))
        });
        if pending.is_empty() && ended.is_empty() {
            return None;
        }
        let mut next = base.clone();
        next.version += 1;
        for (target, stored) in ended {
            next.bans.remove(&target, stored.version);
        }
        for (target, ban) in pending {
            if ban.is_expired(now) {
                next.bans.remove(&target, ban.version);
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
            next.bans.insert(&target, stored);
        }
        Some(next)
    }

    /// Applies the changes of the document to the table. Returns the bans that are new on this node.
    fn mirror(&self) -> TableEntries {
        let document = self.access.document();
        let before = self.mirrored.replace(document.clone());
        let bans = &document.bans;
        let mut added = Vec::new();
        if *bans == before.bans {
            return added;
        }
        let now = self.router.now().wall;
        for (target, stored) in bans.since(&before.bans) {
            // An entry for the same ban stays, because it has the end by the clock of this node.
            let known = self.table().manual(&target);
            if known
                .is_some_and(|known| is_same(&known, stored) || bans.is_pending(&target, &known))
            {
                continue;
            }
            let ban = Ban {
                until: stored.left_ms.map(|left| now + Duration::from_millis(left)),
                reason: stored.reason.clone(),
                operator: Some(stored.by.clone()),
                tenant: stored.tenant.clone(),
                updated_at: now,
                version: stored.version,
            };
            self.table().restore(target.clone(), ban.clone());
            added.push((target, ban));
        }
        self.forget_removed(&before, &document);
        self.table().notify_changed();
        added
    }

    /// Removes the entries from the table that are neither stored in `document` nor pending.
    fn forget_removed(&self, before: &Document, document: &Document) {
        let now = self.router.now().wall;
        let bans = &document.bans;
        for (target, mut ban) in self.table().list_with_lifted(now) {
            if ban.operator.is_none()
                || bans.get(&target).is_some()
                || bans.is_pending(&target, &ban)
            {
                continue;
            }
            let was_stored = before.bans.get(&target).is_some();
            if was_stored && before.head.origin != document.head.origin {
                // This broker has joined a cluster, whose removals say nothing about the bans that it brings.
                ban.version = self.next_version(&target);
                self.table().restore(target, ban);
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
            sleep(WRITE_INTERVAL).await;
            if !has_failed {
                self.table().changed().await;
            }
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

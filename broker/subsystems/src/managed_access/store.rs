//! The managed users, rules, queues and streams in effect, and their storage in a file and in the metadata log.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{EmqxScheme, HashingPool, ManagedAccess, Tenancy};
use dunlin_config::{Config, LoadedConfig, StoreKind};
use dunlin_queues::Catalog;
use tokio::sync::{Mutex, Notify, watch};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, sleep};

use super::document::Document;
use super::error::{AccessError, DocumentError};
use super::file;
use super::settings_progress::SettingsProgress;
use super::tenants::TenantRecord;
use super::waiter::{AccessUpdateWaiter, wait_for_version};
use crate::feeds::Declarations;
use crate::ports::{CommitError, ManagedAccessLog};
use crate::wiring::configured_tenants;

/// Interval at which a node repeats a failed write of its file, or a failed import into the metadata log.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a change is retried if it conflicts with changes from other nodes.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);

/// Managed users and rules of this broker.
pub struct AccessStore {
    /// Progress of applying the managed settings.
    pub settings: SettingsProgress,
    /// Whether this process is a failover instance, which gets the managed settings from its parent.
    is_failover: bool,
    /// Path of the file. `None` for a broker without a data directory, and for failover instances.
    path: Option<PathBuf>,
    /// `None` if the broker belongs to no cluster.
    log: Option<Box<dyn ManagedAccessLog>>,
    pool: Arc<HashingPool>,
    feeds: Rc<Declarations>,
    /// Tenants in the configuration of this node.
    tenancy: RefCell<Tenancy>,
    /// Whether a task is updating the recorded tenants.
    is_recording: Cell<bool>,
    document: RefCell<Arc<Document>>,
    compiled: RefCell<ManagedAccess>,
    /// Number of documents compiled so far.
    revision: Cell<u64>,
    /// Version of the document in effect.
    applied: watch::Sender<u64>,
    observers: RefCell<Vec<Observer>>,
    document_observers: RefCell<Vec<Box<dyn Fn()>>>,
    /// Whether this node has users or rules to import into a metadata log that only has bans and sign-ins.
    has_unshared_access: Cell<bool>,
    /// Whether this node has applied all entries that the metadata log had when the node started.
    is_caught_up: Cell<bool>,
    /// Error with which a cluster node has failed to load `access.json` at startup. The node then gets the users and
    /// rules from the cluster.
    load_error: Cell<Option<AccessError>>,
    /// Wakes the task that rewrites `access.json` on a cluster node, after a change has arrived through the metadata
    /// log.
    unsaved: Notify,
    /// Held during a change on a single broker, and during an import into the metadata log.
    writing: Mutex<()>,
    /// Makes the changes of this node take turns, so that they don't conflict with each other.
    changing: Mutex<()>,
}

/// Applies changed users and rules to a part of the broker. The flag is set if rules have changed.
type Observer = Box<dyn Fn(&ManagedAccess, bool)>;

impl AccessStore {
    /// Reads the file. `log` is set if the broker belongs to a cluster. Logins of managed users compute their
    /// hashes in `pool`. `feeds` gets the managed queues and streams, now and after each change.
    ///
    /// # Errors
    /// The file is unreadable or invalid. Starting without it could give clients more access.
    pub fn open(
        loaded: &LoadedConfig,
        log: Option<Box<dyn ManagedAccessLog>>,
        pool: Arc<HashingPool>,
        feeds: Rc<Declarations>,
    ) -> Result<Rc<Self>, AccessError> {
        let config = &loaded.config;
        let has_file = (config.store == StoreKind::Disk || log.is_some()) && !loaded.is_failover;
        let store = Rc::new(AccessStore {
            settings: SettingsProgress::default(),
            is_failover: loaded.is_failover,
            path: has_file.then(|| file::path(&config.data_dir)),
            log,
            pool,
            feeds,
            tenancy: RefCell::default(),
            is_recording: Cell::new(false),
            document: RefCell::default(),
            compiled: RefCell::default(),
            revision: Cell::new(0),
            applied: watch::Sender::new(0),
            observers: RefCell::default(),
            document_observers: RefCell::default(),
            has_unshared_access: Cell::new(false),
            is_caught_up: Cell::new(false),
            load_error: Cell::new(None),
            unsaved: Notify::new(),
            writing: Mutex::new(()),
            changing: Mutex::new(()),
        });
        // A broker with `store = "memory"` can't change the file, but must not ignore its restrictions.
        let path = file::path(&config.data_dir);
        let is_needed =
            has_file || !loaded.is_failover && file::file_with_redundant_copy(&path).exists();
        if is_needed && let Err(error) = store.load(&path) {
            if store.log.is_none() {
                return Err(AccessError::Load(path, error));
            }
            tracing::warn!(%error, "access.json is damaged, getting the managed users and rules from the cluster");
            store.load_error.set(Some(AccessError::Load(path, error)));
        }
        Ok(store)
    }

    /// Starts to follow the metadata log, if the broker belongs to a cluster. Call it once.
    ///
    /// # Errors
    /// The users and rules in the metadata log are invalid.
    pub fn start_following(self: &Rc<Self>) -> Result<(), AccessError> {
        if let Some(log) = self.log.clone() {
            self.apply_access_from_metadata_log(&*log)?;
            spawn_local(self.clone().follow(log));
            spawn_local(self.clone().rewrite_access_file_on_each_change());
        }
        Ok(())
    }

    /// Applies the changes that this node has missed. Call it when the node is ready, before it accepts clients.
    ///
    /// # Errors
    /// The users and rules in the metadata log are invalid, or the local file is damaged and the log contains no replacement.
    pub fn catch_up(self: &Rc<Self>) -> Result<(), AccessError> {
        let Some(log) = self.log.clone() else {
            return Ok(());
        };
        self.is_caught_up.set(true);
        self.apply_access_from_metadata_log(&*log)?;
        if let Some(error) = self.load_error.take().filter(|_| log.version() == 0) {
            return Err(error);
        }
        spawn_local(self.clone().keep_importing(log));
        Ok(())
    }

    /// Applies the `[[tenants]]` of a configuration. Starts a background task that stores, together with the managed
    /// users, which tenants they belong to. Each later change of the users updates this record too.
    pub fn set_tenants(self: &Rc<Self>, config: &Config) {
        self.tenancy.replace(configured_tenants(config));
        if self.path.is_some() && !self.is_recording.replace(true) {
            spawn_local(self.clone().store_user_tenants_until_done());
        }
    }

    /// Calls `observer` now and after each change of more than bans and sign-ins. Its flag is set if rules have changed.
    pub fn observe(&self, observer: impl Fn(&ManagedAccess, bool) + 'static) {
        observer(&self.compiled.borrow(), false);
        self.observers.borrow_mut().push(Box::new(observer));
    }

    /// Calls `observer` now and after every change, when the other observers have run.
    pub fn observe_document(&self, observer: impl Fn() + 'static) {
        observer();
        self.document_observers
            .borrow_mut()
            .push(Box::new(observer));
    }

    /// Returns the users and rules in effect.
    pub fn document(&self) -> Arc<Document> {
        self.document.borrow().clone()
    }

    /// Returns a handle with which new clients wait until this node has applied the latest managed users and rules.
    pub fn access_update_waiter(&self) -> AccessUpdateWaiter {
        AccessUpdateWaiter {
            log: self.log.clone(),
            applied: self.applied.subscribe(),
            settings: self.settings.clone(),
            is_failover: self.is_failover,
        }
    }

    /// Waits a short time until this version or a later one is in effect. Returns whether it is.
    pub async fn wait_for(&self, version: u64) -> bool {
        wait_for_version(self.applied.subscribe(), version).await
    }

    /// Returns whether changes can be stored.
    pub fn is_writable(&self) -> bool {
        self.path.is_some() || self.log.is_some()
    }

    /// Returns whether all nodes can read [`Document::deleted_feeds`].
    pub async fn supports_pending_feed_deletions(&self) -> bool {
        match &self.log {
            Some(log) => log.supports_pending_feed_deletions().await,
            None => true,
        }
    }

    /// Checks that all nodes can delete the data of a tenant, which needs cluster version 5.
    ///
    /// # Errors
    /// A node has an older release, or the cluster is unavailable.
    pub async fn ensure_cluster_supports_tenants(&self) -> Result<(), CommitError> {
        match &self.log {
            Some(log) => log.ensure_cluster_supports_tenants().await,
            None => Ok(()),
        }
    }

    /// Checks that managed settings can be changed now.
    ///
    /// # Errors
    /// A node has an older release, or the cluster is unavailable.
    pub async fn ensure_cluster_supports_settings(&self) -> Result<(), CommitError> {
        match &self.log {
            Some(log) => log.ensure_cluster_supports_settings().await,
            None => Ok(()),
        }
    }

    /// Calls `prepare` with the newest document, stores the next version that it returns, and puts that version into effect
    /// on this node. If `version` is set and more than bans and sign-ins have changed since, the change fails with a conflict.
    /// Returns the document on which the change was based, and the result of storing the change.
    ///
    /// # Errors
    /// `prepare` refuses the change.
    pub async fn change<E>(
        &self,
        version: Option<u64>,
        prepare: impl Fn(&Document) -> Result<Document, E>,
    ) -> Result<(Arc<Document>, Result<(), CommitError>), E> {
        let _turn = self.changing.lock().await;
        let deadline = Instant::now() + CONFLICT_TIMEOUT;
        loop {
            let base = self.document();
            if version.is_some_and(|version| !base.has_access_of_version(version)) {
                return Ok((base, Err(CommitError::Conflict)));
            }
            let outcome = self.commit(&base, prepare(&base)?).await;
            if outcome != Err(CommitError::Conflict) || Instant::now() >= deadline {
                return Ok((base, outcome));
            }
            self.wait_for(base.version + 1).await;
            if version.is_some() && !self.document().has_same_access(&base) {
                return Ok((base, outcome));
            }
        }
    }

    /// Checks that the cluster could store the change from `base` to `next` now.
    ///
    /// # Errors
    /// A node has an older release, or the cluster is unavailable.
    pub async fn check(&self, base: &Document, mut next: Document) -> Result<(), CommitError> {
        let Some(log) = &self.log else {
            return Ok(());
        };
        if !log.supports_user_generations().await {
            next = next.in_cluster_version_3_format();
        }
        if has_emqx_hashes(&next) {
            log.check_support_of_emqx_hashes().await?;
        }
        log.check_edit(&next.entries_since(base)).await
    }

    async fn commit(&self, base: &Document, mut next: Document) -> Result<(), CommitError> {
        debug_assert!(self.is_writable() && next.version == base.version + 1);

        if next.head.origin.is_empty() {
            let random = getrandom::u64().map_err(unavailable)?;
            next.head.origin = format!("{random:016x}");
        }
        if let Some(tenants) = self.changed_tenants(&next)
            && self.can_store_tenants().await
        {
            next.tenants = tenants;
        }
        let changes_bans_or_sign_ins = next.bans != base.bans || next.sign_ins != base.sign_ins;
        let keeps_access = changes_bans_or_sign_ins && next.has_same_access(base);
        next.head.access_version = keeps_access.then(|| base.access_version());
        if let Some(log) = self.log.as_deref() {
            ensure_cluster_supports(log, &next).await?;
            self.import(log).await?;
            // Load the cluster's users and rules before `base` is compared with them. They can differ from this node's
            // even if the version numbers are equal, for example if another node has imported its own `access.json`
            // first.
            self.apply_access_from_metadata_log(log)
                .map_err(unavailable)?;
            if !log.supports_user_generations().await {
                next = next.in_cluster_version_3_format();
            }
            let own = self.document();
            if *own != *base && *own != base.clone().in_cluster_version_3_format() {
                return Err(CommitError::Conflict);
            }
            log.edit(base.version, next.entries_since(&own)).await?;
            self.wait_for(next.version).await;
            return Ok(());
        }
        let _writing = self.writing.lock().await;
        if self.document().version != base.version {
            return Err(CommitError::Conflict);
        }
        let (compiled, next) = (self.compile(&next).map_err(unavailable)?, Arc::new(next));
        let saved = self.save(next.clone()).await;
        saved.map_err(CommitError::Storage)?;
        self.install(next, compiled);
        Ok(())
    }

    /// Computes which tenants the managed users in `document` belong to. Returns `None` if `document.tenants` already
    /// says the same.
    fn changed_tenants(&self, document: &Document) -> Option<TenantRecord> {
        let tenants = document.tenants.recomputed_for_users(
            document.users.keys(),
            self.document().users.keys(),
            &self.tenancy.borrow(),
        );
        (tenants != document.tenants).then_some(tenants)
    }

    async fn can_store_tenants(&self) -> bool {
        self.ensure_cluster_supports_tenants().await.is_ok()
    }

    /// Updates the recorded tenants. During a rolling update, waits until the last node has been updated.
    async fn store_user_tenants_until_done(self: Rc<Self>) {
        let prepare = |base: &Document| {
            let tenants = self.changed_tenants(base).ok_or(())?;
            Ok::<_, ()>(Document {
                version: base.version + 1,
                tenants,
                ..base.clone()
            })
        };
        let mut is_logged = false;
        while self.tenancy.borrow().is_enabled() {
            if self.changed_tenants(&self.document()).is_none() {
                match &self.log {
                    // The record is up to date, but stay in the loop while some nodes are too old to store tenants.
                    // Until they are updated, new users are stored without their tenant, which this task has to add
                    // afterwards.
                    Some(log) if !log.supports_user_tenants().await => {}
                    _ => break,
                }
            } else if self.can_store_tenants().await {
                let Ok((_, Err(error))) = self.change(None, prepare).await else {
                    break;
                };
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        %error,
                        "cannot store which tenants the managed users belong to, retrying; until then, keep these \
                         tenants in the configuration, or their users count as users without a tenant"
                    );
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        self.is_recording.set(false);
    }

    fn load(&self, path: &Path) -> Result<(), DocumentError> {
        let document = match self.path {
            Some(_) => file::load(path)?,
            None => file::read(path)?,
        };
        let compiled = self.compile(&document)?;
        self.install(Arc::new(document), compiled);
        Ok(())
    }

    /// Compiles the users, rules, queues and streams of a document. Returns `None` if they are in effect already.
    fn compile(
        &self,
        document: &Document,
    ) -> Result<Option<(ManagedAccess, Catalog)>, DocumentError> {
        if self.revision.get() > 0 && document.has_same_access(&self.document()) {
            return Ok(None);
        }
        self.revision.set(self.revision.get() + 1);
        let access = document.to_managed_access(self.revision.get(), &self.pool)?;
        Ok(Some((access, document.feeds.catalog()?)))
    }

    fn install(&self, document: Arc<Document>, compiled: Option<(ManagedAccess, Catalog)>) {
        let version = document.version;
        match compiled {
            Some(compiled) => self.install_with_access(document, compiled),
            None => *self.document.borrow_mut() = document,
        }
        for observer in self.document_observers.borrow().iter() {
            observer();
        }
        self.applied.send_replace(version);
    }

    fn install_with_access(
        &self,
        document: Arc<Document>,
        (compiled, feeds): (ManagedAccess, Catalog),
    ) {
        if self.is_writable() {
            self.feeds.set_managed(feeds);
        } else if !feeds.is_empty() {
            tracing::warn!(
                "ignoring the queues and streams in access.json, because they need store = \"disk\""
            );
        }
        self.settings.set_wanted(document.settings.current());
        let before = self.document.replace(document.clone());
        let have_rules_changed = before.rules != document.rules;
        if have_rules_changed {
            document.warn_of_placeholders_since(&before);
        }
        for observer in self.observers.borrow().iter() {
            observer(&compiled, have_rules_changed);
        }
        self.compiled.replace(compiled);
        if document.access_version() > 0 {
            tracing::info!(
                version = document.version,
                users = document.users.len(),
                rules = document.rules.len(),
                queues_and_streams = document.feeds.len(),
                "managed users and rules applied"
            );
        }
    }

    async fn save(&self, document: Arc<Document>) -> Result<(), String> {
        let Some(path) = self.path.clone() else {
            return Ok(());
        };
        let target = path.clone();
        let written = spawn_blocking(move || file::write(&target, &document)).await;
        let written = written.map_err(io::Error::other).flatten();
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    /// Puts the document of the metadata log into effect. Until the node has caught up with the log, only a higher version
    /// is applied, because the node's file may be newer than its log.
    fn apply_access_from_metadata_log(
        &self,
        log: &dyn ManagedAccessLog,
    ) -> Result<(), AccessError> {
        let ((version, entries), own) = (log.version_and_entries(), self.document());
        if version == 0 || (version <= own.version && !self.is_caught_up.get()) {
            return Ok(());
        }
        let mut logged = Document::from_entries(version, &entries).map_err(AccessError::Log)?;
        // A cluster that only has bans and sign-ins still takes over the users and rules of this node.
        let is_unshared = logged.access_version() == 0 && own.access_version() > 0;
        let was_unshared = self.has_unshared_access.replace(is_unshared);
        if is_unshared {
            logged = logged.with_access_of(&own);
        }
        if logged == *own {
            return Ok(());
        }
        let compiled = self.compile(&logged).map_err(AccessError::Log)?;
        let is_successor =
            !was_unshared && version > own.version && logged.head.origin == own.head.origin;
        let is_import = || logged == Document::clone(&own).in_cluster_version_3_format();
        if own.access_version() > 0 && compiled.is_some() && !is_successor && !is_import() {
            self.keep_replaced_file();
        }
        self.install(Arc::new(logged), compiled);
        self.unsaved.notify_one();
        Ok(())
    }

    fn keep_replaced_file(&self) {
        let Some(path) = &self.path else { return };
        let copy = path.with_extension("json.replaced");
        // Unlike copying, renaming also works on a full disk.
        let error = std::fs::rename(path, &copy).err();
        tracing::warn!(
            copy = %copy.display(),
            copy_error = error.map(tracing::field::display),
            "the managed users and rules of this node differ from the cluster's, using the cluster's and renaming access.json to keep a copy"
        );
    }

    /// Applies each change of the metadata log, until the node stops.
    async fn follow(self: Rc<Self>, mut log: Box<dyn ManagedAccessLog>) {
        while log.wait_for_next_version().await {
            if let Err(error) = self.apply_access_from_metadata_log(&*log) {
                tracing::error!(
                    error = error.to_string(),
                    "cannot apply the cluster's latest managed users and rules (those set through the API or \
                     dashboard), refusing new clients until a later version can be applied; check that all nodes run \
                     the same release"
                );
            }
        }
    }

    /// Keeps the file of a cluster node up to date. Changes take effect even if it cannot be written.
    async fn rewrite_access_file_on_each_change(self: Rc<Self>) {
        loop {
            self.unsaved.notified().await;
            let mut is_logged = false;
            while let Err(error) = self.save(self.document()).await {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(
                        error,
                        "cannot write the managed users and rules to this node's access.json, retrying; they are in \
                         effect, and are stored in the cluster's metadata log"
                    );
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Copies the users and rules of this node into the metadata log if the log has none, as after `dunlin cluster init` or
    /// `dunlin cluster recover`.
    async fn import(&self, log: &dyn ManagedAccessLog) -> Result<(), CommitError> {
        let _writing = self.writing.lock().await;
        let own = self.document();
        if self.has_unshared_access.get() {
            let (version, entries) = log.version_and_entries();
            let logged = Document::from_entries(version, &entries).map_err(unavailable)?;
            return log.edit(own.version, own.entries_since(&logged)).await;
        }
        if own.version == 0 || log.version() > 0 {
            return Ok(());
        }
        ensure_cluster_supports(log, &own).await?;
        if !own.tenants.is_empty() {
            log.ensure_cluster_supports_tenants().await?;
        }
        if !own.deleted_feeds.is_empty() {
            log.ensure_cluster_supports_pending_deletions().await?;
        }
        let mut own = Document::clone(&own);
        if !log.supports_user_generations().await {
            own = own.in_cluster_version_3_format();
        }
        let entries = own.entries_since(&Document::default());
        log.import(own.version, entries).await
    }

    async fn keep_importing(self: Rc<Self>, log: Box<dyn ManagedAccessLog>) {
        let mut logged = None;
        while let Err(error) = self.import(&*log).await {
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
}

/// Checks that all nodes can read the hashes, queues, streams, settings, sign-ins and bans of a document.
async fn ensure_cluster_supports(
    log: &dyn ManagedAccessLog,
    document: &Document,
) -> Result<(), CommitError> {
    if has_emqx_hashes(document) {
        log.ensure_cluster_supports_emqx_hashes().await?;
    }
    if document.feeds.uses_partitions() {
        log.ensure_cluster_supports_partitions().await?;
    }
    if !document.feeds.is_empty() {
        log.ensure_cluster_supports_queues().await?;
    }
    if !document.settings.is_empty() || !document.sign_ins.is_empty() || !document.bans.is_unused()
    {
        log.ensure_cluster_supports_settings().await?;
    }
    Ok(())
}

fn has_emqx_hashes(document: &Document) -> bool {
    let mut hashes = document.users.values();
    hashes.any(|hash| hash.starts_with(EmqxScheme::PREFIX))
}

fn unavailable(error: impl ToString) -> CommitError {
    CommitError::Unavailable(error.to_string())
}

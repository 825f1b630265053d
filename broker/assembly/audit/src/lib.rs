//! This node's copy of the cluster's audit trail. Decision 090 explains the design.
//!
//! ```text
//!  entry, notes   content of an entry
//!  budget         parts of the trail that don't displace each other
//!  fairness       entries that stay when the tenants have filled a part
//!  repeats        counts repeated and excess requests
//!  backlog        entries that wait for the disk
//!  deletions      times before which a tenant sees no entries
//!  store          files of each budget; `segment` is one file, `format` its content
//!  search         pages of matching entries
//! ```
//!
//! `dunlin-admin` decides which requests are recorded, and exchanges the entries between nodes. Start reading at [`AuditTrail`].
#![forbid(unsafe_code)]

mod backlog;
pub mod budget;
mod deletions;
pub mod entry;
mod fairness;
mod format;
pub mod notes;
mod repeats;
pub mod search;
mod segment;
pub mod store;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, SystemTime};

use dunlin_api::audit::{AuditEntry, AuditPage};
use dunlin_config::{Config, LoadedConfig, StoreKind};
use dunlin_log::{Directory, Disk, MemoryDisk, create_private_directory};
use dunlin_os::blocking::in_background;
use dunlin_process::node_identity::node_name;
use dunlin_text::timestamps::unix_millis;
use http::StatusCode;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use self::backlog::Backlog;
use self::budget::Budget;
use self::entry::{CHANGE, Caller, REFUSED};
use self::search::Search;
pub use self::segment::Counters;
use self::store::{Batch, Progress, Store};

/// Maximum time for which a response or the shutdown waits for the disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle of the audit trail. Recording an entry never blocks.
#[derive(Clone)]
pub struct AuditTrail(Arc<Shared>);

struct Shared {
    node: String,
    /// `None` if the trail is kept in memory.
    directory: Option<PathBuf>,
    /// Value of `audit.size`.
    max_bytes: AtomicU64,
    backlog: parking_lot::Mutex<Backlog>,
    has_entries: Notify,
    /// Opened at first use. Users wait for this lock as tasks, so that a stalled disk occupies only one thread.
    store: Arc<Mutex<Option<Store>>>,
    /// Held during a search, so that searches use only one core.
    searching: Arc<Mutex<()>>,
    is_failing: AtomicBool,
    counters: Arc<Counters>,
}

impl AuditTrail {
    /// Creates the handle, without accessing the disk.
    pub fn new(loaded: &LoadedConfig) -> Self {
        let config = &loaded.config;
        let is_stored = config.store == StoreKind::Disk && !loaded.is_failover;
        // Each process has a random origin, so a wiped or cloned data directory cannot repeat an ID.
        let origin = RandomState::new().hash_one(SystemTime::now());
        AuditTrail(Arc::new(Shared {
            node: node_name(config),
            directory: is_stored.then(|| config.data_dir.join("audit")),
            max_bytes: config.audit.size.0.into(),
            backlog: Backlog::new(origin).into(),
            has_entries: Notify::new(),
            store: Arc::default(),
            searching: Arc::default(),
            is_failing: AtomicBool::new(false),
            counters: Arc::default(),
        }))
    }

    /// Records a reload that `trigger` has caused instead of a request. `changes` is `None` if it was refused.
    pub fn record_reload(&self, trigger: &str, changes: Option<&str>) {
        let (status, details) = match changes {
            Some(changes) => (StatusCode::OK, changes),
            None => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "configuration refused, see the log",
            ),
        };
        self.record(entry::new(
            CHANGE,
            None,
            &format!("reload ({trigger})"),
            status,
            details,
        ));
    }

    /// Records a refused request whose caller is unknown.
    pub fn record_unauthenticated(
        &self,
        address: Option<SocketAddr>,
        request: &str,
        status: StatusCode,
        reason: &str,
    ) {
        // The query is unchecked, and may contain a token.
        let request = request.split_once('?').map_or(request, |(start, _)| start);
        self.record(AuditEntry {
            address: address.map(entry::format_address),
            ..entry::new(REFUSED, None, request, status, reason)
        });
    }

    /// Records a request that its caller may not make.
    pub fn record_refusal(
        &self,
        caller: Caller<'_>,
        request: &str,
        status: StatusCode,
        reason: &str,
    ) {
        self.record(entry::new(REFUSED, Some(caller), request, status, reason));
    }

    /// Records an entry. Returns whether the response should wait for [`flush`](Self::flush).
    pub fn record(&self, mut entry: AuditEntry) -> bool {
        entry.node.clone_from(&self.0.node);
        let budget = Budget::of(&entry);
        let is_queued = self.0.backlog.lock().add(budget, entry);
        if is_queued {
            self.0.has_entries.notify_one();
        }
        is_queued && budget.is_synced()
    }

    /// Turns the requests that were only counted since the last call into entries. Returns whether any entries wait.
    pub fn end_period(&self) -> bool {
        let mut backlog = self.0.backlog.lock();
        backlog.end_period();
        let has_entries = !backlog.is_empty();
        if has_entries {
            self.0.has_entries.notify_one();
        }
        has_entries
    }

    /// Waits until this node has recorded an entry since the last call.
    pub async fn wait_for_entries(&self) {
        self.0.has_entries.notified().await;
    }

    /// Writes the recorded entries. Returns `false` if the disk has failed or is too slow; they then stay in memory.
    pub async fn flush(&self) -> bool {
        if self.0.backlog.lock().is_empty() {
            return true;
        }
        let shared = self.0.clone();
        let written = self.write(move |store, max_bytes| {
            let mut outcome = Ok(());
            for &budget in Budget::ALL {
                let entries = shared.backlog.lock().peek(budget);
                match store.append(budget, &entries, max_bytes) {
                    Ok(()) => shared.backlog.lock().remove(budget, entries.len()),
                    Err(error) => outcome = Err(error),
                }
            }
            outcome
        });
        written.await.is_ok()
    }

    /// Returns entries that a node with this progress lacks, including those that a full disk has refused.
    pub async fn next_batch(&self, progress: Progress) -> io::Result<Option<Batch>> {
        let shared = self.0.clone();
        self.with_store(move |store| {
            let stored = store.next_batch(&progress)?;
            Ok(stored.or_else(|| {
                shared
                    .backlog
                    .lock()
                    .next_batch(&progress, store.deletions())
            }))
        })
        .await
    }

    /// Stores entries that another node has sent.
    pub async fn import(&self, batch: Batch) -> io::Result<()> {
        self.write(move |store, max_bytes| store.import(&batch, max_bytes))
            .await
    }

    /// Hides all entries so far from a later tenant with this name.
    pub async fn delete_tenant(&self, tenant: String) -> io::Result<()> {
        let at = unix_millis(SystemTime::now());
        self.with_store(move |store| store.delete_tenant(&tenant, at))
            .await
    }

    /// Returns a page of the stored entries. Writes continue meanwhile. A caller that is limited to a tenant gets no
    /// entries of a deleted tenant with the same name.
    pub async fn search(&self, mut search: Search) -> io::Result<AuditPage> {
        let own_tenant = search.own_tenant.clone();
        let turn = self.0.searching.clone().lock_owned().await;
        let snapshot = self.with_store(move |store| {
            let since = own_tenant.and_then(|tenant| store.deletions().visible_since(&tenant));
            Ok((store.segments(), since))
        });
        let (segments, since) = snapshot.await?;
        search.since = search.since.max(since);
        in_background(move || {
            let _turn = turn;
            search.run(segments)
        })
        .await
    }

    /// Reads the files of an existing trail, so that the first change needn't wait for that.
    pub async fn load(&self) -> io::Result<()> {
        let directory = self.0.directory.clone();
        if in_background(move || directory.is_some_and(|path| path.exists())).await {
            self.with_store(|_| Ok(())).await?;
        }
        Ok(())
    }

    /// Calls `work` with the store on another thread.
    pub async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = self.0.clone();
        let mut slot = self.0.store.clone().lock_owned().await;
        in_background(move || {
            let store = match slot.take() {
                Some(store) => store,
                None => Store::open(shared.open_disk()?, shared.counters.clone())?,
            };
            work(slot.insert(store))
        })
        .await
    }

    /// Applies a reloaded configuration.
    pub fn configure(&self, config: &Config) {
        self.0.max_bytes.store(config.audit.size.0, Relaxed);
    }

    pub fn counters(&self) -> &Counters {
        &self.0.counters
    }

    /// Returns the number of entries that were dropped because too many waited for the disk.
    pub fn lost_entries(&self) -> u64 {
        self.0.backlog.lock().lost
    }

    /// Calls `work` with the store and `audit.size`. Counts failures and timeouts, and logs the first in a row.
    async fn write(
        &self,
        work: impl FnOnce(&mut Store, u64) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let max_bytes = self.0.max_bytes.load(Relaxed);
        let written = self.with_store(move |store| work(store, max_bytes));
        let written = timeout(WRITE_TIMEOUT, written)
            .await
            .map_err(io::Error::from)
            .flatten();
        let was_failing = self.0.is_failing.swap(written.is_err(), Relaxed);
        if let Err(error) = &written {
            self.0.counters.write_failures.fetch_add(1, Relaxed);
            if !was_failing {
                tracing::warn!(%error, "cannot write the audit trail to data_dir, retrying");
            }
        }
        written
    }
}

impl Shared {
    fn open_disk(&self) -> io::Result<Arc<dyn Disk>> {
        let Some(path) = &self.directory else {
            return Ok(Arc::new(MemoryDisk::default()));
        };
        create_private_directory(path)?;
        // This process holds the lock of the data directory.
        Ok(Arc::new(
            Directory::open_unlocked(path).map_err(io::Error::other)?,
        ))
    }
}

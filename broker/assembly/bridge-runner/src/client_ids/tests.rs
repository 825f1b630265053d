use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use dunlin_auth::ManagedAccess;
use dunlin_catalog::{LocalLog, SharedLog, StoreOptions};
use dunlin_entries::{Entries, LocalFuture, Versioned};
use tokio::sync::watch;
use tokio::task::LocalSet;

use super::*;

#[derive(Clone, Default)]
struct Disk {
    saved: Rc<RefCell<Catalog>>,
    is_full: Rc<Cell<bool>>,
}

impl LocalLog for Disk {
    fn save(&self, catalog: Catalog) -> LocalFuture<'_, io::Result<()>> {
        Box::pin(async move {
            if self.is_full.get() {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.saved.replace(catalog);
            Ok(())
        })
    }

    fn set_aside(&self) -> LocalFuture<'_, ()> {
        Box::pin(async {})
    }

    fn close(&self) -> LocalFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Metadata log of a cluster.
struct Log {
    latest: watch::Sender<Versioned>,
    cluster_version: AtomicU16,
}

impl Log {
    fn new(cluster_version: u16) -> Arc<Log> {
        Arc::new(Log {
            latest: watch::Sender::new(Catalog::default().into()),
            cluster_version: AtomicU16::new(cluster_version),
        })
    }

    fn bridge_id(&self) -> Option<String> {
        Catalog::from(self.latest()).bridge_id("cloud")
    }
}

impl SharedLog for Log {
    fn latest(&self) -> Versioned {
        self.latest.borrow().clone()
    }

    fn wait_for_other_version(&self, known: u64) -> LocalFuture<'_, bool> {
        let mut latest = self.latest.subscribe();
        Box::pin(async move {
            let other = latest.wait_for(|latest| latest.version != known);
            other.await.is_ok()
        })
    }

    fn has_cluster_version(&self, version: u16) -> bool {
        self.cluster_version.load(Ordering::Relaxed) >= version
    }

    fn check(&self) -> Result<(), CommitError> {
        Ok(())
    }

    fn edit<'a>(
        &'a self,
        base: &'a Versioned,
        next: &'a Entries,
    ) -> LocalFuture<'a, Result<(), CommitError>> {
        self.latest.send_replace(Versioned {
            version: base.version + 1,
            entries: next.clone(),
        });
        Box::pin(async { Ok(()) })
    }

    fn import<'a>(&'a self, all: &'a Versioned) -> LocalFuture<'a, Result<(), CommitError>> {
        self.latest.send_replace(all.clone());
        Box::pin(async { Ok(()) })
    }
}

/// Starts a broker that keeps its catalog on `disk`.
fn start(disk: Option<&Disk>, log: Option<&Arc<Log>>) -> ClientIds {
    let stored = disk.map(|disk| disk.saved.borrow().clone());
    let catalog = CatalogStore::new(StoreOptions {
        stored: stored.unwrap_or_default(),
        local: disk.map(|disk| Box::new(disk.clone()) as Box<dyn LocalLog>),
        shared: log.map(|log| log.clone() as Arc<dyn SharedLog>),
        access: ManagedAccess::default(),
        origin: 1,
        is_failover: false,
        clock: dunlin_time::Clock::start(),
    });
    let ids = ClientIds::start(catalog.clone());
    catalog.start_following();
    catalog.catch_up();
    ids
}

async fn expect_choice(ids: &ClientIds, first_id: &str, id: &str, is_pending: bool) {
    let id = id.to_owned();
    assert_eq!(
        ids.choose("cloud", first_id).await,
        Choice { id, is_pending }
    );
}

/// Lets a running bridge try several times to store its ID.
async fn retry(ids: &ClientIds, id: &str) {
    tokio::select! {
        never = ids.store_later("cloud", Some(id.to_owned())) => match never {},
        () = sleep(3 * RETRY_INTERVAL) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_id_is_stored_before_its_use_and_is_no_change_of_access() {
    let test = async {
        let disk = Disk::default();
        expect_choice(&start(Some(&disk), None), "cloud.a", "cloud.a", false).await;
        expect_choice(&start(Some(&disk), None), "cloud.b", "cloud.a", false).await;
        let saved = disk.saved.borrow();
        assert_eq!((saved.version, saved.access_version()), (1, 0));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_bridge_runs_without_a_disk_or_with_a_full_one() {
    let test = async {
        expect_choice(&start(None, None), "cloud.a", "cloud.a", false).await;

        let disk = Disk::default();
        disk.is_full.set(true);
        let ids = start(Some(&disk), None);
        expect_choice(&ids, "cloud.a", "cloud.a", true).await;
        disk.is_full.set(false);
        retry(&ids, "cloud.a").await;
        expect_choice(&start(Some(&disk), None), "cloud.b", "cloud.a", false).await;
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_gets_the_id_of_a_joining_broker_once_all_nodes_can_read_it() {
    let test = async {
        let disk = Disk::default();
        expect_choice(&start(Some(&disk), None), "cloud.a", "cloud.a", false).await;

        let log = Log::new(6);
        let ids = start(Some(&disk), Some(&log));
        retry(&ids, "cloud.b").await;
        assert_eq!((log.latest().version, log.bridge_id()), (1, None));
        expect_choice(&ids, "cloud.b", "cloud.a", true).await;

        log.cluster_version.store(7, Ordering::Relaxed);
        retry(&ids, "cloud.a").await;
        assert_eq!(log.bridge_id().as_deref(), Some("cloud.a"));
        expect_choice(&start(None, Some(&log)), "cloud.c", "cloud.a", false).await;
    };
    LocalSet::new().run_until(test).await;
}

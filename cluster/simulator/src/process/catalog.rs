//! The catalog of a simulated process: its files, and its effect on listeners and sessions.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{HashingPool, ManagedAccess};
use dunlin_catalog::files::CatalogFiles;
use dunlin_catalog::{Catalog, CatalogStore, Kind, LocalLog, StoreOptions};
use dunlin_connection::apply_read_permissions;
use dunlin_entries::LocalFuture;
use dunlin_log::FaultyDisk;
use dunlin_node::Node;
use dunlin_reconciler::{ManagedPolicies, SessionReview, SessionTerms};
use dunlin_router::{Router, Session};
use dunlin_time::Clock;
use tokio::time::sleep;

use super::server::Server;
use crate::bug::Bug;
use crate::machine::Machine;

/// Time that saving the catalog takes on a healthy disk.
const SAVE_TIME: Duration = Duration::from_millis(5);

/// Loads the catalog from the disk of a machine. A process without files starts with an empty one.
pub fn open(
    machine: &Machine,
    node: &Arc<Node>,
    has_files: bool,
    clock: Clock,
) -> io::Result<Rc<CatalogStore>> {
    let mut stored = Catalog::default();
    let mut local = None::<Box<dyn LocalLog>>;
    if has_files {
        let disk = machine.data.borrow().catalog.clone();
        let mut files = CatalogFiles::new(Arc::new(disk.clone()));
        stored = files.load()?;
        local = Some(Box::new(SimulatedLog {
            machine: machine.clone(),
            disk,
            files: files.into(),
        }));
    }
    // Once the last user is deleted, passwords are verified against a slow dummy hash.
    let pool = Arc::new(HashingPool::inline());
    Ok(CatalogStore::new(StoreOptions {
        stored,
        local,
        shared: Some(node.clone()),
        access: ManagedAccess::new(pool).map_err(io::Error::other)?,
        origin: machine.environment.random(),
        is_failover: !has_files,
        clock,
    }))
}

/// The part of the server's `Listeners` that passes managed users and rules on.
pub struct Access {
    router: Arc<Router>,
    policies: RefCell<ManagedPolicies>,
    review: SessionReview,
    /// Whether the users are known to be current. Until then, a missing user may not have been deleted.
    has_current_users: Cell<bool>,
}

impl Access {
    pub fn new(router: &Arc<Router>, server: &Server) -> Rc<Self> {
        let policies = ManagedPolicies::default();
        for listener in server.listeners() {
            policies.register(listener);
        }
        Rc::new(Access {
            router: router.clone(),
            policies: policies.into(),
            review: SessionReview::new(router.clone()),
            has_current_users: Cell::new(false),
        })
    }

    /// Applies the users and rules of a catalog, now and after each change.
    pub fn follow(self: Rc<Self>, catalog: &CatalogStore, machine: &Machine) {
        let ignores_rules = machine.environment.has_bug(Bug::RulesNotApplied) && machine.index == 1;
        catalog.observe(move |update| {
            let is_ignored = ignores_rules && update.changed.contains(Kind::Rule);
            if let Some(access) = update.access.filter(|_| !is_ignored) {
                self.policies.borrow_mut().replace(access);
                self.review.apply_change(self.terms(), update.changed);
            }
        });
    }

    /// Ends the restored sessions of deleted users.
    pub fn review_restored_logins(&self) {
        self.has_current_users.set(true);
        self.review.apply_to_all_sessions(self.terms());
    }

    /// Applies the rules to a session that comes from another node.
    pub fn apply_read_permissions(&self, session: &Session) {
        apply_read_permissions(&self.router, session, &self.policies.borrow().contexts());
    }

    fn terms(&self) -> SessionTerms {
        let listeners = self.policies.borrow().contexts();
        let mut policies = Vec::new();
        if self.has_current_users.get() {
            for listener in &listeners {
                policies.push((listener.name.clone(), listener.access.load_full()));
            }
        }
        SessionTerms {
            listeners: Some(listeners),
            policies,
            ..SessionTerms::default()
        }
    }
}

/// Writes the files of the catalog, which takes time. With bad hardware, some writes stop at a random operation.
struct SimulatedLog {
    machine: Machine,
    disk: FaultyDisk,
    files: RefCell<CatalogFiles>,
}

impl LocalLog for SimulatedLog {
    fn save(&self, catalog: Catalog) -> LocalFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let environment = &self.machine.environment;
            sleep(SAVE_TIME + self.machine.hardware.sync_time.get()).await;
            let mut rng = environment.rng.borrow_mut();
            if environment.settings.features.has_bad_hardware && rng.one_in(12) {
                self.disk.crash_at(self.disk.operations() + rng.below(16));
            }
            let saved = self.files.borrow_mut().save(catalog);
            if saved.is_ok() {
                self.files.borrow_mut().compact();
            }
            self.disk.restart();
            saved
        })
    }

    fn set_aside(&self) -> LocalFuture<'_, ()> {
        // As in the server, the catalog of the cluster is saved even if this fails.
        Box::pin(async move { drop(self.files.borrow_mut().set_aside()) })
    }

    fn close(&self) -> LocalFuture<'_, ()> {
        // After a failure, the latest changes stay in `access.log`.
        Box::pin(async move { drop(self.files.borrow_mut().close()) })
    }
}

//! Tests of logins while users expire and passwords rotate.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use dunlin_auth::{
    AccessPolicy, AllowAnonymous, AuthOutcome, ConnectRequest, Denial, Grant, LoginStatus,
    generate_password,
};
use dunlin_entries::{Entries, Versioned};
use dunlin_time::{ManualClock, WallTime};
use tokio::sync::watch;
use tokio::task::LocalSet;

use super::upkeep::{BATCH_PAUSE, CLOCK_CHECK_INTERVAL, OLD_HASH_RETENTION_MS, REMOVAL_DELAY};
use super::*;
use crate::edit::Edit;
use crate::profiles::{Expiry, ProfileChange};

const START_MS: u64 = 1_767_225_600_000;
const OVERLAP: Duration = Duration::from_secs(3);

/// Metadata log of a cluster.
struct Log {
    latest: watch::Sender<Versioned>,
    cluster_version: AtomicU16,
    has_unfinished_edit: AtomicBool,
}

/// A node with the user `ada`, and one listener.
struct Node {
    store: Rc<CatalogStore>,
    log: Arc<Log>,
    clock: &'static ManualClock,
    policy: Rc<RefCell<AccessPolicy>>,
    /// Users whose sessions were to be checked. `*` stands for all.
    reviewed: Rc<RefCell<Vec<String>>>,
    first_password: String,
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

    fn has_unfinished_edit(&self) -> bool {
        self.has_unfinished_edit.load(Ordering::Relaxed)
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

impl Node {
    async fn start(cluster_version: u16) -> Node {
        let log = Arc::new(Log {
            latest: watch::Sender::default(),
            cluster_version: AtomicU16::new(cluster_version),
            has_unfinished_edit: AtomicBool::new(false),
        });
        let clock = Box::leak(Box::new(ManualClock::at(WallTime(START_MS))));
        let generated = generate_password().unwrap();
        let node = Node::on(log, clock, generated.password);
        let create = Edit::CreateUser {
            name: "ada".into(),
            hash: generated.hash,
            profile: ProfileChange::default(),
            now_ms: START_MS,
        };
        node.apply(create).await.unwrap();
        node.reviewed.take();
        node
    }

    fn on(log: Arc<Log>, clock: &'static ManualClock, first_password: String) -> Node {
        let store = CatalogStore::new(StoreOptions {
            stored: log.latest().into(),
            local: None,
            shared: Some(log.clone()),
            access: ManagedAccess::new(Arc::default()).unwrap(),
            origin: 1,
            is_failover: false,
            clock: Clock::manual(clock),
        });
        let policy = AccessPolicy::new(AllowAnonymous::No).with_managed_users_enabled(false);
        let node = Node {
            store,
            log,
            clock,
            policy: Rc::new(RefCell::new(policy)),
            reviewed: Rc::default(),
            first_password,
        };
        let policy = node.policy.clone();
        let reviewed = node.reviewed.clone();
        node.store.observe(move |update| {
            let Some(access) = update.access else { return };
            policy.replace_with(|policy| policy.with_managed(access));
            let mut reviewed = reviewed.borrow_mut();
            if update.changed.lists_ended_logins() {
                let mut users = Vec::from_iter(update.changed.ended_logins().iter().cloned());
                users.sort();
                reviewed.extend(users);
            } else {
                reviewed.push("*".into());
            }
        });
        node.store.start_following();
        node.store.catch_up();
        node
    }

    async fn apply(&self, edit: Edit) -> Result<(), CommitError> {
        let changed = self.store.change(None, |base| edit.apply(base));
        changed.await.unwrap().1
    }

    /// Sets a new password with an overlap, and returns it.
    async fn rotate(&self) -> Result<String, CommitError> {
        let generated = generate_password().unwrap();
        let edit = Edit::SetPassword {
            name: "ada".into(),
            hash: generated.hash,
            keep_old: Some(OVERLAP),
            now_ms: self.store.clock.system_ms(),
        };
        self.apply(edit).await?;
        Ok(generated.password)
    }

    async fn change(&self, profile: ProfileChange) -> Result<(), CommitError> {
        let edit = Edit::ChangeUser {
            name: "ada".into(),
            profile,
            ends_overlap: false,
            now_ms: self.store.clock.system_ms(),
        };
        self.apply(edit).await
    }

    async fn log_in(&self, password: &str) -> Result<Grant, Denial> {
        let request = ConnectRequest {
            username: Some("ada".into()),
            password: Some(password.to_owned().into()),
            ..ConnectRequest::default()
        };
        let policy = self.policy.borrow().clone();
        match policy.authenticate(&request).await {
            AuthOutcome::Granted(grant) => Ok(grant),
            AuthOutcome::Denied { denial, .. } => Err(denial),
            AuthOutcome::Continue(_) => panic!("passwords need no exchange"),
        }
    }

    fn keeps(&self, grant: &Grant) -> bool {
        let policy = self.policy.borrow();
        policy.login_status(grant.login, Some("ada"), false) == LoginStatus::Valid
            && !policy.has_changed_password(Some("ada"), grant.password_version)
    }

    /// Advances the system clock and the paused clock of the runtime.
    async fn pass(&self, time: Duration) {
        // The tasks first set their timers.
        sleep(Duration::from_millis(1)).await;
        self.clock.advance(time);
        sleep(time + Duration::from_millis(1)).await;
    }
}

fn expiry(expiry: Expiry) -> ProfileChange {
    ProfileChange {
        expiry,
        ..ProfileChange::default()
    }
}

fn site() -> ProfileChange {
    ProfileChange {
        attributes: [("site".into(), Some("7".into()))].into(),
        ..ProfileChange::default()
    }
}

#[tokio::test(start_paused = true)]
async fn both_passwords_work_until_the_overlap_ends() {
    let test = async {
        let node = Node::start(7).await;
        let before = node.log_in(&node.first_password).await.unwrap();
        let password = node.rotate().await.unwrap();
        let old = node.log_in(&node.first_password).await.unwrap();
        let new = node.log_in(&password).await.unwrap();
        assert_eq!(old.password_version, before.password_version);
        assert!(node.keeps(&old) && node.keeps(&new));
        assert_eq!(
            node.log_in("wrong").await.err(),
            Some(Denial::BadCredentials)
        );
        for used in [old.password_version, new.password_version] {
            assert_eq!(
                node.policy.borrow().localize_password_version("ada", used),
                used
            );
        }
        assert!(node.reviewed.take().is_empty());

        node.pass(OVERLAP).await;
        assert_eq!(node.reviewed.take(), ["ada"]);
        assert!(!node.keeps(&old) && node.keeps(&new));
        let refused = node.log_in(&node.first_password).await;
        assert_eq!(refused.err(), Some(Denial::EndedPassword));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn each_earlier_password_works_until_its_own_end() {
    let test = async {
        let node = Node::start(7).await;
        let second = node.rotate().await.unwrap();
        let grant = node.log_in(&second).await.unwrap();
        node.pass(OVERLAP / 2).await;
        node.rotate().await.unwrap();
        let first = node.log_in(&node.first_password).await.unwrap();
        assert!(node.keeps(&grant) && node.reviewed.take().is_empty());

        node.pass(OVERLAP / 2).await;
        assert_eq!(node.reviewed.take(), ["ada"]);
        assert!(!node.keeps(&first) && node.keeps(&grant));
        node.log_in(&second).await.unwrap();
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_password_that_was_ended_early_is_no_guess_whatever_the_clock_shows() {
    let test = async {
        let node = Node::start(7).await;
        let grant = node.log_in(&node.first_password).await.unwrap();
        node.rotate().await.unwrap();
        let end = Edit::ChangeUser {
            name: "ada".into(),
            profile: ProfileChange::default(),
            ends_overlap: true,
            // The clock of the node that got the request is ahead.
            now_ms: START_MS + 1_000,
        };
        node.apply(end).await.unwrap();
        assert_eq!(node.reviewed.take(), ["ada"]);
        assert!(!node.keeps(&grant));
        let refused = node.log_in(&node.first_password).await;
        assert_eq!(refused.err(), Some(Denial::EndedPassword));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_login_is_recorded_without_a_conflict_or_a_review() {
    let test = async {
        let node = Node::start(7).await;
        let password = node.rotate().await.unwrap();
        let version = node.store.current().version;
        node.log.has_unfinished_edit.store(true, Ordering::Relaxed);
        node.log_in(&password).await.unwrap();
        sleep(BATCH_PAUSE).await;
        assert!(node.store.current().uses_old_password("ada"));

        node.log.has_unfinished_edit.store(false, Ordering::Relaxed);
        sleep(BATCH_PAUSE).await;
        node.log_in(&password).await.unwrap();
        sleep(2 * BATCH_PAUSE).await;
        let catalog = node.store.current();
        assert!(!catalog.uses_old_password("ada"));
        assert_eq!(catalog.version, version + 1);
        assert!(catalog.has_access_of_version(version));
        assert!(node.reviewed.take().is_empty());
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_record_of_a_login_does_not_count_for_a_newer_password() {
    let test = async {
        let node = Node::start(7).await;
        node.log.has_unfinished_edit.store(true, Ordering::Relaxed);
        let password = node.rotate().await.unwrap();
        node.log_in(&password).await.unwrap();
        node.rotate().await.unwrap();
        node.log_in(&node.first_password).await.unwrap();
        node.log_in(&password).await.unwrap();
        node.store.record_first_logins().await;
        assert!(node.store.current().uses_old_password("ada"));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_user_is_refused_while_it_is_expired() {
    let test = async {
        let node = Node::start(7).await;
        let grant = node.log_in(&node.first_password).await.unwrap();
        node.change(expiry(Expiry::At(START_MS + 1_000)))
            .await
            .unwrap();
        assert!(node.keeps(&grant) && node.reviewed.take().is_empty());

        node.pass(Duration::from_secs(1)).await;
        assert_eq!(node.reviewed.take(), ["ada"]);
        let status = node
            .policy
            .borrow()
            .login_status(grant.login, Some("ada"), false);
        assert_eq!(status, LoginStatus::Refused);
        assert_eq!(
            node.log_in("wrong").await.err(),
            Some(Denial::BadCredentials)
        );
        let restarted = Node::on(node.log.clone(), node.clock, String::new());
        for node_to_ask in [&node, &restarted] {
            let refused = node_to_ask.log_in(&node.first_password).await;
            assert_eq!(refused.err(), Some(Denial::UserExpired));
        }

        node.change(expiry(Expiry::Never)).await.unwrap();
        assert!(node.keeps(&grant));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_large_deletion_lists_its_users_even_if_they_have_expired() {
    let test = async {
        let node = Node::start(7).await;
        node.change(expiry(Expiry::At(START_MS))).await.unwrap();
        let mut names = Vec::from_iter((0..12_000).map(|number| format!("user-{number:05}")));
        let base = node.store.current();
        let hash = base.password_hash("ada").unwrap();
        let mut full = base.next();
        full.set_users(&Vec::from_iter(names.iter().map(|name| (&**name, hash))));
        node.store.install(&full, false);
        node.reviewed.take();

        // The first user stays, and `ada` goes instead.
        names[0] = "ada".into();
        let mut rest = full.next();
        rest.remove_users(&names.iter().cloned().collect());
        node.store.install(&rest, false);
        assert_eq!(node.reviewed.take(), names);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_ends_nothing_for_good() {
    let test = async {
        let node = Node::start(7).await;
        node.rotate().await.unwrap();
        node.clock.set_system_clock(2 * START_MS);
        sleep(2 * CLOCK_CHECK_INTERVAL).await;
        assert!(node.log_in(&node.first_password).await.is_err());

        node.clock.set_system_clock(START_MS);
        sleep(2 * REMOVAL_DELAY).await;
        assert!(node.log_in(&node.first_password).await.is_ok());
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn the_hash_of_an_ended_password_is_removed() {
    let test = async {
        let node = Node::start(7).await;
        node.rotate().await.unwrap();
        let version = node.store.current().version;
        node.pass(OVERLAP).await;
        node.reviewed.take();
        node.clock
            .advance(Duration::from_millis(OLD_HASH_RETENTION_MS));
        sleep(2 * REMOVAL_DELAY).await;

        let catalog = node.store.current();
        assert!(catalog.overlap("ada").is_none());
        assert!(catalog.uses_old_password("ada") && catalog.has_access_of_version(version));
        assert!(node.reviewed.take().is_empty());
        assert!(node.store.deadlines.borrow().is_empty());
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn new_attributes_show_at_once_and_keep_all_decisions() {
    let test = async {
        let node = Node::start(7).await;
        let grant = node.log_in(&node.first_password).await.unwrap();
        let epoch = node.policy.borrow().decision_cache_epoch();
        node.change(site()).await.unwrap();

        let policy = node.policy.borrow();
        let attributes = policy.user_attributes(grant.login, Some("ada"));
        assert_eq!(attributes.get("site"), Some("7"));
        assert_eq!(policy.decision_cache_epoch(), epoch);
        assert!(grant.attributes.is_empty() && node.reviewed.take().is_empty());
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_an_older_node_gets_no_profiles() {
    let test = async {
        let node = Node::start(6).await;
        let catalog = node.store.current();
        assert!(catalog.has_user("ada") && catalog.entries.get("profile/ada").is_none());
        for refused in [
            node.rotate().await.err(),
            node.change(site()).await.err(),
            node.change(expiry(Expiry::At(1))).await.err(),
        ] {
            assert!(
                refused
                    .unwrap()
                    .to_string()
                    .contains("update all nodes first")
            );
        }
        assert_eq!(node.store.current(), catalog);

        node.log.cluster_version.store(7, Ordering::Relaxed);
        node.change(site()).await.unwrap();
        assert_eq!(node.store.current().profile("ada").created_at, None);
    };
    LocalSet::new().run_until(test).await;
}

//! Tests of the stops that the simulator never causes: with a second signal, a bridge that hangs, or a disk that hangs.

use std::sync::Arc;

use dunlin_auth::{HashingPool, ManagedAccess};
use dunlin_catalog::{Catalog, StoreOptions};
use dunlin_router::Settings;
use dunlin_router::ports::NoStore;
use dunlin_time::Clock;
use tokio::task::LocalSet;

use super::*;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A process whose bridge, connection and disk never finish.
struct StuckProcess {
    started: Instant,
    /// Each step with the second in which it ran.
    steps: RefCell<Vec<(&'static str, u64)>>,
}

impl StuckProcess {
    fn record(&self, step: &'static str) {
        let second = self.started.elapsed().as_secs();
        self.steps.borrow_mut().push((step, second));
    }
}

impl StopSteps for StuckProcess {
    type Move = ();

    fn connections(&self) -> u32 {
        1
    }

    fn has_live_peers(&self) -> bool {
        true
    }

    fn stop_accepting(&self) {
        self.record("stop accepting");
    }

    fn are_bridges_stopped(&self) -> bool {
        false
    }

    async fn finish_wills(&self) {
        self.record("wills");
    }

    async fn prepare_move(&self, _: Duration) -> Option<()> {
        self.record("prepare");
        Some(())
    }

    async fn move_sessions(&self, (): ()) {
        self.record("move");
    }

    async fn leave_cluster(&self) {
        self.record("leave");
    }

    async fn close(&mut self) {
        self.record("close");
    }

    async fn wait_until_closed(&self) {
        pending().await
    }

    fn unwritten_bytes(&self) -> u64 {
        0
    }
}

/// Stops a process that gets another signal after two seconds.
async fn stop_with_second_signal(is_failover: bool) -> Vec<(&'static str, u64)> {
    let router = Router::new(
        Settings::default(),
        Clock::start(),
        Arc::new(NoStore),
        Arc::default(),
    );
    let dispatch = RefCell::new(router.dispatch(None, router.metrics().register_thread()));
    let catalog = CatalogStore::new(StoreOptions {
        stored: Catalog::default(),
        local: None,
        shared: None,
        access: ManagedAccess::new(Arc::new(HashingPool::inline())).unwrap(),
        origin: 1,
        is_failover,
        clock: Clock::start(),
    });
    let options = StopOptions {
        router: &router,
        dispatch: &dispatch,
        catalog: &catalog,
        drain_timeout: DRAIN_TIMEOUT,
        is_failover,
    };
    let mut process = StuckProcess {
        started: Instant::now(),
        steps: RefCell::default(),
    };
    stop_node(&mut process, options, sleep(Duration::from_secs(2))).await;
    process.record("exit");
    process.steps.into_inner()
}

#[tokio::test(start_paused = true)]
async fn a_second_signal_ends_the_wait_for_clients_but_not_for_the_disk() {
    let stop = stop_with_second_signal(false);
    assert_eq!(
        LocalSet::new().run_until(stop).await,
        [
            ("stop accepting", 0),
            ("prepare", 0),
            ("leave", 2),
            ("close", 2),
            ("exit", 3)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_failover_instance_moves_its_sessions_despite_a_second_signal() {
    let stop = stop_with_second_signal(true);
    assert_eq!(
        LocalSet::new().run_until(stop).await,
        [
            ("stop accepting", 0),
            ("prepare", 0),
            ("wills", 5),
            ("move", 5),
            ("leave", 10),
            ("close", 10),
            ("exit", 11)
        ]
    );
}

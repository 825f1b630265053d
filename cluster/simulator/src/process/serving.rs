//! The life of a simulated node or failover instance, with the steps of the server's `main_loop.rs`.

use std::future::pending;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_failover::{Failback, replicate, wait_for_failover, wait_until_removed};
use dunlin_node::{FailoverRecord, run_evictions};
use dunlin_reconciler::sessions::load_before_expiry;
use dunlin_replication::Replication;
use dunlin_router::Router;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::broker::{Broker, Exit, Role, Stage};
use super::replicator::PolledReplicator;
use super::shutdown::shut_down;
use super::start::start;
use super::{clock, plugins, scrub};
use crate::bug::Bug;

/// Interval at which a partly loaded store loads one session, and the number of such steps before it loads the rest.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
const LOAD_STEPS: usize = 5;

/// Makes the commits of the broker's store wait for its followers. Returns the task that replicates the store.
pub fn start_replication(broker: &Broker) -> Option<impl Future<Output = ()> + use<>> {
    let (log, environment) = (broker.store.as_ref()?.log(), &broker.machine.environment);
    let mut settings = environment.settings.replication;
    if broker.has_bug(Bug::MinCopiesIgnored) {
        settings.min_copies = Some(1);
    }
    let replication = Arc::new(Replication::default());
    log.set_replicator(Arc::new(PolledReplicator::new(
        replication.clone(),
        environment.bug,
    )));
    Some(replicate(
        broker.node.clone(),
        log.clone(),
        replication,
        settings,
    ))
}

/// Serves the broker's store until the process has to end.
pub async fn run(broker: Rc<Broker>) -> io::Result<Exit> {
    let Broker {
        node,
        router,
        dispatch,
        ..
    } = &*broker;
    spawn_local(broker.server.worker.clone().run());
    spawn_local(run_evictions(
        node.clone(),
        router.clone(),
        dispatch.clone(),
    ));
    if broker.role == Role::Node {
        let (broker, delay) = (broker.clone(), broker.machine.environment.settings.takeover);
        spawn_local(async move { broker.coordinator.run(delay).await });
    }
    tokio::select! {
        biased;
        exit = serve_until_stopped(&broker) => exit,
        () = wait_for_restart(&broker) => Ok(Exit::Restart(None)),
    }
}

/// Loads the remaining sessions over several seconds, as a store with very many of them would.
async fn load_sessions_slowly(router: Arc<Router>) {
    for _ in 0..LOAD_STEPS {
        sleep(LOAD_INTERVAL).await;
        router.load_sessions(1);
    }
    router.load_all_sessions().await;
}

async fn serve_until_stopped(broker: &Rc<Broker>) -> io::Result<Exit> {
    let Broker { node, router, .. } = &**broker;
    // A process that is told to stop before it is ready exits at once.
    tokio::select! {
        biased;
        () = wait_for_stop(broker) => return Ok(Exit::Stopped),
        started = start(broker) => if let Err(exit) = started { return exit },
    }
    broker.enter(Stage::Serving);
    if matches!(broker.role, Role::Instance(_)) {
        spawn_local(load_before_expiry(router.clone()));
    } else if !router.are_all_sessions_loaded() {
        spawn_local(load_sessions_slowly(router.clone()));
    }
    spawn_local(plugins::keep_applying(broker.clone()));
    if broker
        .machine
        .environment
        .settings
        .features
        .has_bad_hardware
    {
        spawn_hardware_fault_tasks(broker);
    }
    let failback = async {
        let Role::Instance(min_run_time) = broker.role else {
            return pending().await;
        };
        Failback::new(Instant::now() + min_run_time)
            .wait(node, router)
            .await;
    };
    tokio::select! {
        biased;
        () = wait_for_stop(broker) => {}
        () = failback => {}
    }
    shut_down(broker).await;
    Ok(Exit::Stopped)
}

/// Waits until the process is told to stop, or is a failover instance that was removed from the cluster.
async fn wait_for_stop(broker: &Broker) {
    tokio::select! {
        biased;
        () = broker.stop.notified() => {}
        () = wait_until_removed(&broker.node), if broker.role != Role::Node => {}
    }
}

/// Waits until a regular node has learned that a failover instance serves its store, and has recorded this on disk.
async fn wait_for_restart(broker: &Broker) {
    let machine = &broker.machine;
    let save = |record: FailoverRecord| {
        machine.data.borrow_mut().failover = Some(record);
        Ok(())
    };
    if broker.role == Role::Node
        && !broker.has_bug(Bug::FailoverNotNoticed)
        && let Some(record) = wait_for_failover(&broker.node, &broker.coordinator, save).await
    {
        machine.begin_step("restarts after a failover", record.store);
        return;
    }
    pending().await
}

/// Starts the tasks that protect against wrong clocks and damaged files: saving the time, and scrubbing.
fn spawn_hardware_fault_tasks(broker: &Rc<Broker>) {
    if let Some(store) = &broker.store {
        spawn_local(clock::save(broker.clocks.get(), store.clone()));
    }
    if !broker.has_bug(Bug::NoScrub) {
        spawn_local(scrub::run(broker.clone()));
    }
}

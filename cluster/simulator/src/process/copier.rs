//! A simulated node that gets its store back, with the steps of the server's `copier.rs` and `returning.rs`.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use dunlin_failover::{
    CheckDepth, ReturnStep, Returning, StandbyState, StoreCheck, repair_returned_log,
};
use dunlin_log::{FaultyDisk, trim_replica};
use dunlin_node::{FailoverRecord, NodeCondition};
use dunlin_reconciler::{Readiness, keep_checking};
use tokio::sync::watch;
use tokio::time::sleep;

use super::broker::{Broker, Exit};
use super::repair::check_store;
use super::status::condition;
use crate::bug::Bug;
use crate::machine::Loader;
use crate::machine::receiving::receive_replica;

/// Interval at which the copier checks whether the failback is complete.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Receives the node's store until the node owns it again, or is told to stop.
///
/// # Errors
/// The log on the node's disk is damaged.
pub async fn run(broker: Rc<Broker>, record: FailoverRecord) -> io::Result<Exit> {
    let log = broker.machine.data.borrow().own.store.clone();
    let receiving = if broker.has_bug(Bug::FailbackKeepsOldLog) {
        FaultyDisk::new(0)
    } else {
        log.clone()
    };
    let (machine, node) = (broker.machine.clone(), broker.node.clone());
    let dispatcher = broker.node.dispatcher();
    let (checks, readiness) = watch::channel(Readiness::Checking);
    let for_replicas = readiness.clone();
    dispatcher.replica.serve(async move |call, ()| {
        if !Readiness::allows_replica(for_replicas.clone()).await {
            return Ok(());
        }
        let own_log = Some(receiving.clone());
        receive_replica(machine.clone(), node.clone(), call.into_stream(), own_log).await;
        Ok(())
    });
    dispatcher.close_unserved();
    broker.machine.begin_step("copiers started", record.store);
    let serve_stores_in_deadlock = async {
        broker.coordinator.wait_for_deadlock().await;
        let delay = broker.machine.environment.settings.takeover;
        broker.coordinator.run(delay).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = broker.stop.notified() => Ok(Exit::Stopped),
        never = keep_checking(&*broker, &*broker.node, &checks) => match never {},
        exit = wait_for_store(&broker, record, log, &readiness) => exit,
        never = serve_stores_in_deadlock => never,
    }
}

/// Fetches what the node's damaged store lacks, unless the node is told to stop.
///
/// # Errors
/// The disk has failed.
pub async fn repair(broker: &Broker) -> io::Result<Exit> {
    let checked = tokio::select! {
        biased;
        () = broker.stop.notified() => return Ok(Exit::Stopped),
        checked = check_store(broker, CheckDepth::Records) => checked?,
    };
    let mut data = broker.machine.data.borrow_mut();
    match checked {
        StoreCheck::Unchanged { unrepaired } | StoreCheck::Repaired { unrepaired } => {
            let mut loader = load_checked(broker, &data.own.store);
            loader.unrepaired = Some(unrepaired);
            Ok(Exit::Restart(Some(loader)))
        }
        StoreCheck::TakenOver(record) => {
            data.failover = Some(record);
            Ok(Exit::Restart(None))
        }
    }
}

fn load_checked(broker: &Broker, log: &FaultyDisk) -> Box<Loader> {
    let mut loader = Loader::new(log.clone(), &broker.machine.environment);
    loader.is_checked = true;
    Box::new(loader)
}

async fn wait_for_store(
    broker: &Broker,
    record: FailoverRecord,
    log: FaultyDisk,
    readiness: &watch::Receiver<Readiness>,
) -> io::Result<Exit> {
    let Broker { node, machine, .. } = broker;
    let mut returning = Returning::new(record);
    let mut reported = None;
    let (mut loader, mut requested_loads) = (None::<Box<Loader>>, 0);
    let mut report_loaded = |is_loaded: bool| {
        let reason = readiness
            .borrow()
            .unready_reason(is_loaded)
            .unwrap_or_default();
        if reported.replace(reason) != Some(reason) {
            node.set_condition(NodeCondition {
                unready_reason: reason.into(),
                ..condition(machine.index)
            });
        }
    };
    while let Some(view) = node.view().await {
        let state = loader
            .as_mut()
            .map(|it| it.follow(machine.environment.now.get()));
        let loads = requested_loads - u64::from(state == Some(StandbyState::Loading));
        let is_loaded = match returning.poll(&view, node.replica_streams().truncations(), loads) {
            ReturnStep::Returned {
                is_complete,
                is_unchanged,
            } => {
                machine.begin_step("stores returned", record.store);
                if !is_complete {
                    machine.begin_step("stores returned without catching up", record.store);
                    trim_replica(&log).map_err(io::Error::other)?;
                }
                machine.data.borrow_mut().failover = None;
                let is_valid = is_unchanged && state != Some(StandbyState::NotRunning);
                let loader = loader.filter(|loader| is_valid && loader.preload.can_open(&log));
                return Ok(Exit::Restart(loader));
            }
            ReturnStep::Load => {
                machine.begin_step("loads by returning nodes", record.store);
                report_loaded(false);
                repair_returned_log(node, record.store, &log).await?;
                loader = Some(load_checked(broker, &log));
                requested_loads += 1;
                false
            }
            ReturnStep::Wait { is_loaded } => is_loaded,
        };
        report_loaded(is_loaded);
        if *readiness.borrow() == Readiness::Ready {
            broker.coordinator.check_for_deadlock(&view);
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(Exit::Stopped)
}

//! The disk and the loads of a simulated node that gets its store back. [`Copier`] decides the order of the steps.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use dunlin_failover::{
    CheckDepth, Copier, CopierEnd, CopierHost, StandbyState, StoreCheck, StoreStage,
    complete_failback, unless_removed,
};
use dunlin_log::FaultyDisk;
use dunlin_meta::StoreId;
use dunlin_node::{FailoverRecord, NodeCondition};
use dunlin_reconciler::Readiness;
use dunlin_service::Call;
use tokio::sync::watch;

use super::broker::{Broker, Exit};
use super::repair::check_store;
use super::status::condition;
use crate::bug::Bug;
use crate::machine::Loader;
use crate::machine::receiving::receive_replica;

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
    let machine = broker.machine.clone();
    let node = broker.node.clone();
    let receive = async move |call: Call| -> io::Result<()> {
        let own_log = Some(receiving.clone());
        receive_replica(machine.clone(), node.clone(), call.into_stream(), own_log).await;
        Ok(())
    };
    let host = Host {
        broker: &broker,
        store: record.store,
        log,
        loader: RefCell::default(),
        requested_loads: Cell::new(0),
        load_state: Cell::new(StandbyState::NotRunning),
    };
    let readiness = watch::Sender::new(Readiness::Checking);
    let copier = Copier {
        node: &broker.node,
        record,
        coordinator: &broker.coordinator,
        takeover_delay: broker.machine.environment.settings.takeover,
        readiness: &readiness,
    };
    broker.machine.begin_step("copiers started", record.store);
    let end = tokio::select! {
        biased;
        () = broker.stop.notified() => CopierEnd::Stopped,
        end = copier.run(&host, &*broker, receive) => end?,
    };
    match end {
        CopierEnd::Returned {
            is_complete,
            is_unchanged,
        } => host.restart(is_complete, is_unchanged).await,
        CopierEnd::Removed | CopierEnd::Stopped => Ok(Exit::Stopped),
        CopierEnd::CannotStart(never) => match never {},
    }
}

/// Fetches what the node's damaged store lacks, unless the node is told to stop or is removed.
///
/// # Errors
/// The disk has failed.
pub async fn repair(broker: &Broker) -> io::Result<Exit> {
    let checked = tokio::select! {
        biased;
        () = broker.stop.notified() => None,
        checked = unless_removed(&broker.node, check_store(broker, CheckDepth::Records)) => checked,
    };
    let Some(checked) = checked.transpose()? else {
        return Ok(Exit::Stopped);
    };
    let mut data = broker.machine.data.borrow_mut();
    match checked {
        StoreCheck::Unchanged { unrepaired } | StoreCheck::Repaired { unrepaired } => {
            let loader = load(broker, &data.own.store, StoreStage::Repaired { unrepaired });
            Ok(Exit::Restart(Some(loader)))
        }
        StoreCheck::TakenOver(record) => {
            data.failover = Some(record);
            Ok(Exit::Restart(None))
        }
    }
}

fn load(broker: &Broker, log: &FaultyDisk, stage: StoreStage) -> Box<Loader> {
    let mut loader = Loader::new(log.clone(), &broker.machine.environment);
    loader.stage = stage;
    Box::new(loader)
}

struct Host<'a> {
    broker: &'a Broker,
    store: StoreId,
    log: FaultyDisk,
    /// The next process of the node, which loads the log.
    loader: RefCell<Option<Box<Loader>>>,
    requested_loads: Cell<u64>,
    /// State of `loader` when it last followed the log.
    load_state: Cell<StandbyState>,
}

impl Host<'_> {
    /// Completes the failback, and passes the loaded store to the next process if it is still valid.
    async fn restart(&self, is_complete: bool, is_unchanged: bool) -> io::Result<Exit> {
        let machine = &self.broker.machine;
        machine.begin_step("stores returned", self.store);
        if !is_complete {
            machine.begin_step("stores returned without catching up", self.store);
        }
        let remove_record = || {
            machine.data.borrow_mut().failover = None;
            Ok(())
        };
        complete_failback(&self.log, is_complete, remove_record).await?;
        let is_valid = is_unchanged && self.load_state.get() != StandbyState::NotRunning;
        let loader = self.loader.take();
        let loader = loader.filter(|loader| is_valid && loader.preload.can_open(&self.log));
        Ok(Exit::Restart(loader))
    }
}

impl CopierHost for Host<'_> {
    type Log = FaultyDisk;

    fn condition(&self) -> NodeCondition {
        condition(self.broker.machine.index)
    }

    fn open_log(&self) -> io::Result<FaultyDisk> {
        let machine = &self.broker.machine;
        machine.begin_step("loads by returning nodes", self.store);
        Ok(self.log.clone())
    }

    fn start_load(&self) -> io::Result<()> {
        let loader = load(self.broker, &self.log, StoreStage::Preloaded);
        self.loader.replace(Some(loader));
        self.requested_loads.update(|count| count + 1);
        Ok(())
    }

    fn completed_loads(&self) -> u64 {
        if let Some(loader) = &mut *self.loader.borrow_mut() {
            let now = self.broker.machine.environment.now.get();
            self.load_state.set(loader.follow(now));
        }
        self.requested_loads.get() - u64::from(self.load_state.get() == StandbyState::Loading)
    }

    /// Simulated instances get their tables when they are created, and have no limit for their memory.
    async fn support_instances(&self) {}
}

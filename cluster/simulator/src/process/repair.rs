//! Checks of a simulated node's store, with the steps of the server's `repair.rs`.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_failover::{CheckDepth, StoreCheck, check_own_store, own_store};
use dunlin_log::Disk;
use dunlin_replication::serve_copy;

use super::broker::Broker;
use crate::environment::COPY_REQUESTED;

/// Lets other nodes read the copies on the broker's machine.
pub fn serve_copies(broker: &Rc<Broker>) {
    let own = broker.clone();
    let repairs = &broker.node.dispatcher().repair;
    repairs.serve(async move |call, ()| {
        let broker = own.clone();
        let open = async move |store| {
            broker.machine.begin_step(COPY_REQUESTED, store);
            let is_own = own_store(&broker.node).await? == store;
            let data = broker.machine.data.borrow();
            let disk = if is_own {
                Some(data.own.store.clone())
            } else {
                data.copy_of(store)
            };
            Ok(disk.map(|disk| Arc::new(disk) as Arc<dyn Disk>))
        };
        // After an error, the other node asks again.
        let _ = serve_copy(call.into_stream(), open).await;
        Ok(())
    });
}

/// Compares the broker's store with its other copies.
pub async fn check_store(broker: &Broker, depth: CheckDepth) -> io::Result<StoreCheck> {
    let disk = broker
        .machine
        .data
        .borrow()
        .of(broker.node.id())
        .store
        .clone();
    let damaged = broker
        .store
        .as_ref()
        .map(|store| store.damaged_files())
        .unwrap_or_default();
    let report = |reason: String| {
        tracing::warn!(
            reason,
            "this node cannot serve its sessions yet, waiting for another node to check or repair its store"
        )
    };
    check_own_store(&broker.node, &disk, depth, &damaged, report).await
}

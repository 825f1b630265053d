//! Reads all logs of a simulated process and has them repaired, with the steps of the server's `scrub/pass.rs`.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_failover::repair_replica;
use dunlin_log::{FaultyDisk, Scrub};
use dunlin_meta::StoreId;
use dunlin_store::scrub_file;
use tokio::time::sleep;

use super::broker::{Broker, Role};

/// Pause between passes. It is long enough that other faults can occur before a pass has found the damage.
const PAUSE: Duration = Duration::from_secs(8);

/// Checks the logs on this machine for damage, and repeats the check after each [`PAUSE`].
pub async fn run(broker: Rc<Broker>) {
    loop {
        if broker.role == Role::Node {
            let stores = Vec::from_iter(broker.machine.data.borrow().replicas.keys().copied());
            for store in stores {
                log_scrub_error(check_replica(&broker, store).await);
            }
        }
        log_scrub_error(check_store(&broker));
        let metadata = broker
            .machine
            .data
            .borrow()
            .of(broker.node.id())
            .metadata
            .clone();
        log_scrub_error(
            broker
                .node
                .scrubber()
                .scrub_log(Arc::new(metadata))
                .map(drop),
        );
        sleep(PAUSE).await;
    }
}

async fn check_replica(broker: &Broker, store: StoreId) -> io::Result<()> {
    repair_replica(&broker.node, store, &replica(broker, store)?, &[]).await?;
    for checked in Scrub::new(Arc::new(replica(broker, store)?))? {
        let checked = checked?;
        if !checked.is_intact {
            repair_replica(
                &broker.node,
                store,
                &replica(broker, store)?,
                &[checked.segment],
            )
            .await?;
        }
    }
    Ok(())
}

/// Returns the disk with the replica of a store. Fails if the replica was deleted meanwhile, or has become a failover
/// instance.
fn replica(broker: &Broker, store: StoreId) -> io::Result<FaultyDisk> {
    let replica = broker.machine.data.borrow().replicas.get(&store).cloned();
    replica.ok_or(io::ErrorKind::NotFound.into())
}

fn check_store(broker: &Broker) -> io::Result<()> {
    let Some(store) = &broker.store else {
        return Ok(());
    };
    store.damage().retry_failed_repairs();
    for (segment, _) in store.log().extents().into_iter().rev() {
        scrub_file(store, segment)?;
    }
    Ok(())
}

fn log_scrub_error(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot scrub a log, trying again in the next pass");
    }
}

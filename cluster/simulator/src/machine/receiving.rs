//! Receives the logs that other nodes replicate to a simulated machine.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_log::{Disk, FaultyDisk};
use dunlin_meta::StoreId;
use dunlin_net::ByteStream;
use dunlin_node::Node;
use tokio::time::{sleep, timeout};

use super::Machine;
use super::disks::DISK_RESERVE_BYTES;
use super::replicas::ReplicaDisk;
use crate::bug::Bug;
use crate::environment::REPLICA_STREAM_OPENED;

/// Maximum time to wait until a failover instance has released the log of a store, as in the server.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(12);
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Stores the log that another node sends over a stream. `own_log` is the disk on which a returning node receives its
/// own store. Without it, that store is refused.
pub async fn receive_replica(
    machine: Machine,
    node: Arc<Node>,
    stream: Box<dyn ByteStream>,
    own_log: Option<FaultyDisk>,
) {
    let reserve = if own_log.is_some() {
        0
    } else {
        DISK_RESERVE_BYTES
    };
    let min_copies = machine.environment.settings.replication.min_copies;
    let opened = Cell::new(None);
    let open = async |store, is_own: bool| {
        let disk = match own_log {
            _ if !is_own => timeout(RELEASE_TIMEOUT, open_replica(&machine, store)).await?,
            Some(disk) => disk,
            None => return Err(io::Error::other("this node has to restart first")),
        };
        opened.set(Some(store));
        machine.begin_step(REPLICA_STREAM_OPENED, store);
        let replica = ReplicaDisk {
            disk,
            space: machine.data.borrow().own.store.clone(),
            transfer: Arc::default(),
            bug: machine.environment.bug,
        };
        if machine.environment.settings.features.has_bad_hardware {
            replica.treat_damaged_files_as_empty()?;
        }
        machine
            .transfers
            .borrow_mut()
            .push((store, replica.transfer.clone()));
        if is_own && machine.environment.has_bug(Bug::WholeStoreCopiedBack) {
            replica
                .list()?
                .iter()
                .try_for_each(|name| replica.remove(name))?;
        }
        Ok(replica)
    };
    // Only log the error, because the sender tries again. Errors are expected here: from injected bugs, from a full
    // disk, or from a sender that no longer owns the store that it tries to replicate.
    if let Err(error) = node
        .receive_replica(stream, reserve, min_copies, open)
        .await
    {
        tracing::debug!(%error, "cannot store a replica");
    }
    if let Some(store) = opened.get()
        && machine.environment.has_bug(Bug::InterruptedReplicaDeleted)
    {
        machine.data.borrow_mut().replicas.remove(&store);
    }
}

/// Returns the disk for the replica of a store, once no failover instance has the store.
async fn open_replica(machine: &Machine, store: StoreId) -> FaultyDisk {
    let is_in_use = || {
        machine
            .data
            .borrow()
            .instances
            .values()
            .any(|(it, _)| *it == store)
    };
    while is_in_use() {
        sleep(RELEASE_CHECK_INTERVAL).await;
    }
    let (environment, mut data) = (&machine.environment, machine.data.borrow_mut());
    let other = data
        .replicas
        .values()
        .next()
        .filter(|_| environment.has_bug(Bug::ReplicasMixed));
    let new = other
        .cloned()
        .unwrap_or_else(|| FaultyDisk::new(environment.random()));
    let disk = data.replicas.entry(store).or_insert(new).clone();
    data.plant_bug(environment.bug);
    disk
}

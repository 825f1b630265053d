//! Finds the copies of each log, and checks that they are intact.

use std::error::Error;
use std::iter::zip;
use std::sync::Arc;

use dunlin_log::{EndState, FaultyDisk, LogEnd, Scrub, inspect, segment_name};
use dunlin_meta::StoreId;

use crate::cluster::{Cluster, LogId};
use crate::incidents::MachineIndex;
use crate::process::Process;

/// Returns the metadata log and the logs of all stores.
pub fn all_logs(cluster: &Cluster) -> Vec<LogId> {
    let stores = cluster.state().into_iter().flat_map(|state| state.stores());
    let logs = stores.map(|(store, _)| LogId::Store(store));
    logs.chain([LogId::Metadata]).collect()
}

/// Returns the machines that must have a current copy of a log.
pub fn holders(cluster: &Cluster, log: LogId) -> Vec<MachineIndex> {
    match log {
        LogId::Store(store) => cluster.machines_with(store),
        LogId::Metadata => (0..cluster.machines.len())
            .filter(|machine| cluster.machines[*machine].is_member())
            .collect(),
    }
}

/// Returns the disk with a machine's copy of a log, which may be outdated.
pub fn copy_on(cluster: &Cluster, machine: MachineIndex, log: LogId) -> Option<FaultyDisk> {
    let data = cluster.machines[machine].machine.data.borrow();
    let LogId::Store(store) = log else {
        return Some(data.own.metadata.clone());
    };
    if cluster.store_of(machine) == Some(store) {
        Some(data.own.store.clone())
    } else {
        data.copy_of(store)
    }
}

/// Checks that all current copies of a log are valid and complete.
///
/// # Errors
/// Describes a copy that is damaged, or that cannot be checked now.
pub fn check(cluster: &Cluster, log: LogId) -> Result<(), String> {
    // The store of a removed node is deleted once it is empty.
    if let LogId::Store(store) = log
        && all_logs(cluster).contains(&log)
    {
        compare_copies(cluster, store)?;
    }
    for machine in holders(cluster, log) {
        let is_ready = cluster.nodes[machine]
            .running()
            .is_some_and(Process::is_ready);
        if log == LogId::Metadata && !is_ready {
            return Err(format!("node {machine} is not ready"));
        }
        let disk = copy_on(cluster, machine, log).ok_or("a copy is missing")?;
        // Verify a snapshot, because operations on the disk itself would count towards a scheduled crash.
        verify(disk.snapshot())
            .map_err(|error| format!("{log} is damaged on machine {machine}: {error}"))?;
    }
    Ok(())
}

/// Returns whether a log that was damaged is intact again on all machines. This includes replicas that have fallen
/// behind, because the cluster may bring them up to date and rely on them later.
pub fn is_repaired(cluster: &Cluster, log: LogId) -> bool {
    let damaged = cluster
        .machines
        .iter()
        .filter(|state| state.damaged.contains(&log));
    let mut copies = damaged.filter_map(|state| copy_on(cluster, state.machine.index, log));
    // At least two current copies are required, because a rolled-back copy can only be detected by comparing it with
    // another one.
    holders(cluster, log).len() > 1
        && check(cluster, log).is_ok()
        && copies.all(|disk| verify(disk.snapshot()).is_ok())
}

/// Checks that all current copies of a store have the same bytes in each file that its owner uses.
fn compare_copies(cluster: &Cluster, store: StoreId) -> Result<(), String> {
    let owner = cluster.owner_of(store).filter(|_| cluster.is_served(store));
    let Some(owner) = owner.and_then(|owner| cluster.nodes[owner].running()) else {
        return Err(format!("store {store} is not served"));
    };
    // The newest file is the most likely one to differ.
    for (segment, bytes) in owner.store_file_lengths().into_iter().rev() {
        let name = segment_name(segment);
        let mut previous: Option<(MachineIndex, usize, Vec<u8>)> = None;
        for machine in cluster.machines_with(store) {
            let disk = copy_on(cluster, machine, LogId::Store(store));
            let Some(mut content) = disk.and_then(|disk| disk.content(&name)) else {
                return Err(format!(
                    "{name} of store {store} is missing on machine {machine}"
                ));
            };
            // Only some copies end with preallocated space.
            let length = content.len();
            content.resize(bytes as usize, 0);
            if let Some((other, other_length, other_content)) = &previous
                && let Some(offset) = zip(other_content, &content).position(|(a, b)| a != b)
            {
                return Err(format!(
                    "the copies of {name} of store {store} differ at byte {offset} of {bytes}: machine {other} has \
                     {other_length} bytes, and machine {machine} has {length}"
                ));
            }
            previous = Some((machine, length, content));
        }
    }
    Ok(())
}

fn verify(disk: FaultyDisk) -> Result<(), Box<dyn Error>> {
    inspect(&disk, &mut |_, _| Ok(()), &mut |_| ())?;
    let end = LogEnd::examine(&disk)?;
    if end.state != EndState::Complete {
        return Err(format!("{end:?}").into());
    }
    for checked in Scrub::new(Arc::new(disk))? {
        let checked = checked?;
        if !checked.is_intact {
            return Err(format!("{checked:?}").into());
        }
    }
    Ok(())
}

//! Damages the logs on simulated machines. Another intact copy of the damaged data always exists, so all guarantees hold.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use dunlin_log::{
    Disk, EndState, FaultyDisk, FileDamage, LogEnd, LogOffset, is_segment, is_segment_intact,
    segment_name, segment_numbers,
};
use dunlin_meta::StoreId;

use crate::cluster::{Cluster, LogId};
use crate::incidents::MachineIndex;
use crate::machine::DataDirectory;
use crate::rng::Rng;
use crate::run::integrity::{self, all_logs, copy_on, holders};
use crate::run::mix::DamageKind;
use crate::run::world::World;
use crate::time::SimTime;

const SECTOR_BYTES: u64 = 512;
const BLOCK_BYTES: u64 = 4096;
/// Interval at which damaged logs are checked, so that they can be damaged again after their repair.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct DiskDamage {
    /// Earlier copies of the data directories, to which machines are rolled back.
    backups: BTreeMap<MachineIndex, DataDirectory>,
    /// Number of Raft voters, as last seen while at least one node was running. 0 if the running nodes had different
    /// lists of voters.
    voters: usize,
    next_check: SimTime,
}

/// A byte in a file of a log.
struct FilePosition {
    name: String,
    offset: u64,
    /// Content of the file without its preallocated space.
    content: Vec<u8>,
}

impl DiskDamage {
    /// Copies the data directory of a machine, for a later rollback.
    pub fn back_up(&mut self, cluster: &Cluster, machine: MachineIndex) {
        let state = &cluster.machines[machine];
        if state.is_member() && state.damaged.is_empty() {
            let backup = state.machine.data.borrow().copy(&cluster.environment);
            self.backups.insert(machine, backup);
            cluster.log(|| format!("data directory of machine {machine} copied"));
        }
    }

    /// Damages a log on a machine, if there is one that the cluster must be able to repair. Returns that log. It is
    /// the `preferred` one if possible.
    pub fn inject(
        &mut self,
        world: &mut World,
        machine: MachineIndex,
        kind: DamageKind,
        preferred: Option<LogId>,
    ) -> Option<LogId> {
        let World {
            cluster,
            rng,
            checker,
            leaving,
            ..
        } = world;
        // The disk of a leaving node is destroyed, and may have the only intact copy.
        if !cluster.machines[machine].is_member() || has_lost_member(cluster) || leaving.is_some() {
            return None;
        }
        let mut logs = all_logs(cluster);
        logs.retain(|log| copy_on(cluster, machine, *log).is_some());
        if kind == DamageKind::RolledBackDirectory {
            self.roll_back(cluster, machine, &logs)?;
            checker.counts.add(kind.name());
            return cluster.store_of(machine).map(LogId::Store);
        }
        logs.retain(|log| has_other_copy(cluster, self.voters, machine, *log));
        let any = (!logs.is_empty()).then(|| rng.pick(&logs))?;
        let log = preferred.filter(|log| logs.contains(log)).unwrap_or(any);
        let are_equal = integrity::check(cluster, log).is_ok();
        let is_running = cluster.nodes[machine].is_started();
        // If the copies differ, a running node would go on to acknowledge damaged data that no other copy has yet.
        if is_running && !are_equal {
            return None;
        }
        let place = FilePosition::random(&copy_on(cluster, machine, log)?, rng)?;
        if could_damage_only_copy(cluster, (machine, log), &place)
            || could_damage_unreplicated_log_end(cluster, (machine, log), &place)
            || could_damage_data_being_fetched(cluster, (machine, log), &place)
        {
            return None;
        }
        damage(cluster, (machine, log), &place, place.damage(kind, rng));
        checker.counts.add(kind.name());
        checker.counts.add(match log {
            LogId::Metadata => "damaged metadata logs",
            LogId::Store(store) if cluster.store_of(machine) == Some(store) => "damaged stores",
            LogId::Store(_) => "damaged replicas",
        });
        if is_running {
            checker.counts.add("damaged logs of running machines");
        }
        let holders = holders(cluster, log);
        let other = rng.pick(&holders);
        // Sometimes damage the same log on a second machine, at another position. Only do so if the copy that was just
        // damaged is up to date, because otherwise it may lack the data that the second machine loses.
        if are_equal
            && holders.contains(&machine)
            && kind.is_local()
            && log != LogId::Metadata
            && other != machine
        {
            let second = FilePosition::random(&copy_on(cluster, other, log)?, rng)?;
            if second.is_apart_from(&place) {
                damage(cluster, (other, log), &second, second.damage(kind, rng));
                checker.counts.add("damaged second copies");
            }
        }
        Some(log)
    }

    /// Damages a machine's copy of a store while it is being repaired, or catches up. Does nothing if that is over.
    pub fn inject_during_transfer(
        &mut self,
        world: &mut World,
        machine: MachineIndex,
        store: StoreId,
        kind: DamageKind,
    ) {
        let log = LogId::Store(store);
        let cluster = &world.cluster;
        if cluster.machines[machine].damaged.contains(&log) {
            if damage_again(world, (machine, log), kind).is_some() {
                world.checker.counts.add("damage during repairs");
            }
        } else if !holders(cluster, log).contains(&machine)
            && copy_on(cluster, machine, log).is_some()
            && has_other_copy(cluster, self.voters, machine, log)
            && self.inject(world, machine, kind, Some(log)) == Some(log)
        {
            world.checker.counts.add("damage during catch-ups");
        }
    }

    /// Replaces the data directory of a stopped machine, which has these logs, with an earlier copy.
    fn roll_back(
        &mut self,
        cluster: &mut Cluster,
        machine: MachineIndex,
        logs: &[LogId],
    ) -> Option<()> {
        let node = &cluster.nodes[machine];
        let is_replaceable = |log: &LogId| {
            has_other_copy(cluster, self.voters, machine, *log)
                && first_segment_being_fetched(cluster, (machine, *log)).is_none()
        };
        if node.is_started() || !logs.iter().all(is_replaceable) {
            return None;
        }
        let backup = self.backups.remove(&machine)?;
        if backup.own.info.id != node.id() {
            return None;
        }
        cluster.machines[machine].machine.data.replace(backup);
        cluster.log(|| format!("data directory of machine {machine} rolled back"));
        for log in logs {
            cluster.record_damage(machine, *log);
        }
        Some(())
    }

    /// Updates `self.voters`, which decides whether enough copies of the Raft log exist to damage one. Also marks
    /// damaged logs as repaired once they are intact again or deleted.
    pub fn observe(&mut self, world: &mut World) {
        let cluster = &mut world.cluster;
        if cluster.nodes.iter().any(|node| node.is_running()) {
            self.voters = cluster.voters().map_or(0, |voters| voters.len());
        }
        if cluster.now < self.next_check {
            return;
        }
        self.next_check = cluster.now + CHECK_INTERVAL;
        for log in cluster.damaged_logs() {
            let is_deleted = !all_logs(cluster).contains(&log);
            if is_deleted || integrity::is_repaired(cluster, log) {
                cluster.record_repair(log);
                world.checker.counts.add("damaged logs repaired");
            }
        }
    }
}

/// Adds damage to a file that is being repaired, if an undamaged current copy has all data of that file. Intact files are
/// spared, because a node rightly fails to start if a file is damaged between its check and its loading.
fn damage_again(
    world: &mut World,
    (machine, log): (MachineIndex, LogId),
    kind: DamageKind,
) -> Option<()> {
    let World { cluster, rng, .. } = world;
    if has_lost_member(cluster) || world.leaving.is_some() {
        return None;
    }
    let disk = copy_on(cluster, machine, log)?;
    let snapshot = disk.snapshot();
    let mut segments = segment_numbers(&snapshot).ok()?.into_iter();
    let segment =
        segments.find(|segment| is_segment_intact(&snapshot, *segment).ok() == Some(false))?;
    let place = FilePosition::in_file(&disk, segment_name(segment), rng)?;
    let has_data = |holder: MachineIndex| {
        let other =
            copy_on(cluster, holder, log).and_then(|disk| FilePosition::data(&disk, &place.name));
        !cluster.machines[holder].damaged.contains(&log)
            && other.is_some_and(|content| content.len() >= place.content.len())
    };
    if !holders(cluster, log).into_iter().any(has_data)
        || could_damage_only_copy(cluster, (machine, log), &place)
        || could_damage_unreplicated_log_end(cluster, (machine, log), &place)
    {
        return None;
    }
    damage(cluster, (machine, log), &place, place.damage(kind, rng));
    Some(())
}

/// Returns whether a destroyed machine still counts as a member of the cluster.
fn has_lost_member(cluster: &Cluster) -> bool {
    let mut members = cluster
        .state()
        .into_iter()
        .flat_map(|state| state.members());
    members.any(|member| cluster.copies.lost.contains(&member.node.id))
}

/// Returns whether the cluster has all acknowledged data of a log without the copy on a machine.
fn has_other_copy(cluster: &Cluster, voters: usize, machine: MachineIndex, log: LogId) -> bool {
    if cluster.damaged_logs().contains(&log) {
        return false;
    }
    let holders = holders(cluster, log);
    let others = holders.iter().filter(|holder| **holder != machine);
    match log {
        // The voters without the damaged machine must still be a majority.
        LogId::Metadata => voters >= 3 && others.count() >= 2,
        // A machine that replaces a lost one may be the owner of a store before it has the data.
        LogId::Store(_) => {
            holders.len() > 1 || others.count() == 1 && integrity::check(cluster, log).is_ok()
        }
    }
}

/// Returns whether this damage would hit the newest log file of a store that the machine is serving, while some data in
/// it may not be safe on a replica. If the replica then failed as well, the node could acknowledge data of which no
/// intact copy exists.
fn could_damage_only_copy(
    cluster: &Cluster,
    (machine, log): (MachineIndex, LogId),
    place: &FilePosition,
) -> bool {
    let process = cluster.nodes[machine].process.as_ref();
    let Some(store) = process.and_then(|process| process.store()) else {
        return false;
    };
    if cluster.store_of(machine).map(LogId::Store) != Some(log) {
        return false;
    }
    let log = store.log();
    // A power failure removes the deferred batches from a replica.
    let has_deferred = log.committed() < log.appended();
    place.name == segment_name(log.end().segment) && has_deferred
}

/// Returns whether this damage would hit the newest log files of a stopped node that had lost contact with its replica.
/// The node may have acknowledged data that the replica lacks, and the damage would destroy the only evidence of that.
/// The node would then rightly wait for an operator, so the run could not recover.
fn could_damage_unreplicated_log_end(
    cluster: &Cluster,
    (machine, log): (MachineIndex, LogId),
    place: &FilePosition,
) -> bool {
    let LogId::Store(store) = log else {
        return false;
    };
    let owner = cluster.owner_of(store).map(|owner| &cluster.nodes[owner]);
    if !owner.is_some_and(|it| it.machine == machine && it.had_lost_follower && !it.is_started()) {
        return false;
    }
    let is_beyond_older_files = |holder: MachineIndex| {
        let files =
            copy_on(cluster, holder, log).and_then(|disk| segment_numbers(&disk.snapshot()).ok());
        let newest = files.unwrap_or_default().pop().unwrap_or_default();
        place.name >= segment_name(newest)
    };
    let mut replicas = holders(cluster, log)
        .into_iter()
        .filter(|holder| *holder != machine);
    is_segment(&place.name) && replicas.all(is_beyond_older_files)
}

/// Returns whether this damage would hit a file that all other current copies have begun to fetch, and still lack. They
/// can't rule out that they were rolled back and that its data was acknowledged, so no node may give that data up.
fn could_damage_data_being_fetched(
    cluster: &Cluster,
    (machine, log): (MachineIndex, LogId),
    place: &FilePosition,
) -> bool {
    // Files after their end marks count too, because the next attempt fetches them with their damage.
    let first = first_segment_being_fetched(cluster, (machine, log));
    is_segment(&place.name) && first.is_some_and(|first| place.name >= segment_name(first))
}

/// Returns the first segment with data that all other current copies are waiting for, if they may need the copy on this
/// machine to get it.
fn first_segment_being_fetched(
    cluster: &Cluster,
    (machine, log): (MachineIndex, LogId),
) -> Option<u64> {
    if log == LogId::Metadata {
        return None;
    }
    let end_on = |holder: MachineIndex| {
        let disk = copy_on(cluster, holder, log)?;
        LogEnd::examine(&disk.snapshot()).ok()
    };
    let mut others = holders(cluster, log);
    let outdated_end = if others.contains(&machine) {
        None
    } else {
        end_on(machine).map(|end| end.valid)
    };
    others.retain(|holder| *holder != machine);
    let ends: Option<Vec<LogEnd>> = others.into_iter().map(end_on).collect();
    first_awaited_segment(&ends?, outdated_end)
}

/// Returns the first segment that none of these copies has completely, if all of them end before their end marks.
/// `outdated_end` is the end of the copy that would supply the data, unless that copy is current.
fn first_awaited_segment(ends: &[LogEnd], outdated_end: Option<LogOffset>) -> Option<u64> {
    let are_waiting = ends.iter().all(|end| end.state == EndState::Lost);
    // The source of a fetch may have become outdated since.
    let is_needed = outdated_end.is_none_or(|source| ends.iter().any(|end| end.valid < source));
    let first = ends.iter().map(|end| end.valid.segment).max()?;
    (are_waiting && is_needed).then_some(first)
}

fn damage(
    cluster: &mut Cluster,
    (machine, log): (MachineIndex, LogId),
    place: &FilePosition,
    damage: FileDamage,
) {
    let disk = copy_on(cluster, machine, log).expect("the place is in this copy");
    disk.damage(&place.name, &damage);
    for (store, transfer) in &*cluster.machines[machine].machine.transfers.borrow() {
        if LogId::Store(*store) == log {
            transfer.lock().treat_file_as_empty(place.name.clone());
        }
    }
    cluster.record_damage(machine, log);
    cluster.log(|| {
        let damage = format!("{damage:?}");
        let bytes = place.content.len();
        format!(
            "{log} damaged on machine {machine}, {} of {bytes} bytes: {damage:.50}",
            place.name
        )
    });
}

impl FilePosition {
    /// Chooses a place, often a header or the end of the log. Returns `None` if it has chosen a file without data.
    fn random(disk: &FaultyDisk, rng: &mut Rng) -> Option<Self> {
        let names = disk.snapshot().list().ok()?;
        let newest = names.iter().rfind(|name| is_segment(name))?;
        let any = &names[rng.below(names.len() as u64) as usize];
        let name = rng.pick(&[newest, any]).clone();
        Self::in_file(disk, name, rng)
    }

    fn in_file(disk: &FaultyDisk, name: String, rng: &mut Rng) -> Option<Self> {
        let content = Self::data(disk, &name)?;
        let bytes = content.len() as u64;
        let margin = rng.below(bytes.min(64));
        let offset = match rng.below(4) {
            0 => margin,
            1 => bytes - 1 - margin,
            _ => rng.below(bytes),
        };
        Some(FilePosition {
            name,
            offset,
            content,
        })
    }

    /// Returns the content of a file without its preallocated space, or `None` if it has no data.
    fn data(disk: &FaultyDisk, name: &str) -> Option<Vec<u8>> {
        let mut content = disk.content(name)?;
        content.truncate(content.iter().rposition(|byte| *byte != 0)? + 1);
        Some(content)
    }

    /// Returns whether two places are in different blocks of segments, so that each copy has what the other one lacks.
    fn is_apart_from(&self, other: &FilePosition) -> bool {
        let is_same_block =
            self.name == other.name && self.offset / BLOCK_BYTES == other.offset / BLOCK_BYTES;
        is_segment(&self.name) && is_segment(&other.name) && !is_same_block
    }

    /// Returns the data in the sector or block of this size that contains an offset.
    fn block(&self, offset: u64, size: u64) -> Range<u64> {
        let start = offset - offset % size;
        start..(start + size).min(self.content.len() as u64)
    }

    fn damage(&self, kind: DamageKind, rng: &mut Rng) -> FileDamage {
        let offset = self.offset;
        let size = rng.pick(&[SECTOR_BYTES, BLOCK_BYTES]);
        let block = self.block(offset, size);
        match kind {
            DamageKind::FlippedBit => FileDamage::FlippedBit {
                offset,
                bit: rng.below(8) as u8,
            },
            DamageKind::ZeroedBlock => FileDamage::Zeroed(block),
            DamageKind::MisplacedBlock => {
                // The misplaced block comes from the same file, which is the hardest case to detect, because its
                // batches have the tag that the reader expects.
                let mut source = self.block(rng.below(self.content.len() as u64), size).start;
                if source == block.start {
                    source += SECTOR_BYTES;
                }
                let data = self.content.iter().cycle().skip(source as usize);
                let bytes = data
                    .take((block.end - block.start) as usize)
                    .copied()
                    .collect();
                FileDamage::Misplaced {
                    offset: block.start,
                    bytes,
                }
            }
            DamageKind::UnreadableBlock => FileDamage::Unreadable(block),
            DamageKind::TruncatedFile => FileDamage::Truncated(rng.pick(&[offset, block.start])),
            DamageKind::MissingFile => FileDamage::Missing,
            DamageKind::RolledBackDirectory => unreachable!("a rollback has no place"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::{Log, Options, Urgency};

    use super::*;

    #[test]
    fn only_the_files_that_an_unfinished_fetch_needs_are_spared() {
        let disk = FaultyDisk::new(0);
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let shared = Arc::new(disk.clone());
        let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(&[1; 600], Urgency::Now);
        assert_eq!(log.append_attachment(&[2; 5000]), 2);
        log.append(&[3; 600], Urgency::Now);
        log.commit_all().unwrap();
        drop(log);
        let complete = LogEnd::examine(&disk).unwrap();
        assert_eq!(first_awaited_segment(&[complete], None), None);

        let end = LogOffset {
            segment: 4,
            offset: 700,
        };
        LogEnd::expect(&disk, end).unwrap();
        let waiting = LogEnd::examine(&disk).unwrap();
        assert_eq!(first_awaited_segment(&[waiting], None), Some(3));
        assert_eq!(first_awaited_segment(&[waiting, complete], None), None);
        // An outdated copy is only spared if it has some of the missing data.
        assert_eq!(first_awaited_segment(&[waiting], Some(end)), Some(3));
        assert_eq!(first_awaited_segment(&[waiting], Some(waiting.valid)), None);
    }
}

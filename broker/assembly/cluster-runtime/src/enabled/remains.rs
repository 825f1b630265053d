//! The copies of session stores in the data directories of stopped nodes, for `dunlin cluster recover`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_log::{
    Directory, EndState, LogEnd, Scrub, SegmentImage, damaged_segments, trim_replica,
};
use dunlin_node::{ClusterState, FailoverDirectories, NodeId, Refusal, StoreId, replica_directory};

/// The best copy of a session store in a data directory.
pub struct StoreCopy {
    /// ID of the session store of which this is a copy. `None` if the ID is unknown, because the local metadata log has
    /// no entry yet for the node or failover instance that wrote the copy.
    pub store: Option<StoreId>,
    /// Name of the node that the store belongs to.
    pub name: String,
    pub directory: PathBuf,
    /// Whether the copy had everything that its store has acknowledged, as far as this node knows.
    pub is_current: bool,
    /// State of the log's end. It is only [`EndState::Unknown`] without an end mark, because a recovery often uses copied files.
    pub end: EndState,
    /// Whether the store was served from this copy, which may therefore be ahead of its current replicas.
    is_original: bool,
}

impl StoreCopy {
    /// If this copy is an outdated replica that was interrupted while catching up with the store's owner, removes the
    /// log segments that follow its last complete state. Returns whether a usable log remains.
    ///
    /// # Errors
    /// The copy is damaged.
    pub fn truncate_to_complete_log(&self) -> io::Result<bool> {
        if self.is_current {
            return Ok(true);
        }
        let directory = Directory::open_unlocked(&self.directory).map_err(io::Error::other)?;
        trim_replica(&directory)
            .map_err(|error| io::Error::other(format!("the copy of {}: {error}", self.name)))
    }

    /// Returns whether the copy is known to have everything that its store has acknowledged.
    pub fn is_complete(&self) -> bool {
        self.is_current && self.end == EndState::Complete
    }

    /// Returns a value that is greater for better copies of a store.
    fn quality_sort_key(&self) -> (bool, Option<u64>, bool, bool, bool) {
        let is_complete = self.is_complete();
        // Among copies that may lack data, prefer the one whose log reaches furthest. An outdated replica can have more
        // data than a current copy that has lost the end of its log.
        let position = if is_complete {
            None
        } else {
            self.last_position()
        };
        (
            is_complete,
            position,
            self.is_current,
            is_intact(&self.directory),
            self.is_original,
        )
    }

    /// Returns whether this copy's log has the same history as the `current` copy, which has lost the end of its log,
    /// up to the point where that copy now ends. The check is needed because a former owner of the store may have
    /// written different data at the same log positions.
    fn has_same_log_history_as(&self, current: &StoreCopy) -> io::Result<bool> {
        let own = Directory::open_unlocked(&self.directory).map_err(io::Error::other)?;
        let other = Directory::open_unlocked(&current.directory).map_err(io::Error::other)?;
        let end = LogEnd::examine(&other)?;
        if end.position == 0 {
            return Ok(true);
        }
        let own_end = LogEnd::examine(&own)?;
        if end.valid.segment < own_end.oldest {
            // The two logs can't be compared, because compaction has removed from `self` the segment in which `current`
            // ends. Accept `self` if it doesn't extend beyond the length that `current` recorded before losing the end
            // of its log.
            return Ok(Some(own_end.valid) <= end.marked);
        }
        let read =
            |disk: &Directory| SegmentImage::read_until(disk, end.valid.segment, end.valid.offset);
        Ok(read(&own)?.bytes() == read(&other)?.bytes())
    }

    /// Returns the position of the last batch, unless an interrupted catch-up has left a gap before it.
    fn last_position(&self) -> Option<u64> {
        let directory = Directory::open_unlocked(&self.directory).ok()?;
        let end = LogEnd::examine(&directory).ok()?;
        let is_usable = self.is_current || damaged_segments(&directory, &end).ok()?.is_empty();
        is_usable.then_some(end.position)
    }
}

/// Returns the best copy of each session store that the stopped nodes have in their data directories, starting with the
/// store of the first node. Completes interrupted moves of directories, as the start of the nodes would.
///
/// # Errors
/// The disk has failed.
pub fn find(nodes: &[(NodeId, &Path)], state: &ClusterState) -> io::Result<Vec<StoreCopy>> {
    let mut stores = Vec::<Vec<StoreCopy>>::new();
    for &(node, data) in nodes {
        for copy in find_on_node(data, node, state)? {
            let known = stores
                .iter_mut()
                .find(|copies| copy.store.is_some() && copies[0].store == copy.store);
            match known {
                Some(copies) => copies.push(copy),
                None => stores.push(vec![copy]),
            }
        }
    }
    Ok(stores.into_iter().filter_map(choose).collect())
}

/// Returns the best of the copies of one store.
fn choose(copies: Vec<StoreCopy>) -> Option<StoreCopy> {
    let better = |best: StoreCopy, copy: StoreCopy| {
        if copy.quality_sort_key() > best.quality_sort_key() {
            copy
        } else {
            best
        }
    };
    let (current, mut outdated): (Vec<_>, Vec<_>) =
        copies.into_iter().partition(|copy| copy.is_current);
    let current = current.into_iter().reduce(better);
    if let Some(current) = &current
        && !current.is_complete()
    {
        // Keep only the outdated copies that have the same history as the current copy. If the comparison fails with a
        // read error, keep the copy, and leave the choice of the best copy to the ranking below.
        outdated.retain(|copy| copy.has_same_log_history_as(current).unwrap_or(true));
    }
    current.into_iter().chain(outdated).reduce(better)
}

/// Returns one copy of each session store that the node `me` has, starting with its own store.
fn find_on_node(data: &Path, me: NodeId, state: &ClusterState) -> io::Result<Vec<StoreCopy>> {
    let copy = |store: Option<StoreId>, directory: PathBuf, is_current| {
        let owner = store.and_then(|store| Some(state.store(store)?.owner));
        let member = store.and_then(|store| state.preferred_owner(store));
        let other = || store.map_or("unknown".into(), |store| format!("store-{store}"));
        StoreCopy {
            store,
            name: member.map_or_else(other, |it| it.node.name.clone()),
            end: end_state(&directory),
            directory,
            is_current,
            is_original: owner.is_some_and(|it| it == me || state.failover_parent(it) == Some(me)),
        }
    };
    let is_current = |id| {
        state.store(id).is_some_and(|store| {
            let is_assigned = store.owner == me || state.is_failover_pending(store.owner, me);
            is_assigned || store.followers.contains(&me)
        })
    };
    let own = state.member(me).ok().map(|member| member.store);
    let (directories, mut copies) = (FailoverDirectories(data.into()), Vec::new());
    for instance in directories.instances()? {
        match state.member(instance) {
            Err(Refusal::Removed) => directories.retire(instance)?,
            member => copies.push(copy(
                member.ok().map(|it| it.store),
                directories.instance(instance),
                true,
            )),
        }
    }
    for id in directories.replicas()? {
        let is_needed = Some(id) != own && state.store(id).is_some();
        if is_needed && copies.iter().all(|it| it.store != Some(id)) {
            copies.push(copy(Some(id), replica_directory(data, id), is_current(id)));
        }
    }
    let is_own_current = own.is_none_or(is_current);
    let own_copy = match copies
        .iter()
        .position(|it| own.is_some() && it.store == own)
    {
        Some(position) => copies.remove(position),
        None => copy(own, data.into(), is_own_current),
    };
    copies.insert(0, own_copy);
    Ok(copies)
}

/// Compares a log with its end mark. An unreadable log counts as complete, so that the recovery chooses it and reports the
/// error, instead of taking an outdated copy.
fn end_state(path: &Path) -> EndState {
    let Ok(directory) = Directory::open_unlocked(path) else {
        return EndState::Complete;
    };
    match LogEnd::examine(&directory) {
        Ok(end) if end.state == EndState::Lost => EndState::Lost,
        Ok(end) if end.marked.is_none() => EndState::Unknown,
        _ => EndState::Complete,
    }
}

/// Returns whether all files of a log can be read and have valid checksums.
fn is_intact(path: &Path) -> bool {
    let Ok(directory) = Directory::open_unlocked(path) else {
        return false;
    };
    let Ok(mut files) = Scrub::new(Arc::new(directory)) else {
        return false;
    };
    files.all(|file| file.is_ok_and(|file| file.is_intact))
}

#[cfg(test)]
mod tests {
    use dunlin_log::{Log, Options, Urgency};
    use tempfile::TempDir;

    use super::*;

    fn extend(directory: &TempDir, batches: usize, record: &[u8]) {
        let disk = Arc::new(Directory::open_unlocked(directory.path()).expect("it exists"));
        let log = Log::open(disk, Options::default(), &mut |_, _| Ok(()), &mut |_| ())
            .expect("a valid log");
        for _ in 0..batches {
            log.append(record, Urgency::Now);
            log.commit().expect("it is written");
        }
    }

    fn copy_in(directory: &TempDir, is_current: bool, has_lost_end: bool) -> StoreCopy {
        StoreCopy {
            store: None,
            name: String::new(),
            directory: directory.path().into(),
            is_current,
            end: if has_lost_end {
                EndState::Lost
            } else {
                EndState::Complete
            },
            is_original: is_current,
        }
    }

    fn quality_sort_key(batches: usize, is_current: bool, has_lost_end: bool) -> impl Ord {
        let directory = TempDir::new().expect("a directory");
        extend(&directory, batches, b"change");
        copy_in(&directory, is_current, has_lost_end).quality_sort_key()
    }

    #[test]
    fn an_outdated_replica_is_only_preferred_to_a_copy_that_has_lost_more() {
        let outdated = quality_sort_key(3, false, false);
        assert!(quality_sort_key(2, true, true) < outdated);
        assert!(quality_sort_key(3, true, true) > outdated);
        assert!(quality_sort_key(2, true, false) > outdated);
    }

    #[test]
    fn an_original_without_an_end_mark_yields_to_a_replica_with_one() {
        let [original, replica] = [(); 2].map(|()| TempDir::new().expect("a directory"));
        for directory in [&original, &replica] {
            extend(directory, 2, b"change");
            LogEnd::declare_current_end_complete(
                &Directory::open_unlocked(directory.path()).expect("it exists"),
            )
            .expect("a mark");
        }
        std::fs::remove_file(original.path().join(dunlin_log::END_MARK)).expect("a mark");
        let copies =
            [(&original, true), (&replica, false)].map(|(directory, is_original)| StoreCopy {
                end: end_state(directory.path()),
                is_original,
                ..copy_in(directory, true, false)
            });
        assert!(!copies[0].is_complete());
        assert_eq!(
            choose(copies.into()).expect("a copy").directory,
            replica.path()
        );
    }

    #[test]
    fn a_longer_outdated_copy_is_only_chosen_if_it_has_the_same_history() {
        let current = TempDir::new().expect("a directory");
        let outdated = TempDir::new().expect("a directory");
        extend(&current, 2, b"common");
        let name = dunlin_log::segment_name(1);
        std::fs::copy(current.path().join(&name), outdated.path().join(&name)).expect("a segment");
        extend(&outdated, 4, b"former owner");
        let chosen = || {
            let copies = vec![
                copy_in(&outdated, false, false),
                copy_in(&current, true, true),
            ];
            choose(copies).expect("a copy")
        };
        assert!(!chosen().is_current);
        extend(&current, 1, b"new owner");
        assert!(chosen().is_current);
    }
}

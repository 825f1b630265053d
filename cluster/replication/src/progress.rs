//! Progress of replicating this node's log to its followers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_log::{CommitInFlight, LogOffset, Replicator};
use dunlin_meta::NodeId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

/// Progress of replicating this node's log, shared between the log and the threads that replicate
/// it.
#[derive(Default)]
pub struct Replication {
    /// Notified when this node's log has grown or needs a sync. Unlike a `watch`, it wakes its waiters in a fixed
    /// order, which keeps simulations reproducible.
    pub(crate) grown: Notify,
    /// End of the data for which a commit waits or has waited.
    awaited: Mutex<LogOffset>,
    required: Mutex<RequiredFollowers>,
    caught_up: Condvar,
    /// Number of threads that wait for the followers.
    waiting_threads: AtomicUsize,
}

/// Followers (nodes with a replica of the log) that must store each change before it is committed.
#[derive(Default)]
struct RequiredFollowers {
    /// Whether the cluster's metadata is known to list at least as many followers for this log as `cluster.min_copies`
    /// requires. Nothing is committed otherwise.
    are_enough: bool,
    /// Number of followers that `cluster.min_copies` requires.
    needed: usize,
    /// Log offset up to which each required follower has stored the log.
    nodes: BTreeMap<NodeId, LogOffset>,
    /// The commit that is completed when the followers have stored the log up to this offset.
    commit: Option<(LogOffset, Arc<CommitInFlight>)>,
}

impl RequiredFollowers {
    fn have_stored(&self, end: LogOffset) -> bool {
        self.are_enough && self.stored_by_all() >= end
    }

    /// Returns the offset up to which every required follower has stored the log.
    fn stored_by_all(&self) -> LogOffset {
        self.nodes.values().copied().min().unwrap_or(LogOffset::MAX)
    }

    /// Removes and returns the waiting commit, if the followers have stored it.
    fn take_stored_commit(&mut self) -> Option<Arc<CommitInFlight>> {
        let (end, _) = self.commit.as_ref()?;
        if !self.have_stored(*end) {
            return None;
        }
        self.commit.take().map(|(_, commit)| commit)
    }

    /// Records how far a follower has stored the log. Returns whether this may complete a commit.
    fn record(&mut self, node: NodeId, end: LogOffset) -> bool {
        let before = self.stored_by_all();
        self.nodes.insert(node, end);
        self.stored_by_all() > before
    }
}

impl Replication {
    /// Makes the senders check the log for changes that it doesn't report, such as removed segments. Call it
    /// periodically, because an idle sender has no timer.
    pub fn wake_senders(&self) {
        self.grown.notify_waiters();
    }

    /// Sets the followers that must store each change before it is committed.
    ///
    /// - `named` are the followers that the cluster's metadata lists for this log. Commits always wait for them.
    /// - Any other follower that commits wait for at present is dropped, unless `is_following` returns `true` for it.
    /// - `needed` is the number of followers that `cluster.min_copies` requires. With fewer in `named`, all commits are
    ///   held back.
    pub fn set_followers(
        &self,
        named: &[NodeId],
        is_following: impl Fn(NodeId) -> bool,
        needed: usize,
    ) {
        let are_enough = named.len() >= needed;
        let mut required = self.required.lock();
        let before = (required.are_enough, required.nodes.len());
        required.are_enough = are_enough;
        required.needed = needed;
        required
            .nodes
            .retain(|node, _| named.contains(node) || is_following(*node));
        let has_changed = before != (are_enough, required.nodes.len());
        for node in named {
            required.nodes.entry(*node).or_default();
        }
        if has_changed {
            self.complete_commit_and_wake(required);
        }
    }

    /// Returns whether all required followers have stored the log up to `end`.
    pub fn has_replicated(&self, end: LogOffset) -> bool {
        self.required.lock().have_stored(end)
    }

    /// Returns the offset up to which followers have to sync their replicas.
    pub(crate) fn awaited(&self) -> LogOffset {
        *self.awaited.lock()
    }

    /// Returns whether a thread waits for the followers, for a commit or for the removal of segments.
    pub(crate) fn has_waiting_thread(&self) -> bool {
        self.waiting_threads.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a commit waits for this follower although enough other followers have stored it.
    pub(crate) fn is_overtaken(&self, node: NodeId) -> bool {
        let awaited = self.awaited();
        let required = self.required.lock();
        let ahead = required.nodes.values().filter(|end| **end >= awaited);
        required.nodes.get(&node).is_some_and(|end| *end < awaited)
            && ahead.count() >= required.needed.max(1)
    }

    pub fn requires(&self, node: NodeId) -> bool {
        self.required.lock().nodes.contains_key(&node)
    }

    /// Makes commits wait for a follower, or updates the offset up to which it has stored the log.
    pub(crate) fn require_follower_for_commits(&self, node: NodeId, end: LogOffset) {
        let mut required = self.required.lock();
        if required.record(node, end) {
            self.complete_commit_and_wake(required);
        }
    }

    /// Makes commits no longer wait for any follower. Only for shutdown, when all links are closed
    /// and commits have no visible effect.
    pub fn disable(&self) {
        let mut required = self.required.lock();
        required.are_enough = true;
        required.nodes.clear();
        self.complete_commit_and_wake(required);
    }

    /// Completes the waiting commit if the followers have stored it, and makes waiting threads check again.
    fn complete_commit_and_wake(&self, mut required: MutexGuard<'_, RequiredFollowers>) {
        let stored = required.take_stored_commit();
        drop(required);
        if let Some(commit) = stored {
            commit.complete();
        }
        self.caught_up.notify_all();
    }
}

impl Replicator for Replication {
    fn appended(&self, _: LogOffset) {
        self.grown.notify_waiters();
    }

    fn request_sync(&self, end: LogOffset) {
        let before = std::mem::replace(&mut *self.awaited.lock(), end);
        debug_assert!(before <= end, "the end of a log never goes back");
        if before < end {
            self.grown.notify_waiters();
        }
    }

    fn complete_when_replicated(&self, end: LogOffset, commit: Arc<CommitInFlight>) {
        let mut required = self.required.lock();
        required.commit = Some((end, commit));
        self.complete_commit_and_wake(required);
    }

    fn wait_replicated(&self, end: LogOffset) -> bool {
        let mut required = self.required.lock();
        self.waiting_threads.fetch_add(1, Ordering::Relaxed);
        while !required.have_stored(end) {
            self.caught_up.wait(&mut required);
        }
        self.waiting_threads.fetch_sub(1, Ordering::Relaxed);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::thread;

    use dunlin_log::{Log, MemoryDisk, Options, Urgency};

    use super::*;

    const fn end(offset: u64) -> LogOffset {
        LogOffset { segment: 1, offset }
    }

    #[test]
    fn only_the_last_follower_wakes_a_commit() {
        let [first, second] = [1, 2].map(|id| NodeId(NonZeroU64::new(id).expect("not 0")));
        let mut required = RequiredFollowers {
            are_enough: true,
            nodes: BTreeMap::from([(first, end(5)), (second, end(5))]),
            ..RequiredFollowers::default()
        };
        assert!(!required.record(first, end(10)));
        assert!(!required.have_stored(end(10)));
        assert!(required.record(second, end(10)));
        assert!(required.have_stored(end(10)));
    }

    #[test]
    fn a_follower_is_only_overtaken_if_the_others_suffice() {
        let [first, second] = [1, 2].map(|id| NodeId(NonZeroU64::new(id).expect("not 0")));
        for (needed, expected) in [(0, true), (1, true), (2, false)] {
            let replication = Replication::default();
            replication.set_followers(&[first, second], |_| false, needed);
            replication.request_sync(end(10));
            assert!(!replication.is_overtaken(second));
            replication.require_follower_for_commits(first, end(10));
            assert!(!replication.is_overtaken(first));
            assert_eq!(replication.is_overtaken(second), expected);
        }
    }

    /// Replicator with which only [`Replication`] completes commits, never the log itself.
    struct HandOverOnly(Arc<Replication>);

    impl Replicator for HandOverOnly {
        fn appended(&self, _: LogOffset) {}

        fn complete_when_replicated(&self, end: LogOffset, commit: Arc<CommitInFlight>) {
            self.0.complete_when_replicated(end, commit);
        }

        fn wait_replicated(&self, _: LogOffset) -> bool {
            false
        }
    }

    fn log_with_commit_in_flight(replication: &Arc<Replication>) -> Log {
        let disk = Arc::new(MemoryDisk::default());
        let log = Log::open(disk, Options::default(), &mut |_, _| Ok(()), &mut |_| ());
        let log = log.expect("an empty disk");
        log.set_replicator(Arc::new(HandOverOnly(replication.clone())));
        log.append(b"record", Urgency::Now);
        log.commit().expect("it is written");
        log
    }

    #[test]
    fn the_last_required_follower_completes_a_commit() {
        let [first, second] = [1, 2].map(|id| NodeId(NonZeroU64::new(id).expect("not 0")));
        let replication = Arc::new(Replication::default());
        replication.set_followers(&[first, second], |_| false, 0);
        let log = log_with_commit_in_flight(&replication);
        replication.require_follower_for_commits(first, log.end());
        replication.require_follower_for_commits(second, end(log.end().offset - 1));
        assert!(log.committed() < log.appended());
        replication.require_follower_for_commits(second, log.end());
        assert_eq!(log.committed(), log.appended());

        let stored_before_its_sync = log_with_commit_in_flight(&replication);
        assert_eq!(stored_before_its_sync.committed(), log.appended());
    }

    #[test]
    fn a_commit_is_completed_when_it_needs_no_more_followers() {
        let [first, second] = [1, 2].map(|id| NodeId(NonZeroU64::new(id).expect("not 0")));
        for is_shutdown in [false, true] {
            let replication = Arc::new(Replication::default());
            replication.set_followers(&[first], |_| false, 0);
            let log = log_with_commit_in_flight(&replication);
            replication.set_followers(&[second], |_| false, 0);
            replication.set_followers(&[], |_| false, 1);
            assert!(log.committed() < log.appended());
            if is_shutdown {
                replication.disable();
            } else {
                replication.set_followers(&[], |_| false, 0);
            }
            assert_eq!(log.committed(), log.appended());
        }
    }

    #[test]
    fn a_commit_waits_for_all_required_followers() {
        let replication = Arc::new(Replication::default());
        let node = |id| NodeId(NonZeroU64::new(id).expect("not 0"));
        let for_commit = replication.clone();
        let commit = thread::spawn(move || for_commit.wait_replicated(end(10)));
        replication.set_followers(&[node(1)], |_| false, 0);
        replication.require_follower_for_commits(node(2), end(9));
        replication.require_follower_for_commits(node(1), end(10));
        assert!(!commit.is_finished());
        replication.set_followers(&[node(1)], |_| false, 2);
        assert!(!replication.has_replicated(end(10)));
        replication.set_followers(&[node(1)], |_| false, 0);
        commit.join().expect("it was committed");
        replication.require_follower_for_commits(node(1), end(11));
        replication.wait_replicated(end(11));
        replication.disable();
        replication.wait_replicated(end(100));
    }
}

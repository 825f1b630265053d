//! The last commit of a member that is about to be removed.
//!
//! The store defers the sync of changes that nobody waits for, such as the acknowledgements of subscribers. Another node
//! continues with a replica, and would deliver those messages again.

use std::time::{Duration, Instant};

use dunlin_router::ports::Commit;

/// Maximum time for which a slow or full disk delays the removal.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Wait for the changes that the store had recorded when the leader revoked the member's lease.
#[derive(Default)]
pub(super) struct FinalCommit(Option<Wait>);

struct Wait {
    /// Term and number of the revocation.
    revocation: (u64, u64),
    commit: Commit,
    deadline: Instant,
}

impl FinalCommit {
    /// Returns whether the member may confirm a revocation. `recorded` and `committed` are the positions of its store.
    pub fn is_over(
        &mut self,
        revocation: (u64, u64),
        recorded: Commit,
        committed: Commit,
        now: Instant,
    ) -> bool {
        self.0.take_if(|wait| wait.revocation != revocation);
        let wait = self.0.get_or_insert(Wait {
            revocation,
            commit: recorded,
            deadline: now + TIMEOUT,
        });
        if committed >= wait.commit {
            return true;
        }
        let has_timed_out = now >= wait.deadline;
        if has_timed_out {
            tracing::warn!(
                "cannot commit the latest changes before the removal of this node, continuing: its clients may get \
                 messages again that they have acknowledged"
            );
        }
        has_timed_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_waits_only_for_the_changes_that_preceded_it() {
        let mut last = FinalCommit::default();
        let now = Instant::now();
        assert!(!last.is_over((1, 1), Commit(7), Commit(5), now));
        assert!(last.is_over((1, 1), Commit(9), Commit(7), now));
        assert!(!last.is_over((2, 1), Commit(9), Commit(7), now));
    }

    #[test]
    fn a_hanging_disk_delays_a_revocation_only_until_the_timeout() {
        let mut last = FinalCommit::default();
        let now = Instant::now();
        assert!(!last.is_over((1, 1), Commit(7), Commit(5), now));
        assert!(last.is_over((1, 1), Commit(7), Commit(5), now + TIMEOUT));
    }
}

//! Removals of lost members that this node proposes while it is down.
//!
//! Only nodes that are up can propose batches. After a power failure, all remaining nodes may stay down because they wait for
//! a copy on a lost machine, so the removal of that machine needs another kind of entry. A returning
//! node starts a failover instance with the same kind of entry.

use std::time::Instant;

use dunlin_meta::Proposal;

use crate::metadata::proposals::{RESEND_INTERVAL, Reply};

/// Entries of the kind [`Proposal::RemoveLost`] that are not in the log yet.
#[derive(Default)]
pub(crate) struct LostMemberRemovals {
    /// Pending removals, at most one for each caller that waits for a result.
    requests: Vec<Request>,
}

struct Request {
    proposal: Proposal,
    reply: Reply,
    sent: Option<Instant>,
}

impl LostMemberRemovals {
    pub fn push(&mut self, proposal: Proposal, reply: Reply) {
        self.requests.push(Request {
            proposal,
            reply,
            sent: None,
        });
    }

    /// Returns an encoded proposal that was not sent yet or must be repeated.
    pub fn next_to_send(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.requests.retain(|request| !request.reply.is_closed());
        let is_due = |sent: Option<Instant>| sent.is_none_or(|sent| now - sent >= RESEND_INTERVAL);
        let mut requests = self.requests.iter_mut();
        let request = requests.find(|request| is_due(request.sent))?;
        request.sent = Some(now);
        Some(request.proposal.encode())
    }

    /// If `proposal` is a pending removal that this node has proposed, stops repeating it and returns the channel for
    /// its result. Call it just before the proposal's log entry is applied.
    pub fn take_reply(&mut self, proposal: &Proposal) -> Option<Reply> {
        let mut requests = self.requests.iter();
        let place = requests.position(|request| request.proposal == *proposal)?;
        Some(self.requests.remove(place).reply)
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;
    use tokio::sync::oneshot;

    use super::*;
    use crate::testing::id;

    fn removal(process: u64) -> Proposal {
        Proposal::RemoveLost {
            node: id(1),
            process,
            command: Command::Remove { node: id(2) },
        }
    }

    #[test]
    fn a_removal_is_repeated_until_it_is_applied_or_its_caller_gives_up() {
        let mut removals = LostMemberRemovals::default();
        let now = Instant::now();
        let (reply, _outcome) = oneshot::channel();
        removals.push(removal(7), reply);
        assert_eq!(removals.next_to_send(now), Some(removal(7).encode()));
        assert_eq!(removals.next_to_send(now), None);
        assert!(removals.next_to_send(now + RESEND_INTERVAL).is_some());
        // A restarted node applies the entries of its earlier processes again.
        assert!(removals.take_reply(&removal(6)).is_none());
        assert!(removals.take_reply(&removal(7)).is_some());

        let (reply, _) = oneshot::channel();
        removals.push(removal(7), reply);
        assert_eq!(removals.next_to_send(now + 2 * RESEND_INTERVAL), None);
    }
}

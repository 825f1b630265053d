//! The messages of a queue that are in memory, and what each one waits for.
//!
//! ```text
//!  add ──▶ Blocked ──key released──▶ Ready ──▶ Leased ──▶ remove
//!                                      ▲          │
//!                                      └─ Paused ◀┘ failure
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dunlin_session::Message;
use dunlin_time::Monotonic;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use slab::Slab;

/// Place of a message in its schedule. Older messages have lower IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobId {
    /// Number that distinguishes the message from a later one in the same slot.
    number: u64,
    slot: usize,
}

/// Hash of a key. Keys with the same hash share their order, which is harmless.
pub(super) type KeyHash = u64;

/// Approximate memory that the schedule and the store need for a message, besides the message itself.
pub(super) const JOB_BYTES: usize = 256;

pub(super) struct Job {
    pub message: Message,
    pub key: Option<KeyHash>,
    pub history: History,
    /// Permission IDs (`QueueConsumer::access`) of the consumers that may not read the message.
    pub unreadable: Vec<u64>,
    id: JobId,
    state: State,
}

/// Earlier deliveries of a message.
#[derive(Clone, Copy, Default)]
pub(super) struct History {
    /// Failed deliveries that count towards `max_deliveries`.
    pub failures: u32,
    /// Deliveries that ended with a timeout or a lost connection while the client was still processing an older
    /// message. They don't count towards `max_deliveries`, because this message probably wasn't the cause.
    pub interruptions: u32,
    /// Number of times that a consumer has returned this message to the queue: the message was the first that the
    /// consumer got, and the consumer then left in an orderly way without having sent any PUBACK.
    pub returns: u32,
    /// Whether the message may only go to an idle consumer. If that consumer then fails, no other message can be the cause.
    pub needs_isolation: bool,
}

impl Job {
    /// Returns the number of earlier deliveries in which a client may have started to process the message.
    pub fn attempts(&self) -> u32 {
        let history = &self.history;
        history
            .failures
            .saturating_add(history.interruptions)
            .saturating_add(history.returns)
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready(_))
    }

    pub fn is_paused(&self) -> bool {
        matches!(self.state, State::Paused(_))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The message waits for an older message with the same ordering key.
    Blocked,
    Ready(u64),
    Leased,
    Paused(Monotonic),
}

#[derive(Default)]
pub(super) struct Jobs {
    /// All scheduled messages. A slab is used because it reuses slots that are still in the CPU cache.
    all: Slab<Job>,
    /// Memory use of `all`, which the caller bounds.
    bytes: usize,
    /// Number of messages that consumers have.
    leased: usize,
    /// Ordering keys that were locked (`true`) or released (`false`), oldest change first. The caller empties the list
    /// after each step.
    pub key_changes: Vec<(KeyHash, bool)>,
    /// Keys that are taken, each with the messages that wait for the key. A listed message may have been removed since.
    keys: HashMap<KeyHash, VecDeque<JobId>, RandomState>,
    /// Ordering keys that need two calls of [`Jobs::release`] to be unlocked. A late PUBACK has removed the message
    /// with the key, but a consumer is still processing a retry of that message, which the key's next message must not
    /// overtake.
    held_keys: BTreeSet<KeyHash>,
    /// Messages that are ready for delivery, by a sequence number that a message gets when it becomes ready. The second
    /// map has the messages that are suspected of crashing consumers, and therefore only go to a consumer without other
    /// messages.
    ready: [BTreeMap<u64, JobId>; 2],
    paused: BTreeSet<(Monotonic, JobId)>,
    /// Last sequence number that was assigned, either to a new message or to one that became ready.
    last_number: u64,
}

impl Jobs {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the messages need with their bookkeeping.
    pub fn cost(&self) -> usize {
        self.bytes + self.len() * JOB_BYTES
    }

    pub fn leased_count(&self) -> usize {
        self.leased
    }

    pub fn ready_count(&self) -> usize {
        self.ready.iter().map(BTreeMap::len).sum()
    }

    pub fn paused_count(&self) -> usize {
        self.paused.len()
    }

    /// Returns the number of messages that wait for an older one with their ordering key.
    pub fn blocked_count(&self) -> usize {
        self.len() - self.leased - self.ready_count() - self.paused_count()
    }

    pub fn get_mut(&mut self, id: JobId) -> Option<&mut Job> {
        self.all.get_mut(id.slot).filter(|job| job.id == id)
    }

    pub fn messages(&self) -> impl Iterator<Item = &Message> + Clone {
        self.all.iter().map(|(_, job)| &job.message)
    }

    /// Returns since when a message waits for a consumer, in milliseconds since 1970. A message that is being retried
    /// doesn't count unless it is ready, and neither do the later ones with its key.
    pub fn waiting_since_ms(&self, ack_timeout: Duration) -> Option<u64> {
        let is_retried = |job: &Job| job.is_paused() || job.attempts() > 0;
        let jobs = || self.all.iter().map(|(_, job)| job);
        let retried = jobs().filter(|job| is_retried(job));
        let retried_keys = BTreeSet::from_iter(retried.filter_map(|job| job.key));
        let times = jobs().filter_map(|job| {
            let accepted_ms = job.message.accepted_ms()?;
            match job.state {
                State::Ready(_) => Some(accepted_ms),
                State::Blocked if job.key.is_some_and(|key| retried_keys.contains(&key)) => None,
                State::Blocked => Some(accepted_ms),
                // The work takes at most `ack_timeout`. For the rest of its age, the message has waited in the queue or
                // behind others that its consumer has prefetched.
                State::Leased if !is_retried(job) => {
                    Some(accepted_ms.saturating_add(ack_timeout.as_millis() as u64))
                }
                State::Leased | State::Paused(_) => None,
            }
        });
        times.min()
    }

    /// Returns the messages that are ready for delivery, each with its sequence number, starting at the number `from`.
    /// With `needs_isolation`, returns those that may only go to an idle consumer, and otherwise all others.
    pub fn ready_jobs(
        &self,
        needs_isolation: bool,
        from: u64,
    ) -> impl Iterator<Item = (u64, JobId, &Job)> {
        let ready = self.ready[usize::from(needs_isolation)].range(from..);
        ready.filter_map(|(turn, id)| Some((*turn, *id, self.get(*id)?)))
    }

    /// Returns a sequence number that is higher than that of every message that is now ready for delivery.
    pub fn next_ready_sequence_number(&self) -> u64 {
        self.last_number + 1
    }

    /// Returns the messages that no consumer has and that `is_wanted` selects, oldest first.
    pub fn unleased_ids(&self, is_wanted: impl Fn(&Message) -> bool) -> Vec<JobId> {
        let waiting = self
            .all
            .iter()
            .filter(|(_, job)| job.state != State::Leased && is_wanted(&job.message));
        let mut ids = Vec::from_iter(waiting.map(|(_, job)| job.id));
        ids.sort_unstable();
        ids
    }

    /// Returns all messages, oldest first.
    pub fn sorted_by_age(&self) -> Vec<(JobId, &Job)> {
        let mut all = Vec::from_iter(self.all.iter().map(|(_, job)| (job.id, job)));
        all.sort_unstable_by_key(|(id, _)| *id);
        all
    }

    pub fn is_leased(&self, id: JobId) -> bool {
        self.get(id).is_some_and(|job| job.state == State::Leased)
    }

    pub fn add(&mut self, message: Message, key: Option<KeyHash>, history: History) {
        self.last_number += 1;
        self.bytes += message.memory_bytes();
        let id = JobId {
            number: self.last_number,
            slot: self.all.vacant_key(),
        };
        let unreadable = Vec::new();
        let state = State::Blocked;
        self.all.insert(Job {
            id,
            message,
            key,
            history,
            unreadable,
            state,
        });
        match key.map(|key| self.keys.entry(key)) {
            Some(Entry::Occupied(mut followers)) => return followers.get_mut().push_back(id),
            Some(Entry::Vacant(free)) => {
                self.key_changes.push((*free.key(), true));
                free.insert(VecDeque::new());
            }
            None => {}
        }
        self.make_ready(id);
    }

    pub fn make_ready(&mut self, id: JobId) {
        self.last_number += 1;
        self.set_state(id, State::Ready(self.last_number));
    }

    pub fn lease(&mut self, id: JobId) -> Option<&Job> {
        debug_assert!(
            self.get(id).is_none_or(|job| job.state != State::Blocked),
            "a message overtakes an older one with its key"
        );
        self.set_state(id, State::Leased);
        self.get(id)
    }

    pub fn pause(&mut self, id: JobId, until: Monotonic) {
        self.set_state(id, State::Paused(until));
    }

    /// Marks the messages whose pause has ended as ready.
    pub fn resume(&mut self, now: Monotonic) {
        while let Some(&(_, id)) = self.paused.first().filter(|(until, _)| *until <= now) {
            self.make_ready(id);
        }
    }

    /// Removes and returns a message. If the returned job has an ordering key, later messages with that key stay
    /// blocked until the caller passes the key to [`Jobs::release`].
    pub fn remove(&mut self, id: JobId) -> Option<Job> {
        self.get(id)?;
        let mut job = self.all.remove(id.slot);
        self.bytes -= job.message.memory_bytes();
        debug_assert_eq!(
            self.all.is_empty(),
            self.bytes == 0,
            "bytes and messages disagree"
        );
        match job.state {
            State::Blocked => job.key = None,
            State::Ready(turn) => {
                self.ready[usize::from(job.history.needs_isolation)].remove(&turn);
            }
            State::Paused(until) => drop(self.paused.remove(&(until, id))),
            State::Leased => self.leased -= 1,
        }
        Some(job)
    }

    /// Keeps the ordering key of a removed message locked for one more call of [`Jobs::release`], so that two calls are
    /// needed before the next message with the key can be delivered.
    pub fn keep_ordering_key_locked(&mut self, key: KeyHash) {
        let is_new = self.held_keys.insert(key);
        debug_assert!(is_new && self.keys.contains_key(&key));
    }

    /// Releases an ordering key, so that the next message with this key becomes ready.
    pub fn release(&mut self, key: KeyHash) {
        if self.held_keys.remove(&key) {
            return;
        }
        let Entry::Occupied(mut followers) = self.keys.entry(key) else {
            debug_assert!(false, "a key was released more often than it was taken");
            return;
        };
        while let Some(next) = followers.get_mut().pop_front() {
            // Skip messages that were removed while they waited behind an older message with the same ordering key.
            if self.all.get(next.slot).is_some_and(|job| job.id == next) {
                self.make_ready(next);
                return;
            }
        }
        followers.remove();
        self.key_changes.push((key, false));
    }

    /// Removes all messages, and returns them from oldest to newest.
    pub fn take_all(&mut self) -> Vec<Message> {
        let mut all = Vec::from_iter(std::mem::take(self).all);
        all.sort_unstable_by_key(|(_, job)| job.id);
        all.into_iter().map(|(_, job)| job.message).collect()
    }

    fn get(&self, id: JobId) -> Option<&Job> {
        self.all.get(id.slot).filter(|job| job.id == id)
    }

    fn set_state(&mut self, id: JobId, state: State) {
        let Some(job) = self.all.get_mut(id.slot).filter(|job| job.id == id) else {
            return;
        };
        let ready = &mut self.ready[usize::from(job.history.needs_isolation)];
        match std::mem::replace(&mut job.state, state) {
            State::Ready(turn) => drop(ready.remove(&turn)),
            State::Paused(until) => drop(self.paused.remove(&(until, id))),
            State::Leased => self.leased -= 1,
            State::Blocked => {}
        }
        debug_assert!(
            state != State::Blocked,
            "a message never gives its key back"
        );
        match state {
            State::Ready(turn) => drop(ready.insert(turn, id)),
            State::Paused(until) => drop(self.paused.insert((until, id))),
            State::Leased => self.leased += 1,
            State::Blocked => {}
        }
    }
}

//! Loads stored data into the router.

#[cfg(test)]
mod partly_tests;
#[cfg(test)]
mod tests;

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, Builder};

use dunlin_journal::{Change, DeliveryState, QueueEntry, SessionRecord, StoreState};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{RestorePlan, RestoredSession, Router};
use dunlin_session::{Delivery, SessionId, SessionState};
use dunlin_time::{Now, WallTime};

use crate::DiskStore;

/// Amount of data restored from the disk store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    /// Number of sessions.
    pub sessions: usize,
    /// Number of queued messages. A message in several queues counts several times.
    pub queued: usize,
    /// Number of retained messages.
    pub retained: usize,
    /// Number of queued messages that were dropped because they are damaged.
    pub damaged: usize,
}

impl DiskStore {
    /// Returns the damaged files with messages that [`DiskStore::restore`] would drop. The log still refers to these
    /// messages, so they are kept if the files are repaired and the store is opened again.
    pub fn damaged_files(&self) -> Vec<u64> {
        self.damaged_at_start.keys().copied().collect()
    }

    /// Loads all live data into the router. Call it before the first client connects. Sessions whose clients were
    /// connected when the last process ended are restored as disconnected.
    ///
    /// # Errors
    /// A thread cannot be started. The router is then incomplete, and must not be used.
    pub fn restore(
        &self,
        router: &Router,
        now: Now,
        cells: &WorkerCounters,
    ) -> io::Result<RestoreSummary> {
        let (restored, _) = self.restore_immediate(router, usize::MAX, now, cells)?;
        Ok(restored)
    }

    /// Like [`DiskStore::restore`], but with more than `max_immediate` sessions, the router loads most offline clients
    /// [later](Router::postpone_sessions). The router must use this store.
    ///
    /// # Errors
    /// A thread cannot be started. The router is then incomplete, and must not be used.
    pub fn restore_partly(
        &self,
        router: &Arc<Router>,
        max_immediate: usize,
        now: Now,
        cells: &WorkerCounters,
    ) -> io::Result<RestoreSummary> {
        let (restored, plan) = self.restore_immediate(router, max_immediate, now, cells)?;
        router.postpone_sessions(plan, cells);
        Ok(restored)
    }

    /// Loads the retained messages, and the sessions that the returned plan doesn't postpone.
    fn restore_immediate(
        &self,
        router: &Router,
        max_immediate: usize,
        now: Now,
        cells: &WorkerCounters,
    ) -> io::Result<(RestoreSummary, RestorePlan)> {
        let mut restored = RestoreSummary {
            damaged: self.damaged_at_start.values().sum(),
            ..RestoreSummary::default()
        };
        let (plan, expired) = {
            let journal = self.journal.lock();
            let state = &journal.state;
            thread::scope(|scope| {
                let planning = Builder::new()
                    .spawn_scoped(scope, move || plan_sessions(state, max_immediate))?;
                let expired = restore_retained(state, router, now.wall, &mut restored);
                let plan = planning.join().unwrap_or_else(|panic| resume_unwind(panic));
                io::Result::Ok((plan, expired))
            })?
        };
        for &session in &plan.replaced {
            self.record(&[Change::SessionEnded { session }], Urgency::Later);
        }
        let mut journal = self.journal.lock();
        journal.state.feeds.set_meter(router.tenants().clone());
        let state = &journal.state;
        router.reserve_session_ids_up_to(state.last_session);
        restored.sessions = state.sessions.len();
        let immediate = plan.immediate.as_slice();
        restored.queued = thread::scope(|scope| {
            let (sender, receiver) = sync_channel(MAX_PENDING_CHUNKS);
            // Looking up the messages in the sessions' queues takes much of the time, so it has its own thread.
            Builder::new()
                .spawn_scoped(scope, move || send_sessions(state, immediate, now, &sender))?;
            let mut queued = 0;
            for session in receiver.iter().flatten() {
                queued += session.queue.len() + session.state.outbound.inflight_len();
                router.restore(session, now, cells);
            }
            io::Result::Ok(queued)
        })?;
        for id in immediate {
            let record = &state.sessions[id];
            if let Some(backlog) = &record.backlog
                && let Some(session) = router.session(&record.client_id)
            {
                // Restore the backlog's size in several portions, because the total number of bytes may overflow a
                // `usize` on a 32-bit system.
                for amount in state.backlog_amounts(backlog) {
                    restored.queued += amount.messages;
                    session.restore_deferred(amount);
                }
            }
        }
        cells.add(Counter::DroppedDamaged, restored.damaged as u64);
        drop(journal);
        for topic in expired {
            let topic = (&*topic).into();
            self.record(&[Change::RetainedCleared { topic }], Urgency::Later);
        }
        self.disconnect_all(now.wall);
        Ok((restored, plan))
    }

    /// Records that the connections of all clients have ended. Otherwise sessions and wills would never expire if the
    /// broker crashes repeatedly.
    fn disconnect_all(&self, now: WallTime) {
        let left: Vec<_> = {
            let journal = self.journal.lock();
            let sessions = journal.state.sessions.iter();
            let attached = sessions.filter(|(_, session)| session.disconnected_at().is_none());
            let changes = attached.map(|(id, session)| Change::SessionDisconnected {
                session: *id,
                at: now,
                expiry: session.expiry,
                will: session.will.is_some(),
            });
            changes.collect()
        };
        for change in left {
            self.record(&[change], Urgency::Later);
        }
    }
}

fn plan_sessions(state: &StoreState, max_immediate: usize) -> RestorePlan {
    let sessions = state.sessions.iter();
    let sessions: Vec<_> = sessions.map(|(id, record)| (*id, &**record)).collect();
    RestorePlan::new(&sessions, max_immediate)
}

/// Restores retained messages. Returns the topics whose expired messages were left out, so that the caller removes
/// these messages from the store. The router never would, because it doesn't know them.
fn restore_retained(
    state: &StoreState,
    router: &Router,
    now: WallTime,
    restored: &mut RestoreSummary,
) -> Vec<Box<str>> {
    let mut expired: Vec<Box<str>> = Vec::new();
    // The order of IDs is reproducible, and is roughly that of the messages in memory, which avoids cache misses.
    let mut messages: Vec<_> = state.retained.iter().collect();
    messages.sort_unstable_by_key(|(id, _)| *id);
    for (_, message) in messages {
        // The publisher may have had a session that was not stored. New sessions must not get the number of that
        // session.
        router.reserve_session_ids_up_to(message.publisher());
        let is_expired = message.expires().is_some_and(|at| at <= now);
        // In a cluster, the router removes expired messages once all nodes have them. Otherwise another node could
        // restore an older message.
        if is_expired && message.stamp() == 0 {
            expired.push(message.topic().into());
        } else {
            router.restore_retained(message);
        }
    }
    restored.retained = router.retained_count_and_bytes().0;
    expired
}

/// Number of sessions that are passed to the restoring thread at once.
const CHUNK_SESSIONS: usize = 256;
/// Maximum number of chunks of sessions that wait for the restoring thread.
const MAX_PENDING_CHUNKS: usize = 4;

/// Sends stored sessions to the thread that restores them, in the order of `ids`, so that the result is reproducible.
fn send_sessions(
    state: &StoreState,
    ids: &[SessionId],
    now: Now,
    sender: &SyncSender<Vec<RestoredSession>>,
) {
    for chunk in ids.chunks(CHUNK_SESSIONS) {
        let sessions = chunk.iter().map(|id| restore_session(state, *id, now));
        if sender.send(sessions.collect()).is_err() {
            return;
        }
    }
}

fn restore_session(state: &StoreState, id: SessionId, now: Now) -> RestoredSession {
    let record = &state.sessions[&id];
    let (queue, open) = split_queue(state, record);
    RestoredSession::from_record(id, record, queue, open, now.wall)
}

/// Separates the queued messages that were not sent yet from those already sent with a packet ID.
fn split_queue(state: &StoreState, record: &SessionRecord) -> (Vec<Delivery>, SessionState) {
    let mut queue = Vec::new();
    let mut sent = Vec::new();
    for entry in &record.queue {
        match entry.state {
            DeliveryState::Deferred | DeliveryState::Pending => {
                queue.extend(delivery(state, entry))
            }
            DeliveryState::Sent(id) => sent.push((id, delivery(state, entry))),
            DeliveryState::PubrecReceived(id) => sent.push((id, None)),
        }
    }
    queue.shrink_to_fit();
    (queue, record.state(sent))
}

/// Message of the assertion that [`StoreState::finish_recovery`] has found all messages.
const MISSING_MESSAGE: &str = "a verified store lacks a message that is queued";

fn delivery(state: &StoreState, entry: &QueueEntry) -> Option<Delivery> {
    let message = state.message(entry.message?);
    debug_assert!(message.is_some(), "{MISSING_MESSAGE}");
    Some(entry.to_delivery(message?.clone()))
}

//! Spreads hosts and links over the threads that run queues and streams.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::definition::FeedId;
use crate::link::Peer;
use crate::memory::{Tally, TallyGuard};

#[derive(Default)]
pub(crate) struct Threads(Mutex<Vec<Thread>>);

struct Thread {
    /// Holds at most one entry for each host and link.
    jobs: UnboundedSender<Job>,
    hosts: Tally,
    /// Number of links that the thread has got so far.
    links: u64,
}

pub(crate) enum Job {
    Route(FeedId, Peer),
    Host(Assignment),
}

/// Request to run the host of a queue, stream or partition.
pub(crate) struct Assignment {
    pub id: FeedId,
    pub links: UnboundedReceiver<Peer>,
    /// Time before which the host doesn't stop for a move.
    pub stay: Duration,
    result: oneshot::Sender<(StopReason, UnboundedReceiver<Peer>)>,
    _counted: TallyGuard,
}

/// Reason why a host stops.
pub(crate) enum StopReason {
    /// The host task must restart, for example because the definition has changed.
    Outdated,
    /// Another node asks to take over the session of the queue or stream.
    Wanted,
    /// The feed is deleted, either because it is undeclared and empty, or by an operator. In the second case, this holds the
    /// operator's link and the number of deleted messages to reply with.
    Deleted(Option<(Peer, u64)>),
}

impl Threads {
    /// Adds the current thread, and returns its jobs.
    pub fn add(&self) -> UnboundedReceiver<Job> {
        let (jobs, receiver) = unbounded_channel();
        self.0.lock().push(Thread {
            jobs,
            hosts: Tally::default(),
            links: 0,
        });
        receiver
    }

    /// Passes a new link to the threads in turn.
    pub fn route(&self, id: FeedId, peer: Peer) {
        if let Some(thread) = self.0.lock().iter_mut().min_by_key(|thread| thread.links) {
            thread.links += 1;
            // Sending fails only at shutdown, and then ends the link.
            let _ = thread.jobs.send(Job::Route(id, peer));
        }
    }

    /// Runs a host on the thread that has the fewest. Returns why it has stopped, and `links`, or `None` at shutdown.
    pub async fn host(
        &self,
        id: FeedId,
        links: UnboundedReceiver<Peer>,
        stay: Duration,
    ) -> Option<(StopReason, UnboundedReceiver<Peer>)> {
        let (result, finished) = oneshot::channel();
        {
            let threads = self.0.lock();
            let thread = threads.iter().min_by_key(|thread| thread.hosts.get())?;
            let assignment = Assignment {
                id,
                links,
                stay,
                result,
                _counted: thread.hosts.charge(1),
            };
            thread.jobs.send(Job::Host(assignment)).ok()?;
        }
        finished.await.ok()
    }
}

impl Assignment {
    pub fn finish(self, reason: StopReason) {
        // Sending fails only at shutdown.
        let _ = self.result.send((reason, self.links));
    }
}

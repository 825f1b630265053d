//! Confirmations of the batches that other nodes have sent.

use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{Epoch, NodeId};
use dunlin_peer::{Channel, ReturnPath, Transport};
use dunlin_router::ports::{Commit, PendingAcks};
use dunlin_router::{Published, Router};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, timeout_at};

use crate::frames::messages::encode_confirmed;
use crate::messages::large_frames::wait_for_store;

/// Maximum number of message batches that are confirmed together.
const MAX_CONFIRMED_BATCHES: usize = 256;
/// Minimum time for which a delayed confirmation is held back. After this time, it is sent as soon as another batch
/// wakes the task, which saves a timer wake-up.
const MIN_DELAY: Duration = Duration::from_millis(3);
/// Time after which a delayed confirmation is sent even if no batch arrives.
const MAX_DELAY: Duration = Duration::from_millis(5);
/// Maximum time for which a busy store withholds the confirmation of a batch. It is far below the time after which the
/// sender takes this node for unresponsive.
pub(super) const MAX_BUSY_STORE_DELAY: Duration = Duration::from_millis(500);

/// Confirmation of a batch from another node. Waits until this node has stored the messages, and
/// until further nodes have confirmed those that were forwarded to them.
pub(super) struct PendingConfirmation {
    pub commit: Commit,
    /// `Some` if the batch was stored although the store was busy. The confirmation is the sender's credit for more, so
    /// it waits until the store has caught up, or until this time.
    pub withheld_until: Option<Instant>,
    /// Messages of the batch that are still being added to the queues of their very many recipients. The batch is only
    /// confirmed once this is complete.
    pub incomplete: Vec<Published>,
    pub acks: Option<Arc<PendingAcks>>,
    /// Message path on which the batch arrived, if any.
    pub reply: Option<Arc<dyn ReturnPath>>,
    pub to: NodeId,
    pub epoch: Epoch,
    pub thread: u16,
    pub number: u64,
    /// `Some` if this confirmation may be delayed to also cover later batches of the same sequence. Contains the
    /// arrival time of the oldest batch that it covers.
    pub delayed_since: Option<Instant>,
}

impl PendingConfirmation {
    fn is_durable(&self, router: &Router) -> bool {
        let mut acks = self.acks.iter();
        self.commit <= router.last_committed() && acks.all(|it| it.is_complete())
    }

    fn send(self, transport: &dyn Transport) {
        let frame = encode_confirmed(self.epoch, self.thread, self.number).into();
        // If the confirmation is lost, the sender repeats the batch or its header later, and
        // the batch is confirmed again.
        let _ = match self.reply {
            Some(path) => path.send(frame),
            None => transport.send(self.to, Channel::Messages, 1, frame),
        };
    }
}

/// Confirms batches of other nodes once their messages are as durable as those of local publishers.
pub(super) async fn confirm(
    router: Arc<Router>,
    transport: Arc<dyn Transport>,
    mut pending: UnboundedReceiver<PendingConfirmation>,
) {
    let send = |confirmation: PendingConfirmation| confirmation.send(&*transport);
    let (mut batches, mut durable) = (Vec::new(), DurableBatches::default());
    let mut placeholder = None;
    loop {
        let receive = pending.recv_many(&mut batches, MAX_CONFIRMED_BATCHES);
        let received = match durable.deadline().or(placeholder) {
            Some(deadline) => timeout_at(deadline, receive).await.ok(),
            None => Some(receive.await),
        };
        if received == Some(0) {
            return durable.take_all().for_each(send);
        }
        for mut confirmation in batches.drain(..) {
            for published in std::mem::take(&mut confirmation.incomplete) {
                durable.take_all().for_each(send);
                confirmation.commit = confirmation
                    .commit
                    .max(published.wait_until_queued_for_all().await.commit);
            }
            if !confirmation.is_durable(&router) {
                durable.take_all().for_each(send);
                router.wait_for_commit(confirmation.commit).await;
                if let Some(acks) = &confirmation.acks {
                    acks.wait().await;
                }
            }
            if let Some(deadline) = confirmation.withheld_until
                && router.is_store_busy()
                && Instant::now() < deadline
            {
                durable.take_all().for_each(send);
                let _ = timeout_at(deadline, wait_for_store(&router)).await;
            }
            durable.add(confirmation);
        }
        let now = Instant::now();
        // After a timeout, the batches have paused, so a placeholder would probably wake the thread for nothing.
        placeholder = received.and(durable.placeholder_deadline(now));
        durable.take_due(now).for_each(send);
    }
}

/// Unsent confirmations of durable batches. Only the newest batch of each lane (an ordered sequence of batches) is
/// confirmed, because this also confirms all earlier batches of the lane.
#[derive(Default)]
struct DurableBatches(Vec<PendingConfirmation>);

impl DurableBatches {
    fn add(&mut self, mut newest: PendingConfirmation) {
        let lane = |it: &PendingConfirmation| (it.to, it.epoch, it.thread);
        if let Some(index) = self.0.iter().position(|it| lane(it) == lane(&newest)) {
            // `None` is less than any time, so the result only waits if both confirmations may wait.
            newest.delayed_since = newest.delayed_since.min(self.0.remove(index).delayed_since);
        }
        self.0.push(newest);
    }

    /// Returns when the first delayed confirmation must be sent.
    fn deadline(&self) -> Option<Instant> {
        let oldest = self.0.iter().filter_map(|it| it.delayed_since).min();
        oldest.map(|since| since + MAX_DELAY)
    }

    /// Returns the deadline of a timer that runs from the sending of the delayed confirmations until the next batch.
    /// tokio makes two system calls for a new timer that is the earliest of its thread. With this placeholder, the
    /// timer of the next delayed confirmation isn't the earliest.
    fn placeholder_deadline(&self, now: Instant) -> Option<Instant> {
        self.deadline().map(|_| now + MAX_DELAY)
    }

    fn take_due(&mut self, now: Instant) -> impl Iterator<Item = PendingConfirmation> {
        self.0.extract_if(.., move |it| {
            it.delayed_since
                .is_none_or(|since| since + MIN_DELAY <= now)
        })
    }

    fn take_all(&mut self) -> impl Iterator<Item = PendingConfirmation> {
        self.0.drain(..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(thread: u16, number: u64, delayed_since: Option<Instant>) -> PendingConfirmation {
        PendingConfirmation {
            commit: Commit::default(),
            withheld_until: None,
            incomplete: Vec::new(),
            acks: None,
            reply: None,
            to: NodeId(1.try_into().expect("not 0")),
            epoch: Epoch(1),
            thread,
            number,
            delayed_since,
        }
    }

    fn due(durable: &mut DurableBatches, now: Instant) -> Vec<(u16, u64)> {
        let due = durable.take_due(now);
        due.map(|it| (it.thread, it.number)).collect()
    }

    #[test]
    fn later_batches_do_not_extend_the_delay() {
        let (mut durable, start) = (DurableBatches::default(), Instant::now());
        for number in 0..3 {
            let now = start + MIN_DELAY / 3 * number;
            durable.add(batch(2, number.into(), Some(now)));
            assert_eq!(due(&mut durable, now), []);
            assert_eq!(durable.deadline(), Some(start + MAX_DELAY));
        }
        assert_eq!(due(&mut durable, start + MIN_DELAY), [(2, 2)]);
        assert_eq!(durable.deadline(), None);
    }

    #[test]
    fn only_a_delayed_confirmation_leaves_a_timer_that_precedes_the_next_one() {
        let (mut durable, start) = (DurableBatches::default(), Instant::now());
        durable.add(batch(2, 1, None));
        assert_eq!(durable.placeholder_deadline(start), None);
        assert_eq!(due(&mut durable, start), [(2, 1)]);
        durable.add(batch(2, 2, Some(start)));
        let now = start + MIN_DELAY;
        let placeholder = durable.placeholder_deadline(now).expect("a timer");
        assert_eq!(due(&mut durable, now), [(2, 2)]);
        assert_eq!(durable.placeholder_deadline(placeholder), None);
        durable.add(batch(2, 3, Some(now)));
        assert!(Some(placeholder) <= durable.deadline());
    }

    #[test]
    fn an_urgent_batch_ends_the_delay_of_its_lane() {
        let (mut durable, now) = (DurableBatches::default(), Instant::now());
        durable.add(batch(2, 1, Some(now)));
        durable.add(batch(4, 1, Some(now)));
        durable.add(batch(2, 2, None));
        durable.add(batch(2, 3, Some(now)));
        assert_eq!(due(&mut durable, now), [(2, 3)]);
        assert_eq!(due(&mut durable, now + MAX_DELAY), [(4, 1)]);
    }
}

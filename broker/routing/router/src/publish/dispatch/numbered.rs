//! Keeps the messages of another node in order, and drops the numbered ones that it sends again. See decision 071.

use dunlin_journal::{Change, ReceivedRange};
use dunlin_session::MessageNumber;

use super::Dispatch;
use crate::publication::{Origin, Published};

impl Dispatch {
    /// Calls `publish` with the origin without its number, unless the message is a repeat from another node. Each way to
    /// publish a single message starts here.
    #[inline(always)]
    pub(super) fn with_number<E>(
        &mut self,
        origin: Origin,
        topic: &str,
        publish: impl FnOnce(&mut Self, Origin) -> Result<Published, E>,
    ) -> Result<Published, E> {
        match origin.split_number() {
            Some((number, origin)) => self.publish_once(number, topic, |dispatch| {
                dispatch.deliver_earlier_messages(origin);
                publish(dispatch, origin)
            }),
            None => {
                self.deliver_earlier_messages(origin);
                publish(self, origin)
            }
        }
    }

    /// Keeps a message from another node's queue from overtaking those that the node has sent without queueing them. They
    /// may still wait in mailboxes between threads.
    #[inline(always)]
    fn deliver_earlier_messages(&self, origin: Origin) {
        if let Origin::Node { .. } = origin {
            let thread = self.router.settings().workers;
            self.router.queues.flush_mailboxes_from_thread(thread);
        }
    }

    /// Calls `publish` for a message with this number and topic, unless the message has arrived before.
    #[inline(never)]
    fn publish_once<E>(
        &mut self,
        number: MessageNumber,
        topic: &str,
        publish: impl FnOnce(&mut Self) -> Result<Published, E>,
    ) -> Result<Published, E> {
        let router = &self.router;
        let last = self.last_sequence.take();
        let last = last.filter(|sequence| sequence.id == number.sequence);
        let sequence = last.unwrap_or_else(|| router.sequences.get(number.sequence, &router.store));
        let mut progress = sequence.progress.lock();
        let own = ReceivedRange::of(number.position);
        let change = |range| Change::NumbersReceived {
            sequence: number.sequence,
            range,
        };
        // The sender deletes an acknowledged message. If its first arrival may still be on the way to very many queues,
        // it is therefore published again.
        let result = if progress.published.contains(number.position)
            && !router.large_fan_outs.has_topic(topic)
        {
            // The commit of a new record covers the first arrival, also on the replicas.
            let store = &router.store;
            let commit = store.record_if(store.is_durable(), change(own));
            Ok(Published::repeated(commit))
        } else {
            let recorded = progress.recorded.with(own);
            self.fan_out.received = Some((number.sequence, recorded));
            let result = publish(self);
            self.fan_out.received = None;
            if let Ok(published) = &result
                && !published.is_refused
            {
                progress.published = progress.published.with(own);
                if published.is_complete() {
                    progress.recorded = recorded;
                }
            }
            result
        };
        debug_assert!(
            progress.recorded.end <= progress.published.end,
            "only published messages are recorded"
        );
        drop(progress);
        self.last_sequence = Some(sequence);
        result
    }
}

//! Other destinations for messages that a node has not confirmed because it is down or
//! unresponsive. The messages are queued for the node's sessions, or sent to other members of
//! shared subscriptions.

use std::sync::Arc;
use std::task::{Wake, Waker};

use dunlin_codec::Qos;
use dunlin_meta::StoreId;
use dunlin_meta::wire::DecodeError;
use dunlin_metrics::Counter;
use dunlin_router::ports::{Commit, Forwarder as _, OfflineDestination, PendingAcks, ShareOutcome};
use dunlin_router::{Dispatch, Recipients, Router};
use dunlin_session::{Message, MessageNumber, MessageParts};

use crate::frames::messages::{
    Envelope, MessageFrame, put_message, read_message, read_message_frame,
};
use crate::messages::forwarder::Forwarder;
use crate::messages::link::{AckWaiters, REFORWARDING_THREAD_NUMBER};
use crate::messages::routing_table::RoutingTable;

/// Finds new destinations for messages that another node has not confirmed because it is down or
/// unresponsive.
pub(crate) struct Rerouter {
    dispatch: Dispatch,
    forwarder: Forwarder,
    routing: Arc<RoutingTable>,
    /// Session store of the node that has not confirmed the messages. The messages are queued for this store. `None` if
    /// no queueing is needed, because the node is down and has no persistent subscribers.
    store: Option<StoreId>,
    /// Sessions in this session store that need the messages.
    recipients: Recipients,
    retained_values: Vec<u8>,
    scratch: Vec<u8>,
    commit: Commit,
}

impl Rerouter {
    pub fn new(
        router: &Arc<Router>,
        routing: &Arc<RoutingTable>,
        store: Option<StoreId>,
        recipients: Recipients,
    ) -> Self {
        Rerouter {
            dispatch: router.dispatch_for_peers(router.metrics().register_thread()),
            forwarder: Forwarder::new(routing.clone(), REFORWARDING_THREAD_NUMBER),
            routing: routing.clone(),
            store,
            recipients,
            retained_values: Vec::new(),
            scratch: Vec::new(),
            commit: Commit::default(),
        }
    }

    /// Finds new destinations for the messages of an unconfirmed batch.
    pub fn reroute(&mut self, batch: &[u8]) {
        if let Err(error) = self.reroute_each(batch) {
            // A decoding error cannot happen, because this process encoded the batch.
            tracing::error!(%error, "dropping client messages that another node has not confirmed, because they cannot be decoded: this is a bug in Dunlin, please report it");
        }
    }

    fn reroute_each(&mut self, batch: &[u8]) -> Result<(), DecodeError> {
        let MessageFrame::Batch(mut header, mut messages) = read_message_frame(batch)? else {
            return Ok(());
        };
        let now = self.dispatch.router().now().wall;
        while !messages.is_empty() {
            let (message, envelope) = read_message(&mut messages, now)?;
            let number = header.take_number(message.qos, &envelope);
            if envelope.stamp.is_some() && envelope.shared.is_none() {
                let envelope = Envelope {
                    recipients: Recipients::RetainedOnly,
                    ..envelope
                };
                put_message(&message, envelope, now, &mut self.retained_values);
            }
            match (envelope.shared, self.store) {
                _ if message.qos == Qos::AtMostOnce => {}
                (Some((subscription, _)), _) => self.send_to_group_member(&message, subscription),
                // A QoS 2 message may have arrived, and has no number by which the node would recognize it. No session
                // needs it later: for persistent subscribers above QoS 0, it takes the queue from the start.
                (None, Some(store)) if envelope.is_numbered(message.qos) => {
                    let destination = OfflineDestination {
                        store_id: store.get(),
                        qos: Qos::AtLeastOnce,
                        recipients: self.recipients,
                    };
                    self.queue(&message, destination, number);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Takes the retained messages of all rerouted batches, in encoded form. If the metadata log still lists the node
    /// that failed to confirm them as up, the caller must resend them to it now, because the other nodes may fail
    /// before it has copied the messages from them.
    pub fn take_retained_values(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.retained_values)
    }

    /// Returns the store commit and the confirmations of other nodes after which all rerouted
    /// messages are durable.
    pub fn finish(mut self) -> RerouteCompletion {
        self.dispatch.flush();
        self.forwarder.flush();
        RerouteCompletion {
            router: self.dispatch.router().clone(),
            commit: self.commit,
            sent: self.forwarder.take_pending_acks().into_iter().collect(),
        }
    }

    fn queue(
        &mut self,
        message: &MessageParts<'_>,
        destination: OfflineDestination,
        number: Option<MessageNumber>,
    ) {
        let message = match number {
            Some(number) => Message::with_number(*message, number),
            None => Message::new(*message, &mut self.scratch),
        };
        self.commit = self
            .commit
            .max(self.dispatch.queue_for_node(&message, destination));
    }

    /// Delivers a message to another member of a shared subscription, preferably a connected one.
    fn send_to_group_member(&mut self, message: &MessageParts<'_>, subscription: &str) {
        let has_connected_member = self.dispatch.router().has_connected_member(subscription);
        if has_connected_member && self.send_to_local_member(message, subscription) {
            return;
        }
        let group = self.routing.groups.get(subscription);
        match group.map(|group| self.forwarder.send_to_group(message, &group, 0)) {
            Some(ShareOutcome::Sent) => {}
            _ if self.send_to_local_member(message, subscription) => {}
            Some(ShareOutcome::Queue(destination)) => self.queue(message, destination, None),
            Some(ShareOutcome::NoMembers) | None => {
                let counters = self.dispatch.counters();
                counters.add(Counter::DroppedSessionEnded, 1);
            }
        }
    }

    fn send_to_local_member(&mut self, message: &MessageParts<'_>, subscription: &str) -> bool {
        let copy = Message::new(*message, &mut self.scratch);
        let published = self.dispatch.publish_to_group(&copy, subscription);
        let commit = published.as_ref().map(|published| published.commit);
        self.commit = self.commit.max(commit.unwrap_or_default());
        published.is_some()
    }
}

/// Store commit and confirmations of other nodes after which rerouted messages are durable.
pub(crate) struct RerouteCompletion {
    router: Arc<Router>,
    commit: Commit,
    /// Pending confirmations of other nodes for rerouted messages.
    sent: Vec<Arc<PendingAcks>>,
}

impl RerouteCompletion {
    /// Also waits for these confirmations before publishers are notified.
    pub fn also_wait_for(mut self, acks: Arc<PendingAcks>) -> Self {
        self.sent.push(acks);
        self
    }

    /// Notifies the waiting publishers once all rerouted messages are durable.
    pub fn confirm(self, waiters: AckWaiters) {
        Arc::new(NotifyOnCompletion(self, waiters)).wake();
    }

    /// Notifies the publishers in `waiters` once all rerouted messages are durable. Those in `node_waiters` have
    /// published retained messages, and also wait for `sent`, the unresponsive node's confirmation of these messages.
    pub fn notify_queue_and_node_waiters(
        self,
        mut waiters: AckWaiters,
        node_waiters: AckWaiters,
        sent: Arc<PendingAcks>,
    ) {
        // Each `PendingAcks` can only wake one waiter, so the second group of publishers waits for
        // the first one.
        let first = Arc::<PendingAcks>::default();
        first.expect_one_more_ack();
        waiters.push((first.clone(), 1));
        let second = RerouteCompletion {
            router: self.router.clone(),
            commit: Commit::default(),
            sent: vec![first, sent],
        };
        self.confirm(waiters);
        second.confirm(node_waiters);
    }
}

struct NotifyOnCompletion(RerouteCompletion, AckWaiters);

impl Wake for NotifyOnCompletion {
    fn wake(self: Arc<Self>) {
        let waker = Waker::from(self.clone());
        let NotifyOnCompletion(completion, waiters) = &*self;
        let has_sent = |acks: &Arc<PendingAcks>| !acks.wake_on_complete(&waker);
        if !completion.router.wake_on_commit(completion.commit, &waker)
            && completion.sent.iter().all(has_sent)
        {
            let waiters = waiters.iter();
            waiters.for_each(|(acks, count)| acks.confirm(*count));
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_session::SessionId;
    use dunlin_time::Clock;

    use super::*;
    use crate::frames::messages::BatchHeader;
    use crate::testing::{Broker, id};

    #[tokio::test]
    async fn only_qos_1_messages_move_to_the_queue_for_a_node_that_is_down() {
        let broker = Broker::start();
        let routing = Arc::new(RoutingTable::new(id(1), Clock::start(), Arc::default()));
        let mut batch = Vec::new();
        BatchHeader::default().put(&mut batch);
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            let message = MessageParts {
                publisher: SessionId::SERVER,
                qos,
                retain: false,
                expires: None,
                topic: "t",
                forwarded: &[],
                provenance: &[],
                payload: b"1",
            };
            put_message(
                &message,
                Envelope::default(),
                Default::default(),
                &mut batch,
            );
        }
        let store = StoreId::new(2);
        let mut rerouter = Rerouter::new(&broker.router, &routing, store, Recipients::Persistent);
        rerouter.reroute(&batch);
        let queue = broker.router.node_queue(2);
        assert_eq!(queue.map(|queue| queue.queue_len()), Some(1));
    }
}

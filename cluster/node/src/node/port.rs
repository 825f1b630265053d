//! Implementation of the router's interface to the cluster.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use dunlin_codec::Qos;
use dunlin_connection::is_reserved_client_id;
use dunlin_router::ports::{
    Barrier, LocalSubscriptionAnnouncement, MemberCounts, PendingAcks, RemoteMembers,
};
use dunlin_router::{NODE_CLIENT_ID_PREFIX, ports};
use dunlin_session::{SessionId, Will};
use dunlin_topic::SubscriptionBuf;

use super::Node;
use crate::frames::messages::encode_members;
use crate::messages::forwarder::Forwarder;
use crate::messages::interests::route_name;
use crate::messages::link::FIRST_WORKER_THREAD;
use crate::metadata::handle::MetadataEvent;

/// Maximum number of shared subscriptions in one announcement of their members.
const MAX_GROUPS_PER_FRAME: usize = 16;

impl ports::Cluster for Node {
    fn forwarder(&self, worker: Option<u16>) -> Box<dyn ports::Forwarder> {
        let number = worker.unwrap_or_else(|| {
            let workers = self.router.upgrade().map_or(0, |it| it.settings().workers);
            let others = self.threads.saturating_sub(workers).max(1);
            workers + self.forwarders.fetch_add(1, Ordering::Relaxed) % others
        });
        let thread = FIRST_WORKER_THREAD + number % self.threads;
        Box::new(Forwarder::new(self.routing.clone(), thread))
    }

    fn attach_worker(&self, worker: u16) -> io::Result<ports::WorkerLinks> {
        self.transport.attach_worker(worker)
    }

    fn subscribed(
        &self,
        client_id: &str,
        subscription: &SubscriptionBuf,
        interest: LocalSubscriptionAnnouncement,
    ) -> Barrier {
        let interests = &self.interests;
        let (is_new, barrier) = interests.add(&route_name(client_id, subscription), interest);
        if is_new && barrier != Barrier::default() {
            self.metadata.send(MetadataEvent::SubscriptionsChanged);
        }
        barrier
    }

    fn subscription_loaded(&self, subscription: &SubscriptionBuf, qos: Qos) {
        self.interests.add_loaded(subscription.shared_text(), qos);
    }

    fn unsubscribed(&self, client_id: &str, subscription: &SubscriptionBuf, is_persistent: bool) {
        if self
            .interests
            .remove(&route_name(client_id, subscription), is_persistent)
        {
            self.metadata.send(MetadataEvent::SubscriptionsChanged);
        }
    }

    fn retained_fetch_ordered(&self) {
        self.metadata.send(MetadataEvent::RetainedFetchOrdered);
    }

    fn announce_partition(&self, client_id: &str, is_here: bool) {
        self.interests.set_has_partition(client_id, is_here);
        self.metadata.send(MetadataEvent::SubscriptionsChanged);
    }

    fn remote_partitions(&self, prefix: &str) -> Vec<Arc<str>> {
        let mut client_ids = self.routing.partitions_with_prefix(prefix);
        // A crash can leave the route of a partition that has ended.
        client_ids.retain(|client_id| self.has_session(client_id));
        client_ids
    }

    fn has_session(&self, client_id: &str) -> bool {
        self.is_session_local(client_id).is_some()
    }

    fn publisher_ended(&self, client_id: &Arc<str>, publisher: SessionId, is_persistent: bool) {
        // Only keep the client ID if this node is sure to own it. For a persistent session, that requires a new
        // connection that has claimed the ID and is ending the session, because an offline client's ID has no owner.
        if !is_persistent || self.claims.attaching.has_guard_for(client_id) {
            self.claims
                .keep_client_id_while_queued(client_id, publisher);
        }
    }

    fn message_queued(&self, destination: ports::OfflineDestination, publisher: SessionId) {
        let store = destination.store_id;
        self.claims.queued.message_queued(store, publisher);
        if destination.is_numbered() {
            self.routing.links.message_queued(store);
        }
    }

    fn client_went_offline(&self, client_id: &Arc<str>) {
        if !is_reserved_client_id(client_id) {
            self.claims.offline.add(client_id);
        }
    }

    fn session_ended(&self, client_id: &Arc<str>, is_persistent: bool) {
        if client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
            return;
        }
        // The client may have a new session, if its persistent session was replaced by a clean one.
        self.release_if_unused(client_id);
        if is_persistent && let Some(client) = self.directory.client_hash(client_id) {
            self.placer.end_unused_entry(client_id, client);
        }
    }

    fn client_connected(
        &self,
        client_id: &Arc<str>,
        will: Option<Will>,
        identity: Option<Arc<str>>,
    ) -> Option<Arc<PendingAcks>> {
        self.wills
            .register_will_on_connect(client_id, will, identity)
    }

    fn publish_will(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        will: &Will,
        earlier_messages: Option<Arc<PendingAcks>>,
    ) {
        self.wills
            .start_publishing_will(client_id, publisher, will, earlier_messages);
    }

    fn discard_will(&self, client_id: &Arc<str>) {
        self.wills.discard_will_unless_due(client_id);
    }

    fn save_presence(&self, client_id: &Arc<str>, record: &[u8]) -> Option<Arc<PendingAcks>> {
        self.wills.save_presence(client_id, record)
    }

    fn discard_presence_record(&self, client_id: &Arc<str>) {
        self.wills.discard_presence_record(client_id);
    }

    fn publish_disconnect(
        &self,
        client_id: &Arc<str>,
        publisher: SessionId,
        record: &[u8],
        earlier_messages: Option<Arc<PendingAcks>>,
    ) {
        self.wills.start_publishing_disconnect_event(
            client_id,
            publisher,
            record,
            earlier_messages,
        );
    }

    fn is_about_to_publish_disconnect_event(&self, client_id: &str) -> bool {
        self.wills.is_about_to_publish_disconnect_event(client_id)
    }

    fn is_ready(&self) -> bool {
        self.not_ready_reason().is_none()
    }

    fn pending_acks_of_earlier_connections(&self, client_id: &str) -> Option<Arc<PendingAcks>> {
        // A will is only published after the earlier messages of its client.
        let wills = self.wills.pending_will_removal_acks(client_id);
        wills.or_else(|| {
            self.routing
                .links
                .reconnects
                .wait_for_earlier_messages(client_id)
        })
    }

    fn awaits_earlier_queues(&self) -> bool {
        self.routing.links.earlier_queues.are_awaited()
    }

    fn wait_for_earlier_queues(&self) -> Option<Arc<PendingAcks>> {
        self.routing.links.earlier_queues.wait()
    }

    fn flush(&self) -> ports::Flush<'_> {
        Box::pin(async move {
            if let Some(router) = self.router.upgrade() {
                self.wait_until_delivered(&router).await;
            }
        })
    }

    fn total_and_live_node_counts(&self) -> (u64, u64) {
        let links = self.routing.links.load();
        let up = links.values().filter(|link| link.is_up()).count();
        (links.len() as u64 + 1, up as u64 + 1)
    }

    fn remote_members(&self, subscription: &str) -> RemoteMembers {
        self.routing.groups.availability(subscription)
    }

    fn remote_counts(&self, subscription: &str) -> MemberCounts {
        let group = self.routing.groups.get(subscription);
        group.map_or_else(MemberCounts::default, |it| self.routing.groups.counts(&it))
    }

    fn announce_members(&self, groups: &[(&str, MemberCounts)]) {
        for part in groups.chunks(MAX_GROUPS_PER_FRAME) {
            self.broadcast(&encode_members(part));
        }
    }

    fn wake_on_barrier(&self, barrier: Barrier, waker: &Waker) -> bool {
        self.interests.acknowledged.wake_at(barrier.0, waker)
    }

    fn node_name(&self, store: u16) -> Option<String> {
        self.directory.node_name(store)
    }
}

//! The router's part in a cluster: its links, and the limits that nodes set for each other's publishers.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use dunlin_session::SessionId;
use dunlin_topic::TopicFilter;

use super::Router;
use crate::partitions::Partition;
use crate::ports::{Barrier, Cluster, WorkerLinks};
use crate::queues::overflow::QueueFillLevel;
use crate::queues::refused::RefusedFilter;

impl Router {
    /// Makes this router part of a cluster. Must be called before clients connect. Only the first call has an effect.
    pub fn join_cluster(&self, cluster: Arc<dyn Cluster>) {
        if self.subscriptions.join_cluster(cluster) {
            self.retained.lock().join_cluster();
            self.tenants().set_awaits_reports(true);
        }
    }

    /// Returns the interface to the other nodes, or `None` outside a cluster.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.subscriptions.cluster()
    }

    /// Makes the current thread, which is the worker with this number, run its own connections to other nodes. Returns
    /// `None` outside a cluster.
    ///
    /// # Errors
    /// The sockets for the connections cannot be created.
    pub fn attach_worker(&self, worker: u16) -> std::io::Result<Option<WorkerLinks>> {
        let attached = self.cluster().map(|cluster| cluster.attach_worker(worker));
        attached.transpose()
    }

    /// Wakes `waker` once all other nodes have applied this node's announcements of subscriptions up to `barrier`.
    /// Returns `false`, and doesn't wake it, if they already have.
    pub fn wake_on_barrier(&self, barrier: Barrier, waker: &Waker) -> bool {
        let cluster = self.cluster();
        cluster.is_some_and(|cluster| cluster.wake_on_barrier(barrier, waker))
    }

    /// Pauses or resumes `publishers` at the request of another node. `level` says how full a subscriber's queue on
    /// that node is. While a publisher is paused, its QoS 1 and 2 messages wait if they go to other nodes. The pause
    /// ends after `duration`. A `level` of `None` means that the queue has space again, and ends the pause at once.
    pub fn pause_publishers(
        &self,
        publishers: &[SessionId],
        level: Option<QueueFillLevel>,
        duration: Duration,
    ) {
        let until = self.now().monotonic + duration;
        self.queues
            .paused
            .pause_or_resume_publishers(publishers, level, until);
    }

    /// Refuses messages above QoS 0 that match a filter and go to other nodes, for `duration`. Called because a queue
    /// on another node is full. With a partition, only its messages are refused.
    pub fn refuse_publishes_for_full_remote_queue(
        &self,
        filter: TopicFilter<'_>,
        partition: Option<Partition>,
        duration: Duration,
    ) {
        self.queues
            .refused
            .add(filter, partition, self.now().monotonic + duration);
    }

    /// Returns the filters that other nodes must [refuse](Router::refuse_publishes_for_full_remote_queue), because a
    /// queue on this node is full.
    pub fn refused_filters(&self) -> Vec<RefusedFilter> {
        self.queues.capacity.refused_filters()
    }

    /// Waits until [`Router::refused_filters`] may have a new filter. Only one task may wait at a time.
    pub async fn wait_for_new_topic_filter_to_refuse(&self) {
        self.queues.capacity.refusing.added.notified().await;
    }
}

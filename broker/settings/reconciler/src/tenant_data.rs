//! Deletes the sessions and messages of a tenant in the whole cluster. Errors are clauses for the operator.
//!
//! The deletion itself publishes messages: ending connections cause events and states, and an empty message clears each
//! retained one. So it repeats its passes over all nodes until one finds nothing. Each pass ends with the delivery of
//! the messages that are on their way between nodes, so that the next pass finds them. If that delivery times out,
//! the pass continues, because the data that it deletes may be what fills the disk of the receiving node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::tenants::{DeletedMessages, TenantDeleted};
use dunlin_codec::{Qos, ReasonCode};
use dunlin_queues::{FeedId, Feeds, ManageError};
use dunlin_router::{Dispatch, Publication, Revocation, Router, Session, revoke_if};
use dunlin_topic::{TopicError, TopicFilter, TopicName, tenant};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::sessions;

/// Maximum number of deletion passes over all nodes. A deletion usually needs three.
const MAX_PASSES: usize = 8;
/// Pause between two deletion passes, in which messages that the deletion itself has published reach their queues and
/// streams.
const PAUSE_BETWEEN_PASSES: Duration = Duration::from_millis(300);
/// Time limit for a tenant's sessions to end and for moving queues and streams to arrive, and for each wait for the disk
/// or other nodes. Below the 30 s for which the requesting node waits.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Interval of the checks whether all sessions have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Name of the entry in `queues_and_streams` with which a node reports that it still has messages for other nodes.
/// Unlike a new field, an entry also makes a requesting node of the previous release repeat the pass.
const UNDELIVERED: &str = "the queues between nodes";

/// The data of a tenant that is no longer configured, as one node reaches it.
pub struct TenantData<'a> {
    pub name: &'a str,
    pub router: &'a Router,
    pub dispatch: &'a RefCell<Dispatch>,
    pub feeds: &'a Feeds,
}

/// Reason why the deletion of a tenant is incomplete. `E` is the error of a request to all nodes.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError<E> {
    #[error("{0}")]
    Node(E),
    #[error(transparent)]
    Erase(#[from] EraseError),
    #[error("messages are still on their way to another node")]
    Undelivered,
    #[error(
        "new messages keep arriving on its topics, from a bridge, a plugin or a client outside the tenants"
    )]
    NewMessages,
}

/// Reason why this node cannot finish its step in the deletion of a tenant.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    #[error("{0} sessions have not ended yet")]
    SessionsRemain(u64),
    #[error("{0}: {1}")]
    Feed(FeedId, ManageError),
    #[error("this node is still copying retained messages from other nodes")]
    CopyingRetained,
    #[error("another node has not confirmed the deletion of retained messages")]
    RetainedUnconfirmed,
    #[error(transparent)]
    Topic(#[from] TopicError),
    #[error("timeout while writing to data_dir")]
    DiskTimeout,
}

/// Result of one deletion pass over all nodes.
struct Pass {
    found: TenantDeleted,
    /// Whether all messages that were on their way between nodes have arrived.
    is_delivered: bool,
}

impl TenantData<'_> {
    /// Deletes sessions and messages, until a pass finds none. `erase_on_all_nodes` has each node run
    /// [`erase_on_this_node`](Self::erase_on_this_node), and returns the results.
    ///
    /// # Errors
    /// A node has failed or doesn't take its messages, or new messages keep arriving.
    pub async fn delete<E>(
        &self,
        erase_on_all_nodes: impl AsyncFn() -> Result<Vec<TenantDeleted>, E>,
    ) -> Result<TenantDeleted, DeleteError<E>> {
        let parts = erase_on_all_nodes().await.map_err(DeleteError::Node)?;
        let first = self.complete_pass(parts).await?;
        let mut total = first.found;
        let mut was_delivered = first.is_delivered;
        let mut has_timed_out = !first.is_delivered;
        for _ in 1..MAX_PASSES {
            sleep(PAUSE_BETWEEN_PASSES).await;
            let parts = erase_on_all_nodes().await.map_err(DeleteError::Node)?;
            // Don't count the messages that repeated passes find in queues and streams. Most are not the tenant's data,
            // but the disconnect events and empty retained messages that the previous pass has caused.
            let pass = self.complete_pass(parts).await?;
            total.sessions += pass.found.sessions;
            total.retained_messages += pass.found.retained_messages;
            // An empty pass only counts after a complete delivery, because it misses messages that are on their way.
            if was_delivered && pass.is_delivered && is_empty(&pass.found) {
                return Ok(total);
            }
            if !pass.is_delivered {
                // The operator waits, so only one delivery may time out.
                if has_timed_out {
                    return Err(DeleteError::Undelivered);
                }
                has_timed_out = true;
            }
            was_delivered = pass.is_delivered;
        }
        Err(DeleteError::NewMessages)
    }

    /// Ends the sessions on this node, deletes the messages in its queues and streams, and waits until the other nodes
    /// have its messages for them. A timeout of that wait is part of the result.
    ///
    /// # Errors
    /// A session doesn't end, or a queue or stream stays unavailable.
    pub async fn erase_on_this_node(&self) -> Result<TenantDeleted, EraseError> {
        // One deadline for all steps, so that this node replies while the requesting node still waits.
        let deadline = Instant::now() + TIMEOUT;
        let sessions = self.end_sessions(deadline).await?;
        let mut stored = Vec::from_iter(self.feeds.stored());
        stored.extend(self.feeds.remote_systems_with_dead_letters().await);
        let mut queues_and_streams = self.erase_in_feeds(&stored, deadline).await?;
        // The wait comes last, because a node with a full disk only takes messages after it has deleted some.
        if !self.wait_until_delivered(deadline).await {
            queues_and_streams.push(DeletedMessages {
                name: UNDELIVERED.into(),
                messages: 1,
            });
        }
        Ok(TenantDeleted {
            sessions,
            queues_and_streams,
            ..TenantDeleted::default()
        })
    }

    /// Waits until the deletions on this node are durable.
    ///
    /// # Errors
    /// The disk is too slow.
    pub async fn commit(&self) -> Result<(), EraseError> {
        let committed = self
            .router
            .commit_now(self.router.last_recorded_log_position());
        timeout(TIMEOUT, committed)
            .await
            .map_err(|_| EraseError::DiskTimeout)
    }

    /// Adds up the results of all nodes, and deletes what belongs to no single node.
    async fn complete_pass(&self, parts: Vec<TenantDeleted>) -> Result<Pass, EraseError> {
        let mut total = TenantDeleted::default();
        let mut feeds = BTreeMap::<String, u64>::new();
        for part in parts {
            total.sessions += part.sessions;
            // Every node has a copy of all manual bans, so don't sum the counts.
            total.bans = total.bans.max(part.bans);
            for feed in part.queues_and_streams {
                *feeds.entry(feed.name).or_default() += feed.messages;
            }
        }
        let have_nodes_delivered = feeds.remove(UNDELIVERED).is_none();
        let deadline = Instant::now() + TIMEOUT;
        // A queue or stream that is moving between nodes can be missing from all replies, so check each declared one.
        let mut declared = Vec::new();
        for feed in self.feeds.catalog().values() {
            if self.router.supports_feeds()
                && (feed.partitioning.is_partitioned() || !feeds.contains_key(&feed.id.to_string()))
            {
                declared.push(feed.id.clone());
            }
        }
        for erased in self.erase_in_feeds(&declared, deadline).await? {
            *feeds.entry(erased.name).or_default() += erased.messages;
        }
        let feeds = feeds
            .into_iter()
            .map(|(name, messages)| DeletedMessages { name, messages });
        total.queues_and_streams = feeds.collect();
        total.retained_messages = self.clear_retained_messages().await?;
        let is_delivered =
            have_nodes_delivered && self.wait_until_delivered(Instant::now() + TIMEOUT).await;
        Ok(Pass {
            found: total,
            is_delivered,
        })
    }

    /// Waits until the other nodes have all messages that were published on this node so far. Returns `false` if
    /// `deadline` passes first.
    async fn wait_until_delivered(&self, deadline: Instant) -> bool {
        let Some(cluster) = self.router.cluster() else {
            return true;
        };
        timeout_at(deadline, cluster.flush()).await.is_ok()
    }

    /// Deletes the messages and dead letters of the tenant in queues and streams on any node. Waits until `deadline` for
    /// partitions that are moving.
    async fn erase_in_feeds(
        &self,
        ids: &[FeedId],
        deadline: Instant,
    ) -> Result<Vec<DeletedMessages>, EraseError> {
        let counts = self
            .feeds
            .delete_messages_of_tenant(ids, self.name, deadline)
            .await
            .map_err(|(id, error)| EraseError::Feed(id, error))?;
        let deleted = counts.into_iter().map(|(id, messages)| DeletedMessages {
            name: id.to_string(),
            messages,
        });
        Ok(deleted.collect())
    }

    /// Clears the retained messages of the tenant on all nodes, and returns their number.
    async fn clear_retained_messages(&self) -> Result<u64, EraseError> {
        // Scan the topics of all tenants, because no narrower filter matches all topics that start with `$tenant/NAME:$`.
        let filter = format!("{}#", tenant::PREFIX);
        let filter = TopicFilter::new(&filter)?;
        if let Some(fetch) = self.router.fetch_retained(filter) {
            let fetched = timeout(TIMEOUT, fetch).await;
            fetched.map_err(|_| EraseError::CopyingRetained)?;
        }
        let mut cleared = 0;
        let mut from = None;
        loop {
            let page = self.router.scan_retained(filter, from.as_ref());
            for (_, message) in &page.matches {
                if tenant::of(message.topic()) == Some(self.name) {
                    self.clear(message.topic()).await?;
                    cleared += 1;
                }
            }
            from = page.next;
            if from.is_none() {
                break;
            }
            yield_now().await;
        }
        let acks = self.dispatch.borrow_mut().request_all_acks();
        self.dispatch.borrow_mut().flush();
        if let Some(acks) = acks {
            let confirmed = timeout(TIMEOUT, acks.wait()).await;
            confirmed.map_err(|_| EraseError::RetainedUnconfirmed)?;
        }
        self.commit().await?;
        Ok(cleared)
    }

    /// Ends the sessions of the tenant without their wills, and returns their number.
    async fn end_sessions(&self, deadline: Instant) -> Result<u64, EraseError> {
        let router = self.router;
        let mut ended = 0;
        loop {
            let mut left = 0;
            let revoke = |session: Arc<Session>| {
                if tenant::of(&session.client_id) == Some(self.name) {
                    left += 1;
                    let cause = "tenant deleted by the operator";
                    revoke_if(
                        router,
                        &session,
                        ReasonCode::AdministrativeAction,
                        cause,
                        |_| Some(Revocation::Session),
                    );
                }
            };
            sessions::for_each(router, revoke).await;
            ended = ended.max(left);
            if left == 0 {
                return Ok(ended);
            }
            if Instant::now() >= deadline {
                return Err(EraseError::SessionsRemain(left));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Clears a retained message. Publishes with QoS 0, so that a full queue cannot refuse the empty message.
    async fn clear(&self, topic: &str) -> Result<(), EraseError> {
        let topic = TopicName::new_bounded(topic, usize::MAX)?;
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let empty = Publication::from_server(topic, Qos::AtMostOnce, true, &[]);
            let published = self.dispatch.borrow_mut().publish(empty);
            self.dispatch.borrow_mut().flush();
            if let Ok(published) = published {
                published.wait_until_queued_for_all().await;
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(EraseError::DiskTimeout)
    }
}

fn is_empty(found: &TenantDeleted) -> bool {
    let has_messages = found
        .queues_and_streams
        .iter()
        .any(|feed| feed.messages > 0);
    found.sessions == 0 && found.retained_messages == 0 && !has_messages
}

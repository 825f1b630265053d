//! Handle with which all threads reach the queues and streams of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use dunlin_router::{FeedSession, Router};
use dunlin_topic::{SubscriptionBuf, TopicName};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;

use crate::definition::{Catalog, Definition, FeedId};
use crate::failures::{FailedDelivery, FailureObserver};
use crate::link::{Link, Peer, Request};
use crate::memory::FeedMemory;
use crate::remote;
use crate::threads::Threads;

/// Handle with which the threads of a node declare, consume and manage queues and streams. Clones share the state.
/// Requests get no response until [`supervise`](crate::supervise) runs.
#[derive(Clone)]
pub struct Feeds(pub(crate) Arc<FeedsState>);

pub(crate) struct FeedsState {
    /// Definitions as they were declared. Locked while `catalog` changes.
    requested: Mutex<Catalog>,
    /// Feeds that have lost their definition while this process ran. It only grows by feeds in `followed`, and each
    /// declaration drops those that have left.
    removed: Mutex<BTreeSet<FeedId>>,
    /// Definitions with the partitionings of their stored messages.
    catalog: ArcSwap<Catalog>,
    router: OnceLock<Weak<Router>>,
    pub memory: OnceLock<Arc<FeedMemory>>,
    pub threads: Threads,
    pub declared: watch::Sender<Arc<Catalog>>,
    /// Topics that the host of each declared feed has last confirmed.
    pub confirmed: watch::Sender<BTreeMap<FeedId, Vec<SubscriptionBuf>>>,
    /// Queues and streams that this node serves. Each value is the channel that passes new requests of consumers and
    /// operators to the task that serves the queue or stream.
    pub hosts: Mutex<BTreeMap<FeedId, UnboundedSender<Peer>>>,
    /// Queues, streams and partitions that this node serves, or would serve if it got their sessions.
    pub followed: Mutex<BTreeSet<FeedId>>,
    /// Hosts of the dead letters that remote systems have on this node.
    pub dead_letter_hosts: Mutex<BTreeMap<FeedId, DeadLetterHost>>,
    pub failures: FailureObserver,
    /// Channel that passes new requests of consumers and operators to the supervisor, which forwards each one to the
    /// task or node that serves its queue or stream. It holds at most one entry for each consumer or management
    /// request.
    links: UnboundedSender<(FeedId, Peer)>,
    pub new_links: Mutex<Option<UnboundedReceiver<(FeedId, Peer)>>>,
}

/// Address of the task that serves the dead letters of a remote system.
pub(crate) struct DeadLetterHost {
    pub links: UnboundedSender<Peer>,
    /// Session with the dead letters, while it can neither move nor end.
    pub session: Option<FeedSession>,
    /// Number of dead letters that this host has stored.
    pub stored: u64,
}

impl Default for Feeds {
    fn default() -> Self {
        let (links, new_links) = unbounded_channel();
        Feeds(Arc::new(FeedsState {
            requested: Mutex::default(),
            removed: Mutex::default(),
            catalog: ArcSwap::default(),
            router: OnceLock::new(),
            memory: OnceLock::new(),
            threads: Threads::default(),
            declared: watch::Sender::default(),
            confirmed: watch::Sender::default(),
            hosts: Mutex::default(),
            followed: Mutex::default(),
            dead_letter_hosts: Mutex::default(),
            failures: FailureObserver::default(),
            links,
            new_links: Mutex::new(Some(new_links)),
        }))
    }
}

impl FeedsState {
    /// Passes a link to the supervisor, which finds its host.
    pub fn route(&self, id: &FeedId, peer: Peer) {
        // Sending fails only at shutdown, and then ends the link.
        let _ = self.links.send((id.clone(), peer));
    }

    /// Passes a new link to the host of a feed on this node. Returns `false`, and ends the link, if there is no host.
    fn send_to_host(&self, id: &FeedId, peer: Peer) -> bool {
        if id.is_remote_system() {
            // Such hosts start on demand.
            self.route(id, peer);
            return true;
        }
        let hosts = self.hosts.lock();
        let Some(host) = hosts.get(id) else {
            return false;
        };
        host.send(peer).is_ok()
    }
}

/// Methods that declare queues and streams, and open links to them.
impl Feeds {
    /// Replaces the definitions. A feed that loses its definition takes no more messages, and keeps those that it has.
    pub fn declare(&self, catalog: Catalog) {
        let followed = BTreeSet::from_iter(self.0.followed.lock().iter().map(FeedId::whole));
        {
            let mut requested = self.0.requested.lock();
            let mut removed = self.0.removed.lock();
            removed.extend(requested.keys().cloned());
            removed.retain(|id| followed.contains(id) && !catalog.contains_key(id));
            *requested = catalog;
        }
        self.apply_stored_partitionings();
    }

    /// Returns whether this process has had a definition of a queue, stream or partition, which was then removed.
    pub(crate) fn was_removed(&self, id: &FeedId) -> bool {
        self.0.removed.lock().contains(&id.whole())
    }

    /// Sets the router in which stored partitions are looked up.
    pub(crate) fn attach(&self, router: &Arc<Router>) {
        self.0.router.get_or_init(|| Arc::downgrade(router));
        self.apply_stored_partitionings();
    }

    pub(crate) fn router(&self) -> Option<Arc<Router>> {
        self.0.router.get()?.upgrade()
    }

    /// Puts the declared definitions into effect, except for changes to the partitioning of existing feeds.
    pub(crate) fn apply_stored_partitionings(&self) {
        let requested = self.0.requested.lock();
        let mut catalog = requested.clone();
        for (id, definition) in &mut catalog {
            let stored = self
                .router()
                .and_then(|router| router.stored_partitioning(&id.client_id()));
            if let Some(stored) = stored
                && stored != definition.partitioning
            {
                *definition = Arc::new(definition.with_partitioning(stored));
            }
        }
        if **self.0.catalog.load() != catalog {
            let catalog = Arc::new(catalog);
            self.0.catalog.store(catalog.clone());
            self.0.declared.send_replace(catalog);
        }
    }

    /// Returns the current definitions.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalog.load_full()
    }

    /// Returns the definition that applies to the session of a queue, stream or partition.
    pub fn definition_of(&self, id: &FeedId) -> Option<Arc<Definition>> {
        let definition = self.0.catalog.load().get(&id.whole())?.clone();
        (definition.partitioning == *id.partitioning()).then_some(definition)
    }

    pub fn has_definitions(&self) -> bool {
        !self.0.catalog.load().is_empty()
    }

    /// Waits until the declared queues and streams that `is_wanted` selects have subscribed to all their topics on all
    /// nodes. A new topic isn't confirmed while the node of its queue or stream is down, so the caller must limit the
    /// time.
    pub async fn wait_until_open(&self, is_wanted: impl Fn(&FeedId) -> bool) {
        let are_open = |confirmed: &BTreeMap<FeedId, Vec<SubscriptionBuf>>| {
            let catalog = self.0.catalog.load();
            let mut wanted = catalog.values().filter(|feed| is_wanted(&feed.id));
            wanted.all(|feed| {
                confirmed
                    .get(&feed.id)
                    .is_some_and(|known| feed.topics.iter().all(|topic| known.contains(topic)))
            })
        };
        // This can't fail, because `self` has the sender.
        let _ = self.0.confirmed.subscribe().wait_for(are_open).await;
    }

    /// Passes each failed delivery of the queues on this node to `observer`, which must not block. Call it at most once.
    pub fn observe_failures(&self, observer: impl Fn(FailedDelivery<'_>) + Send + Sync + 'static) {
        self.0.failures.set(Box::new(observer));
    }

    /// Returns the queues and streams that store messages with this topic. A queue or stream only counts once its
    /// subscription to the topic is known to be active on all nodes.
    pub fn feeds_subscribed_to(&self, topic: TopicName<'_>) -> Vec<FeedId> {
        let confirmed = self.0.confirmed.borrow();
        let takes = |filter: &SubscriptionBuf| filter.as_subscription().filter.matches(topic);
        let taking = confirmed
            .iter()
            .filter(|(_, filters)| filters.iter().any(takes));
        taking.map(|(id, _)| id.clone()).collect()
    }

    /// Opens a link to the host of a feed, on whichever node it runs. The link waits while there is no host.
    /// Only [`Request::Consume`] can address all partitions at once.
    pub fn link(&self, id: &FeedId, request: Request) -> Link {
        let (link, peer) = Link::new(request);
        self.0.route(id, peer);
        link
    }

    /// Serves a stream that another node has opened with [`Placement::connect`](crate::Placement::connect).
    pub async fn serve(&self, router: &Router, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let Ok((id, request)) = remote::receive::<(FeedId, Request)>(router, &mut stream).await
        else {
            return;
        };
        let (link, peer) = Link::new(request);
        let peer = Peer {
            is_local: false,
            ..peer
        };
        let is_hosted = self.0.send_to_host(&id, peer);
        if is_hosted {
            let (mut offers, answers) = link.into_parts();
            remote::forward_frames(router, stream, &mut offers, &answers).await;
        }
    }

    /// Returns the feeds and partitions that have a session on this node. Unlike [`Feeds::hosted`], this includes those that
    /// are stopped for a move.
    pub fn stored(&self) -> BTreeSet<FeedId> {
        let mut ids = self.0.followed.lock().clone();
        let router = self.router();
        let session = |id: &FeedId| router.as_ref()?.session(&id.client_id());
        ids.retain(|id| session(id).is_some());
        ids
    }

    /// Returns the feeds and partitions that this node serves, including those that are no longer declared.
    pub fn hosted(&self) -> BTreeSet<FeedId> {
        self.0.hosts.lock().keys().cloned().collect()
    }
}

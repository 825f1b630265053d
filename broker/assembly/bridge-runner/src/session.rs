//! Sessions of remote systems in this broker.

use std::error::Error;
use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use dunlin_bridge::{LocalBroker, MessageError, PendingCommit, TransitMessage};
use dunlin_codec::{
    Connect, Disconnect, Packet, Qos, RetainHandling, SubscriptionOptions, Version, encode,
};
use dunlin_config::remote_systems::local_client_id;
use dunlin_connection::{BRIDGE_CLIENT_ID_PREFIX, is_reserved_client_id};
use dunlin_metrics::WorkerCounters;
use dunlin_os::socket::LocalStream;
use dunlin_plugin_loader::births::SparkplugBirthCache;
use dunlin_queues::{FeedId, Feeds};
use dunlin_reconciler::sessions;
use dunlin_router::{
    MemoryPressure, Partition, Partitioning, Publication, Router, Session, SubscribeOutcome,
    SubscribeRequest,
};
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_session::Message;
use dunlin_topic::{LEVELS_CEILING, MountPoint, SubscriptionBuf, TopicName};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::internal_connections::Connector;

/// Timeout for ending a session.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Start of the topic filter that stores [`LocalBroker::relay_mark`]. Release 0.5.0, which doesn't relay QoS 2 exchanges,
/// removes the subscription like any other that isn't configured.
const RELAY_MARK_PREFIX: &str = "$bridge/qos-2/";

/// Returns the names of all remote systems that have a session in this broker.
pub async fn systems_with_sessions(router: &Router) -> Vec<String> {
    let mut names = Vec::new();
    sessions::for_each_loaded(router, |session| {
        let name = session.client_id.strip_prefix(BRIDGE_CLIENT_ID_PREFIX);
        names.extend(name.map(str::to_owned));
    })
    .await;
    names
}

/// Returns whether the remote system of a session has sessions with another partitioning, which take precedence.
pub fn has_other_partitioning(router: &Router, client_id: &str) -> bool {
    let partition = Partition::from_client_id(client_id);
    let own = partition
        .as_ref()
        .map_or(&Partitioning::NONE, Partition::partitioning);
    let stored = router.stored_partitioning(Partition::strip_from(client_id));
    stored.is_some_and(|stored| stored != *own)
}

/// Handle through which a remote system uses its session in this broker.
pub struct SystemSession {
    client_id: String,
    router: Arc<Router>,
    feeds: Feeds,
    dead_letters: FeedId,
    counters: OnceLock<Arc<WorkerCounters>>,
    births: Arc<SparkplugBirthCache>,
    connector: Arc<Connector>,
    /// Notified when the remote system has subscribed in this broker.
    subscribed: Mutex<Option<oneshot::Sender<()>>>,
    remote_client_id: Mutex<Option<String>>,
}

impl SystemSession {
    /// Creates the handle for the session of the remote system with this name.
    pub fn new(name: &str, router: Arc<Router>, feeds: Feeds, connector: Arc<Connector>) -> Self {
        SystemSession {
            client_id: local_client_id(name),
            births: SparkplugBirthCache::new(&router),
            router,
            feeds,
            dead_letters: FeedId::of_remote_system(name),
            counters: OnceLock::new(),
            connector,
            subscribed: Mutex::new(None),
            remote_client_id: Mutex::new(None),
        }
    }

    /// Returns the client ID of the session.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Sets the client ID on the remote broker for the next run of a bridge without a configured one.
    pub fn set_remote_client_id(&self, id: String) {
        *self.remote_client_id.lock() = Some(id);
    }

    /// Returns whether the remote system already has sessions with another partitioning.
    pub fn has_other_partitioning(&self) -> bool {
        has_other_partitioning(&self.router, &self.client_id)
    }

    /// Returns a receiver that completes when the remote system has subscribed, or needn't be waited for.
    pub fn subscribed_signal(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *self.subscribed.lock() = Some(sender);
        receiver
    }

    /// Lets the broker's startup or reload continue without waiting until this remote system has subscribed. Call this
    /// if the system cannot start yet, for example because another node runs it.
    pub fn stop_delaying_startup(&self) {
        *self.subscribed.lock() = None;
    }

    /// Returns the number of messages of a remote system that has stopped. Returns `None` if none is queued, but some may
    /// be in flight, because the session isn't released in time.
    pub fn queued_messages(&self) -> Option<usize> {
        let deadline = Instant::now() + END_TIMEOUT;
        // The messages in flight only count once a connection or a move has released the session.
        let is_held = |it: &Session| it.is_connected() || it.is_moving();
        while let Some(session) = self.router.session(&self.client_id)
            && session.queue_len() == 0
            && is_held(&session)
        {
            if Instant::now() >= deadline {
                return None;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Some(self.router.pending_messages(&self.client_id))
    }

    /// Returns the number of dead letters that the remote system has on this node.
    pub fn dead_letters(&self) -> usize {
        let session = self.router.session(&self.dead_letters.client_id());
        session.map_or(0, |session| session.queue_len())
    }

    fn counters(&self) -> &Arc<WorkerCounters> {
        self.counters
            .get_or_init(|| self.router.metrics().register_thread())
    }

    /// Removes all subscriptions of the session, and keeps its messages.
    pub fn unsubscribe(&self) {
        let Some(session) = self.router.session(&self.client_id) else {
            return;
        };
        for subscription in self.router.subscriptions_of(&session) {
            self.router
                .unsubscribe(&session, &subscription, self.counters());
        }
    }

    /// Ends the session by connecting with a clean start and no session expiry.
    ///
    /// # Errors
    /// The system has no sockets left, or the broker does not respond in time.
    pub fn end(&self) -> io::Result<()> {
        if self.router.session(&self.client_id).is_none() {
            return Ok(());
        }
        let connect = Packet::Connect(Connect {
            version: Version::Mqtt5,
            client_id: &self.client_id,
            clean_start: true,
            ..Connect::default()
        });
        let mut bytes = Vec::new();
        for packet in [connect, Packet::Disconnect(Disconnect::default())] {
            encode(&packet, Version::Mqtt5, &mut bytes).map_err(io::Error::other)?;
        }
        let mut stream = self.connector.open()?;
        stream.set_read_timeout(Some(END_TIMEOUT))?;
        stream.write_all(&bytes)?;
        io::copy(&mut stream, &mut io::sink()).map(drop)
    }
}

impl LocalBroker for SystemSession {
    fn connect(&self) -> io::Result<LocalStream> {
        self.connector.open()
    }

    fn client_id_of_partition(&self) -> Option<String> {
        Partition::from_client_id(&self.client_id).map(|_| self.client_id.clone())
    }

    fn remote_client_id(&self) -> Option<String> {
        self.remote_client_id.lock().clone()
    }

    fn subscriptions(&self) -> Vec<String> {
        let session = self.router.session(&self.client_id);
        let filters = session.map(|session| self.router.subscriptions_of(&session));
        let filters = filters.unwrap_or_default().into_iter();
        let filters = filters.filter(|filter| !filter.as_str().starts_with(RELAY_MARK_PREFIX));
        filters.map(|filter| filter.to_string()).collect()
    }

    fn relay_mark(&self) -> Option<u64> {
        let session = self.router.session(&self.client_id)?;
        let filters = self.router.subscriptions_of(&session);
        filters.iter().find_map(|filter| {
            filter
                .as_str()
                .strip_prefix(RELAY_MARK_PREFIX)?
                .parse()
                .ok()
        })
    }

    fn set_relay_mark(&self, mark: Option<u64>) {
        let Some(session) = self.router.session(&self.client_id) else {
            return;
        };
        for filter in self.router.subscriptions_of(&session) {
            if filter.as_str().starts_with(RELAY_MARK_PREFIX) {
                self.router.unsubscribe(&session, &filter, self.counters());
            }
        }
        let Some(mark) = mark else {
            return;
        };
        let filter = format!("{RELAY_MARK_PREFIX}{mark}");
        // The access rules can't refuse the mark, but apply to each message that somebody publishes on its topic.
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(filter.as_str())
                .expect("a number is a valid topic level"),
            options: SubscriptionOptions {
                retain_handling: RetainHandling::DoNotSend,
                ..SubscriptionOptions::default()
            },
            identifier: None,
            unchecked: true,
        };
        let outcome = self.router.subscribe(&session, request, self.counters());
        if matches!(outcome, SubscribeOutcome::LimitReached) {
            tracing::warn!(
                client_id = self.client_id.as_str(),
                "bridge cannot mark its session because limits.subscriptions is reached, so a crash can repeat QoS 2 messages"
            );
        }
    }

    fn set_accepts_qos_0_and_count_refused(&self, accepts: bool) -> u32 {
        let session = self.router.session(&self.client_id);
        session.map_or(0, |session| {
            session.set_accepts_qos_0_and_count_refused(accepts)
        })
    }

    fn on_subscribed(&self) {
        if let Some(subscribed) = self.subscribed.lock().take() {
            // Sending fails if the receiver was dropped.
            let _ = subscribed.send(());
        }
    }

    fn may_serve(&self) -> bool {
        self.router.may_serve(self.router.now().monotonic)
    }

    fn has_memory_pressure(&self) -> bool {
        self.router.memory_pressure() > MemoryPressure::Normal
    }

    fn commit(&self) -> PendingCommit {
        let (router, recorded) = (
            self.router.clone(),
            self.router.last_recorded_log_position(),
        );
        Box::pin(async move { router.commit_now(recorded).await })
    }

    fn keeps_dead_letters(&self) -> bool {
        self.router.supports_feeds()
    }

    fn store_dead_letter(
        &self,
        message: &Message,
        reason: &str,
        is_incoming: bool,
    ) -> Result<(), Box<dyn Error>> {
        let id = &self.dead_letters;
        self.feeds
            .store_dead_letter(id, message, reason, is_incoming)?;
        Ok(())
    }

    fn has_stored_subscriber(&self, topic: &str) -> bool {
        let Ok(topic) = TopicName::new_bounded(topic, LEVELS_CEILING) else {
            return false;
        };
        let publication = Publication::from_server(topic, Qos::AtLeastOnce, false, b"-");
        let mut dispatch = self.router.dispatch(None, self.counters().clone());
        // Routes don't say whether a subscriber on another node may read the message, and a shared subscription may choose
        // another member than the plan.
        let plan = dispatch.plan(&publication);
        plan.sessions.iter().any(|planned| {
            let session = self.router.session(&planned.client_id);
            !is_reserved_client_id(&planned.client_id)
                && planned.qos > Some(Qos::AtMostOnce)
                && !planned.queue.is_full
                && session.is_some_and(|session| session.is_stored())
        })
    }

    fn mount_point_of(&self, topic: &str) -> MountPoint {
        self.connector.mount_point_of(topic)
    }

    fn birth(&self, topic: &str) -> Option<LazyBirth> {
        self.births.for_topic(topic)
    }

    fn check_publish(&self, message: &TransitMessage) -> Result<(), MessageError> {
        let options = self.connector.options();
        if message.payload.len() > options.maximum_payload_bytes {
            return Err(MessageError::PayloadSize);
        }
        // Check the topic and the response topic here, because the broker would close the connection if one is invalid.
        let check = |topic| options.check_message(Qos::AtMostOnce, false, topic);
        check(&message.topic).map_err(MessageError::Topic)?;
        if let Some(topic) = message.properties.as_properties().response_topic() {
            check(topic).map_err(MessageError::ResponseTopic)?;
        }
        Ok(())
    }
}

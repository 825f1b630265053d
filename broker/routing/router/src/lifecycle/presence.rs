//! Publication of the events and the retained state of a connection. Decision 075 explains the design.
//!
//! A connection goes through these steps:
//!
//! 1. `report_offline_if_connection_node_failed` reports the end of an earlier connection that no running node knows.
//! 2. `prepare_connect_record` saves a backup of the connection's record on another node.
//! 3. `report_online` publishes the state "online".
//! 4. `report_connect` publishes the connect event.
//! 5. `save` updates the backup.
//! 6. `report_disconnect` makes the disconnect event due, like a will.
//! 7. `publish_disconnect` publishes the disconnect event.
//! 8. `publish_state` publishes the state "offline".
//!
//! The state "online" is on all disks before the connect event is published, and stays until the disconnect event is
//! durable. A crash between two steps can therefore repeat a disconnect, but not lose it. The messages that rules
//! derive are published within that time, too.
//!
//! If no backup survives, the client's next connection or a slow scan ends the retained state. The scan skips client
//! IDs that have an owner, so a node whose claim hasn't led to a connection checks that client itself. A connect that
//! may not be durable is repeated before its disconnect.

use std::cell::RefCell;
use std::iter::{once, repeat};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_topic::{Cursor, TopicFilter, TopicName};

use crate::lifecycle::repeated_events::RepeatFilter;
use crate::ports::{Commit, PendingAcks};
use crate::presence::details::EventDetails;
use crate::presence::record::{NODE_DOWN, PresenceRecord, SEQS_PER_MILLISECOND};
use crate::presence::rules::EventRules;
use crate::presence::topics;
use crate::publication::Origin;
use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::session::Session;

/// Operations on the presence (online or offline state) of clients that publish no message, and so need no
/// [`Dispatch`].
pub struct Presence<'r>(pub &'r Router);

impl Presence<'_> {
    /// Sets whether the listeners of this node report connects and disconnects.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.0
            .presence
            .is_enabled
            .store(is_enabled, Ordering::Relaxed);
    }

    /// Returns the flag that [`Presence::set_enabled`] sets.
    pub fn enabled_flag(&self) -> Arc<AtomicBool> {
        self.0.presence.is_enabled.clone()
    }

    /// Sets the time for which the state of an offline client is retained.
    pub fn set_lifetime(&self, lifetime: Duration) {
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX);
        self.0
            .presence
            .lifetime_seconds
            .store(seconds, Ordering::Relaxed);
    }

    /// Sets the rules that create additional messages from the connect and disconnect events and the online states of
    /// clients.
    pub fn set_rules(&self, rules: Arc<dyn EventRules>) {
        *self.0.presence.rules.lock() = Some(rules);
    }

    /// Sets whether a session store on another node may have states of clients that this node lacks.
    pub fn set_may_lack_states(&self, may_lack_states: bool) {
        self.0.retained.set_may_lack_states(may_lack_states);
    }

    /// Returns whether [`Presence::publish_late_disconnects`] has events to publish.
    pub fn has_late_disconnects(&self) -> bool {
        !self.0.retained.late_disconnects(1).is_empty()
    }

    /// Publishes the disconnect events of connections that a later connection of their client didn't know, and waits
    /// until the events are durable. No rules apply, because their results would be outdated.
    pub async fn publish_late_disconnects(&self, dispatch: &RefCell<Dispatch>) {
        const MAX_EVENTS_PER_STEP: usize = 256;
        let router = self.0;
        while self.has_late_disconnects() {
            let events = router.retained.late_disconnects(MAX_EVENTS_PER_STEP);
            let acks = dispatch.borrow_mut().publish_retained_events(&events);
            for acks in acks {
                acks.wait().await;
            }
            router.commit_now(router.last_recorded_log_position()).await;
            router.retained.remove_late_disconnects(&events);
            tokio::task::yield_now().await;
        }
    }

    /// Sets the time and sequence number in the record of a new connection, and saves a backup of the record on another
    /// node. Returns the confirmations that [`Dispatch::report_online`] must wait for.
    pub fn prepare_connect_record(
        &self,
        session: &Session,
        record: &mut PresenceRecord,
    ) -> Option<Arc<PendingAcks>> {
        let previous = self
            .state_of(&session.client_id)
            .and_then(|state| PresenceRecord::decode(state.payload()));
        let now_ms = self.0.system_ms();
        record.connected_at = previous
            .as_ref()
            .map_or(now_ms, |previous| previous.timestamp_for_next_event(now_ms));
        record.ts = record.connected_at;
        record.connected = true;
        record.previous_seq = self.0.retained.previous_seq(&session.client_id);
        // The current time is a lower bound for the sequence number, so that the numbers keep growing after the
        // client's retained state has expired. One number is skipped, because the previous connection's disconnect
        // event may still be published with it.
        record.seq = previous
            .map_or(0, |previous| previous.seq.saturating_add(2))
            .max(record.ts.saturating_mul(SEQS_PER_MILLISECOND));
        record.is_connect_pending = true;
        self.save(session, record)
    }

    /// Saves a backup of a connection's record on another node, replacing an earlier backup. Returns the confirmations.
    pub fn save(&self, session: &Session, record: &PresenceRecord) -> Option<Arc<PendingAcks>> {
        self.0
            .cluster()?
            .save_presence(&session.client_id, &record.encode())
    }

    /// Stops tracking a connection without publishing an event, because the connection moves to another node or was
    /// never reported.
    pub fn withdraw(&self, session: &Session) {
        self.0.presence.online.lock().remove(&session.client_id);
        if let Some(cluster) = self.0.cluster() {
            cluster.discard_presence_record(&session.client_id);
        }
    }

    /// Registers an open connection again, so that its end is reported with a disconnect event. Call it after
    /// [`Presence::withdraw`] was called for a move, here or on the connection's previous node. Returns `false`, and
    /// does nothing, if the client's retained presence state isn't "online".
    pub fn track_connection_again_if_online(&self, session: &Session) -> bool {
        let Some(state) = self.state_of(&session.client_id).filter(is_online) else {
            return false;
        };
        if let Some(cluster) = self.0.cluster() {
            cluster.save_presence(&session.client_id, state.payload());
        }
        self.remember_online_state_message(session, state);
        true
    }

    /// Returns whether the retained state of a client says "online" while the client has no connection to this node.
    pub fn is_online_without_local_connection(&self, client_id: &str) -> bool {
        let session = self.0.session(client_id);
        !session.is_some_and(|session| session.has_client())
            && self.state_of(client_id).as_ref().is_some_and(is_online)
    }

    fn state_of(&self, client_id: &str) -> Option<Message> {
        self.0
            .retained_message(TopicName::new(&topics::state_topic(client_id)).ok()?)
    }

    fn remember_online_state_message(&self, session: &Session, state: Message) {
        self.0.presence.is_used.store(true, Ordering::Relaxed);
        self.0
            .presence
            .online
            .lock()
            .insert(session.client_id.clone(), state);
    }
}

/// Disconnect event of a client, ready to be published.
enum PreparedDisconnect {
    /// Without a cluster: the messages to publish, ending with the retained "offline" state. They all go into one log,
    /// so they become durable in the order of the list.
    Local(Vec<Message>),
    /// In a cluster: the encoded [`PresenceRecord`] of the ended connection, from which the cluster later creates the
    /// disconnect event and the retained "offline" state.
    ByCluster(Vec<u8>),
}

impl Dispatch {
    /// Publishes the state "online". Returns the position in the store's log that [`Dispatch::report_connect`] must
    /// wait for. If the connection ends before `report_connect` is called, its connect event is published together with
    /// its disconnect event.
    pub fn report_online(&mut self, session: &Session, record: &PresenceRecord) -> Commit {
        debug_assert!(
            record.is_connect_pending,
            "the online state is published before the connect event"
        );
        let [_, pending] = self.presence_messages(record, session.id);
        Presence(self.router()).remember_online_state_message(session, pending);
        let [_, state] = self.presence_messages(&record.to_connect_record(), session.id);
        self.publish_state(&state)
    }

    /// Publishes a client's connect event. Returns the position in the store's log that CONNACK must wait for.
    pub fn report_connect(&mut self, session: &Session, record: &mut PresenceRecord) -> Commit {
        record.is_connect_pending = false;
        if self.router().cluster().is_some() {
            // The connection may move to another node. If that one fails, `RepeatFilter` must know that the subscribers
            // here need the disconnect.
            self.router().presence.seen.lock().add(record);
        }
        let (messages, state) = self.event_messages(record, session.id);
        let commit = self.publish_in_order(&messages, Origin::Untracked);
        let presence = Presence(self.router());
        // The retained state message is reused instead of a second copy, which saves memory for each connection.
        let retained = presence.state_of(&session.client_id);
        let retained = retained.filter(|retained| retained.payload() == state.payload());
        presence.remember_online_state_message(session, retained.unwrap_or(state));
        commit
    }

    /// Reports the end of a connection if its start was reported. `properties` are those of the client's
    /// DISCONNECT. Call it before [`Router::detach`].
    pub fn report_disconnect(
        &mut self,
        session: &Session,
        reason: &str,
        properties: Option<&EventDetails>,
    ) {
        if !self.router().presence.is_used.load(Ordering::Relaxed) {
            return;
        }
        let router = self.router().clone();
        let client_id = &session.client_id;
        let state = router.presence.online.lock().get(client_id).cloned();
        // `prepare_disconnect` applies the `EventRules`, which call plugins and can be slow. It therefore runs without
        // the lock on `online`, which every worker needs for every connect.
        let ending =
            state.and_then(|state| self.prepare_disconnect(session.id, &state, reason, properties));
        let mut online = router.presence.online.lock();
        let was_online = online.remove(client_id).is_some();
        if was_online && let Some(ending) = ending {
            self.publish_disconnect_event_messages(client_id, session.id, ending);
        }
    }

    /// Reports a client as offline if its state still says "online" because all nodes that knew its connection have
    /// failed. This node must own the client ID. `is_connecting` is set if the caller is the client's next connection.
    pub fn report_offline_if_connection_node_failed(
        &mut self,
        client_id: &Arc<str>,
        is_connecting: bool,
    ) {
        let router = self.router().clone();
        let online = router.presence.online.lock();
        if !online.contains_key(client_id)
            && (is_connecting
                || !router
                    .session(client_id)
                    .is_some_and(|session| session.has_client()))
            && !router
                .cluster()
                .is_some_and(|cluster| cluster.is_about_to_publish_disconnect_event(client_id))
            && let Some(state) = Presence(&router).state_of(client_id).filter(is_online)
            && let Some(ending) =
                self.prepare_disconnect(SessionId::SERVER, &state, NODE_DOWN, None)
        {
            self.publish_disconnect_event_messages(client_id, SessionId::SERVER, ending);
        }
    }

    /// Publishes the events that are the payloads of these messages. Returns the confirmations of other nodes.
    fn publish_retained_events(&mut self, retained: &[Message]) -> Vec<Arc<PendingAcks>> {
        let mut acks = Vec::new();
        for record in retained
            .iter()
            .filter_map(|message| PresenceRecord::decode(message.payload()))
        {
            let [event, _] = self.presence_messages(&record, SessionId::SERVER);
            self.publish_unless_repeated(&record, &[event]);
            acks.extend(self.take_pending_acks());
        }
        self.flush();
        acks
    }

    /// Publishes the disconnect event for a presence record that was given to
    /// [`Cluster::publish_disconnect`](crate::ports::Cluster::publish_disconnect), or saved as a backup by a node that
    /// has since failed. A backup still describes the open connection, so the disconnect event is derived from it.
    ///
    /// Returns the position in the store's log that must be committed before the event is safe, and the client's
    /// retained "offline" message, which the caller must publish after that commit.
    pub fn publish_disconnect(
        &mut self,
        record: &[u8],
        publisher: SessionId,
    ) -> Option<(Commit, Message)> {
        let Some(mut record) = PresenceRecord::decode(record) else {
            tracing::warn!(
                "cannot decode the presence record from another node, not publishing the client's disconnect event"
            );
            return None;
        };
        if record.connected {
            record = record.ended(NODE_DOWN, self.router().system_ms());
        }
        let mut connect_commit = Commit::default();
        if std::mem::take(&mut record.is_connect_pending) {
            (connect_commit, _) = self.publish_event_once(&record.to_connect_record(), publisher);
        }
        let (commit, state) = self.publish_event_once(&record, publisher);
        Some((commit.max(connect_commit), state))
    }

    /// Publishes the state of a client. Returns its position in the store's log.
    pub fn publish_state(&mut self, state: &Message) -> Commit {
        self.publish_in_order(std::slice::from_ref(state), Origin::Untracked)
    }

    /// Publishes an event, but not to subscribers on this node that already have it. Returns the event's position in
    /// the store's log, and the state message.
    fn publish_event_once(
        &mut self,
        record: &PresenceRecord,
        publisher: SessionId,
    ) -> (Commit, Message) {
        let (messages, state) = self.event_messages(record, publisher);
        (self.publish_unless_repeated(record, &messages), state)
    }

    /// Publishes the event for `record`, which is the first of `messages`, and then the other messages. Subscribers on
    /// this node that already have the event don't get it again.
    fn publish_unless_repeated(&mut self, record: &PresenceRecord, messages: &[Message]) -> Commit {
        let router = self.router().clone();
        let mut repeats = RepeatFilter::new(&router);
        let origin = if repeats.is_redundant_event(record) {
            Origin::Repeated
        } else {
            Origin::Untracked
        };
        self.publish_in_order(messages, origin)
    }

    /// Creates the disconnect event for a connection from its retained "online" message `state`.
    fn prepare_disconnect(
        &mut self,
        publisher: SessionId,
        state: &Message,
        reason: &str,
        properties: Option<&EventDetails>,
    ) -> Option<PreparedDisconnect> {
        let record = PresenceRecord::decode(state.payload())?;
        let mut record = record.ended(reason, self.router().system_ms());
        if let Some(properties) = properties {
            record.disconn_props = Some(properties.clone());
        }
        if self.router().cluster().is_some() {
            return Some(PreparedDisconnect::ByCluster(record.encode()));
        }
        let mut messages = Vec::new();
        if std::mem::take(&mut record.is_connect_pending) {
            (messages, _) = self.event_messages(&record.to_connect_record(), publisher);
        }
        let (disconnect, state) = self.event_messages(&record, publisher);
        messages.extend(disconnect);
        messages.push(state);
        Some(PreparedDisconnect::Local(messages))
    }

    fn publish_disconnect_event_messages(
        &mut self,
        client_id: &Arc<str>,
        publisher: SessionId,
        ending: PreparedDisconnect,
    ) {
        match ending {
            PreparedDisconnect::Local(messages) => {
                self.publish_in_order(&messages, Origin::Untracked);
            }
            PreparedDisconnect::ByCluster(record) => {
                // Another thread publishes the event, and must not overtake the client's messages.
                self.flush_mailboxes();
                let acks = self.request_all_acks();
                if let Some(cluster) = self.router().cluster() {
                    cluster.publish_disconnect(client_id, publisher, &record, acks);
                }
            }
        }
    }

    /// Returns two values for a presence record. The first is the connect or disconnect event, followed by the messages
    /// that the [`EventRules`] create. The second is the retained message with the client's online or offline state.
    fn event_messages(
        &mut self,
        record: &PresenceRecord,
        publisher: SessionId,
    ) -> (Vec<Message>, Message) {
        let [event, state] = self.presence_messages(record, publisher);
        let derived = self.derive_messages(record, [&event, &state]);
        (once(event).chain(derived).collect(), state)
    }

    /// Returns the connect or disconnect event and the retained state message for a presence record.
    fn presence_messages(&mut self, record: &PresenceRecord, publisher: SessionId) -> [Message; 2] {
        let client_id = record.client_id();
        let router = self.router();
        let lifetime = router.presence.lifetime_seconds.load(Ordering::Relaxed);
        let event = MessageParts {
            publisher,
            qos: Qos::AtLeastOnce,
            topic: &topics::event_topic(&record.node, &client_id, record.connected),
            payload: &record.encode(),
            ..MessageParts::default()
        };
        let state = MessageParts {
            retain: true,
            expires: (!record.connected)
                .then(|| MessageParts::expires_at(lifetime, router.now().wall)),
            topic: &topics::state_topic(&client_id),
            ..event
        };
        // Both messages name the connecting or disconnecting client as their publisher, because declared queues and
        // shared subscriptions can keep the messages of one publisher in order.
        [event, state].map(|parts| {
            self.accept(
                parts,
                &client_id,
                record.username.as_deref().unwrap_or_default(),
            )
        })
    }

    /// Applies the [`EventRules`] to `sources`, which are a client's connect or disconnect event and its retained
    /// online or offline state. Returns the additional messages that the rules create.
    fn derive_messages(&mut self, record: &PresenceRecord, sources: [&Message; 2]) -> Vec<Message> {
        let Some(rules) = self.router().presence.rules.lock().clone() else {
            return Vec::new();
        };
        let (_, counters) = self.plugin_budget_and_counters();
        let derived =
            sources.map(|source| rules.derive_messages_from_event(record, source, counters));
        let user_name = record.username.as_deref().unwrap_or_default();
        let accept =
            |message: &Message| self.accept(message.parts(), &record.client_id(), user_name);
        derived.iter().flatten().map(accept).collect()
    }

    fn publish_in_order(&mut self, messages: &[Message], first_origin: Origin) -> Commit {
        // The client's previous connect or disconnect event may have come from another node, and may still wait in a
        // mailbox between threads. It is moved to the subscribers' queues first, so that the new messages don't
        // overtake it.
        let router = self.router();
        router
            .queues
            .flush_mailboxes_from_thread(router.settings().workers);
        let mut commit = Commit::default();
        let origins = once(first_origin).chain(repeat(Origin::Untracked));
        for (message, origin) in messages.iter().zip(origins) {
            let mut published = self.publish_message(message, origin);
            self.finish_fan_out_blocking(&mut published);
            commit = commit.max(published.commit);
        }
        // The mailboxes are flushed, because another thread may publish the client's next event, which must not
        // overtake these messages.
        self.flush_mailboxes();
        commit
    }
}

/// Scan of the clients whose retained state says "online", but that have no connection to this node.
#[derive(Default)]
pub struct OnlineScan {
    filter: usize,
    from: Option<Cursor>,
}

impl OnlineScan {
    /// Returns the next client IDs, possibly none, or `None` at the end of the scan.
    pub fn next_page(&mut self, router: &Router) -> Option<Vec<Arc<str>>> {
        let filter = TopicFilter::new(topics::STATE_FILTERS.get(self.filter)?).ok()?;
        let page = router.scan_retained(filter, self.from.as_ref());
        self.from = page.next;
        if self.from.is_none() {
            self.filter += 1;
        }
        let states = page
            .matches
            .iter()
            .filter(|(topic, state)| topics::is_state(topic) && is_online(state));
        let clients = states.filter_map(|(_, state)| {
            Some(Arc::from(
                PresenceRecord::decode(state.payload())?.client_id(),
            ))
        });
        Some(
            clients
                .filter(|id: &Arc<str>| {
                    !router
                        .session(id)
                        .is_some_and(|session| session.has_client())
                })
                .collect(),
        )
    }
}

fn is_online(state: &Message) -> bool {
    state.expires().is_none()
}

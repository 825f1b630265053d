//! Reports of refused and dropped messages: see [`dunlin_metrics::IncidentLog`].

use std::mem::discriminant;

use dunlin_auth::{Action, Principal};
use dunlin_metrics::{Counter, DisconnectReason, Incident, WorkerCounters};
use dunlin_queues::FeedId;
use dunlin_router::MAX_EVENT_DETAILS_BYTES;
use dunlin_topic::{TopicFilter, TopicName};

use crate::client::Client;
use crate::client::permissions::Permissions;
use crate::client::publish_check::clone_with_separate_plugin_time_counter;
use crate::client::publish_refusal::{PublishRefusal, RefusedMessage, explain_access};
use crate::close_reason::CloseReason;
use crate::emqx_topics::{EMQX_TOPIC_EVENT, EmqxTopic};
use crate::worker::turn::Turn;

/// Event of the incident that is recorded when the access rules refuse a subscription.
pub const SUBSCRIBE_DENIED_EVENT: &str = "subscribe denied";

/// Event of the incident that is recorded when a new connection replaces one with the same client ID.
pub const TAKEOVER_EVENT: &str = "connection taken over";

/// Event of the incident that is recorded when a client's messages must wait for those of other clients because of
/// `limits.plugin_time`.
pub const THROTTLED_EVENT: &str = "client throttled";

/// Event of the incident that is recorded when a connect or disconnect event lacks selected properties or attributes.
pub(crate) const TRUNCATED_EVENT: &str = "client event truncated";

/// Returns the cause of [`TRUNCATED_EVENT`].
pub(crate) fn truncated_event_cause() -> String {
    format!(
        "the properties of a packet, or the attributes, exceed {MAX_EVENT_DETAILS_BYTES} bytes as JSON, so the event \
         lacks some; name fewer in presence.properties or presence.attributes"
    )
}

impl Client {
    /// Counts and logs a message that the client published and the broker refused.
    #[cold]
    pub fn report_refused(&self, counters: &WorkerCounters, refused: &RefusedMessage, topic: &str) {
        let refusal = refused.refusal;
        counters.add(refusal.counter(), 1);
        let Permissions {
            access, principal, ..
        } = &self.permissions;
        let event = match (refusal, refusal.cause()) {
            (PublishRefusal::Filtered(_) | PublishRefusal::InvalidPayload(_), _) => {
                "publish filtered"
            }
            (_, Some(_)) => "publish refused",
            (_, None) => "publish denied",
        };
        let incident = || Incident {
            is_public: refusal.is_public(),
            ..self.incident(event, topic, refused.describe(access, principal, topic))
        };
        let (incidents, client_id) = (counters.incidents(), principal.client_id());
        if let PublishRefusal::Filtered(position) | PublishRefusal::InvalidPayload(position) =
            refusal
        {
            // Not logged, because dropping messages is the plugin's purpose. All topics share one incident for each reason.
            incidents.record_unlogged(
                client_id,
                (event, position, &refused.plugin_reason),
                incident,
            );
        } else {
            incidents.record(client_id, (discriminant(&refusal), topic), incident);
        }
        // A rule for `#` doesn't cover EMQX's topics, and the denial alone suggests that another rule would help.
        if refusal == PublishRefusal::Denied {
            self.report_emqx_message(counters, topic);
        }
    }

    /// Tells active traces why the message that is being handled was refused.
    #[cold]
    pub fn trace_refused(&self, turn: &mut Turn<'_, '_>, refused: &RefusedMessage, topic: &str) {
        let verb = match (refused.refusal, refused.refusal.cause()) {
            (PublishRefusal::Filtered(_) | PublishRefusal::InvalidPayload(_), _) => "dropped",
            (_, Some(_)) => "refused",
            (_, None) => "denied",
        };
        turn.trace_notes.add(|| {
            let principal = clone_with_separate_plugin_time_counter(&self.permissions.principal);
            let cause = refused.describe(&self.permissions.access, &principal, topic);
            format!("{verb}: {cause}")
        });
    }

    /// Records an incident for a connection that was taken over, or closed because of a limit, the access rules or a
    /// protocol error. The log contains the reason as part of the disconnect.
    pub fn report_closed(&self, counters: &WorkerCounters, reason: &CloseReason) {
        let event = match reason.kind() {
            _ if self.is_node() => return,
            DisconnectReason::TakenOver => TAKEOVER_EVENT,
            DisconnectReason::Limit | DisconnectReason::Access | DisconnectReason::Protocol => {
                "connection closed"
            }
            _ => return,
        };
        let code = match reason {
            CloseReason::Failed(failure) => Some(failure.reason as u8),
            _ => None,
        };
        let what = (event, code, self.address().map(|address| address.ip()));
        let incidents = counters.incidents();
        incidents.record_unlogged(self.permissions.principal.client_id(), what, || Incident {
            is_public: matches!(reason, CloseReason::Failed(failure) if failure.is_public),
            ..self.incident(event, "", reason.cause().into())
        });
    }

    /// Logs that a message wasn't delivered because the client may not read it. Only a few topics get their own
    /// incident, because clients may intentionally subscribe to more than they may read.
    #[cold]
    pub fn report_undelivered(&self, counters: &WorkerCounters, topic: &str) {
        let event = "delivery denied";
        let principal = &self.permissions.principal;
        let incident = || self.incident(event, topic, self.explain_receive(principal, topic));
        let incidents = counters.incidents();
        incidents.record_by_topic(principal.client_id(), event, topic, incident);
    }

    /// Logs that a message was dropped because it is larger than the client accepts.
    #[cold]
    pub fn report_too_large(&self, counters: &WorkerCounters) {
        self.report(counters, "message dropped", "too large", "", || {
            "the packet exceeds the Maximum Packet Size in the client's CONNECT".into()
        });
    }

    /// Counts and logs that plugins have used more CPU time for this client than `limits.plugin_time` allows. The
    /// worker then handles the messages of other clients first.
    #[cold]
    pub fn report_throttled(&self, counters: &WorkerCounters) {
        counters.add(Counter::PluginTimeExceeded, 1);
        self.report(counters, THROTTLED_EVENT, "", "", || {
            format!(
                "{} needed more than {} ms per second for this client (limits.plugin_time), so its \
                 messages wait for those of other clients",
                self.permissions.access.message_plugin_names(),
                self.listener.limits.load().plugin_time.as_millis()
            )
        });
    }

    /// Logs that QoS 2 packet IDs are reused although the client has not answered the PUBREL that should free them.
    #[cold]
    pub fn report_unanswered_release(&self, counters: &WorkerCounters) {
        self.report(counters, "PUBREL not answered", "", "", || {
            "the session continues from a backup or an outdated replica, and the client may drop QoS 2 messages \
             as duplicates until it is restarted"
                .into()
        });
    }

    /// Logs and traces a subscription that the access rules refuse.
    #[cold]
    pub fn report_subscription_denied(
        &self,
        turn: &mut Turn<'_, '_>,
        filter: &str,
        cause: impl Fn() -> String,
    ) {
        let counters = &turn.worker.counters;
        self.report(counters, SUBSCRIBE_DENIED_EVENT, filter, filter, &cause);
        let note = || format!("denied: {} ({filter})", cause());
        turn.trace_notes.add(note);
    }

    /// Logs and traces a subscription that was refused because of a limit.
    #[cold]
    pub fn report_subscription_refused(&self, turn: &mut Turn<'_, '_>, filter: &str, cause: &str) {
        let (counters, event) = (&turn.worker.counters, "subscribe refused");
        self.report(counters, event, filter, filter, || cause.into());
        let note = || format!("refused: {cause} ({filter})");
        turn.trace_notes.add(note);
    }

    /// Logs and traces a subscription that matches no topic which the client may read.
    #[cold]
    pub fn report_unreadable_subscription(&self, turn: &mut Turn<'_, '_>, filter: &str) {
        let cause = |principal: &Principal| match TopicName::new(filter) {
            Ok(_) => self.explain_receive(principal, filter),
            Err(_) if principal.granted_rules().is_some() => format!(
                "the access rules, including {}, permit no topic that matches the filter",
                self.permissions.access.granted_rules_name()
            ),
            Err(_) => "the access rules permit no topic that matches the filter".into(),
        };
        let (counters, event) = (&turn.worker.counters, "subscription without effect");
        let principal = &self.permissions.principal;
        self.report(counters, event, filter, filter, || cause(principal));
        let note = || {
            let cause = cause(&clone_with_separate_plugin_time_counter(principal));
            format!("denied: {cause} ({filter})")
        };
        turn.trace_notes.add(note);
    }

    /// Logs an existing subscription that gets no messages of the queue that it names.
    #[cold]
    pub fn report_consumer_refused(&self, counters: &WorkerCounters, filter: &str, cause: &str) {
        let event = "subscription without effect";
        self.report(counters, event, filter, filter, || cause.into());
    }

    /// Logs a subscription to a queue or stream that doesn't exist.
    #[cold]
    pub fn report_undeclared(&self, counters: &WorkerCounters, filter: &str, feed: &FeedId) {
        let kind = feed.kind().as_str();
        let name = feed.name();
        self.report(counters, "no such queue or stream", filter, filter, || {
            let cause = format!(
                "no {kind} is called {name}, so this is an ordinary topic filter; correct the name, or run \
                 `dunlin {kind}s add {name} --topic FILTER`"
            );
            match EmqxTopic::of_subscription(&feed.topic(), true) {
                Some(family) => format!("{cause}. {}", family.hint),
                None => cause,
            }
        });
    }

    /// Logs a hint if a message's topic, which includes the mount point, has a special meaning only in EMQX.
    #[inline]
    pub fn report_emqx_message(&self, counters: &WorkerCounters, topic: &str) {
        let unmounted = self.mqtt.options().mount_point.strip_prefix(topic);
        if let Some(family) = EmqxTopic::of_message(unmounted) {
            self.report_emqx_topic(counters, family, topic);
        }
    }

    /// Logs a hint if a topic filter, which includes the mount point, has a special meaning only in EMQX.
    pub fn report_emqx_subscription(&self, counters: &WorkerCounters, filter: TopicFilter<'_>) {
        let unmounted = self
            .mqtt
            .options()
            .mount_point
            .strip_prefix(filter.as_str());
        let has_events = !self.listener.limits.load().are_events_disabled;
        if let Some(family) = EmqxTopic::of_subscription(unmounted, has_events) {
            self.report_emqx_topic(counters, family, filter.as_str());
        }
    }

    /// Logs that the disconnect event lacks selected properties.
    #[cold]
    pub fn report_truncated_event(&self, counters: &WorkerCounters) {
        self.report(counters, TRUNCATED_EVENT, "", "", truncated_event_cause);
    }

    #[cold]
    fn report_emqx_topic(&self, counters: &WorkerCounters, family: EmqxTopic, topic: &str) {
        // The node of the original client has logged the hint.
        if !self.is_node() {
            self.report(counters, EMQX_TOPIC_EVENT, family.pattern, topic, || {
                family.hint.into()
            });
        }
    }

    fn explain_receive(&self, principal: &Principal, topic: &str) -> String {
        explain_access(&self.permissions.access, principal, Action::Receive, topic).to_string()
    }

    /// Logs a refused or dropped message or subscription. If the client had an incident with the same `event` and
    /// `about` recently, only a counter increases.
    fn report(
        &self,
        counters: &WorkerCounters,
        event: &'static str,
        about: &str,
        topic: &str,
        cause: impl FnOnce() -> String,
    ) {
        let client_id = self.permissions.principal.client_id();
        let incident = || self.incident(event, topic, cause());
        let incidents = counters.incidents();
        incidents.record(client_id, (event, about), incident);
    }

    fn incident(&self, event: &'static str, topic: &str, cause: String) -> Incident {
        let principal = &self.permissions.principal;
        Incident {
            event,
            client_id: Some(principal.client_id().into()),
            user: self
                .permissions
                .access
                .tenancy()
                .user_of(principal)
                .map(Into::into),
            address: self.address().map(|address| address.ip()),
            listener: Some(self.listener.name.to_string()),
            relay_listener: self.session.client_info().relay_listener,
            topic: (!topic.is_empty()).then(|| topic.into()),
            cause,
            ..Incident::default()
        }
    }
}

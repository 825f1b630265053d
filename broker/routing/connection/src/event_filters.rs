//! Messages that filter plugins derive from client events, also after the client's connection or node is gone.

use std::sync::{Arc, Weak};

use dunlin_auth::{DerivedMessage, FilterOutcome, Principal, PublishFilter, PublishedMessage};
use dunlin_codec::{Properties, Qos};
use dunlin_metrics::{Incident, WorkerCounters};
use dunlin_router::{EventRules, PresenceRecord, Router};
use dunlin_session::{Message, MessageLimit, MessageParts};
use dunlin_topic::{MountPoint, TopicName, tenant};

use crate::client::publish_refusal::PublishRefusal;
use crate::listener::ListenerContext;

/// Filter plugins that observe client events, for each listener of a configuration.
pub struct EventFilters {
    /// Router that owns this value.
    router: Weak<Router>,
    listeners: Vec<ListenerFilters>,
    /// Fallback for events that name a listener which this node doesn't have: the filter plugins that apply to all
    /// listeners.
    common: Option<ListenerFilters>,
}

#[derive(Clone)]
struct ListenerFilters {
    listener: Arc<ListenerContext>,
    filters: Vec<Arc<dyn PublishFilter>>,
}

impl EventFilters {
    pub fn new(router: &Arc<Router>, listeners: &[Arc<ListenerContext>]) -> Self {
        let listeners: Vec<_> = listeners.iter().map(ListenerFilters::new).collect();
        let mut common = listeners.first().cloned();
        if let Some(common) = &mut common {
            common
                .filters
                .retain(|filter| listeners.iter().all(|other| other.uses(filter.name())));
        }
        EventFilters {
            router: Arc::downgrade(router),
            listeners,
            common,
        }
    }

    /// Returns whether no plugin observes client events.
    pub fn is_empty(&self) -> bool {
        self.listeners.iter().all(|entry| entry.filters.is_empty())
    }

    /// Returns whether a retained message would add a new topic to a tenant that has reached its storage quota.
    /// Existing retained topics may still be updated.
    fn exceeds_quota(&self, topic: &str) -> bool {
        let Some((name, router)) = tenant::of(topic).zip(self.router.upgrade()) else {
            return false;
        };
        let is_new = |topic| router.retained_message(topic).is_none();
        router.tenants().account(name).is_full()
            && TopicName::new_bounded(topic, usize::MAX).is_ok_and(is_new)
    }
}

impl EventRules for EventFilters {
    fn derive_messages_from_event(
        &self,
        record: &PresenceRecord,
        event: &Message,
        counters: &WorkerCounters,
    ) -> Vec<Message> {
        let named = self
            .listeners
            .iter()
            .find(|entry| *entry.listener.name == *record.listener);
        let entry = named.or(self.common.as_ref());
        let Some(entry) = entry.filter(|entry| !entry.filters.is_empty()) else {
            return Vec::new();
        };
        let client = principal(record);
        // Like the event itself, derived messages get the topic prefix of the client's tenant, but not the listener's
        // mount point.
        let mount_point = client
            .tenant()
            .map(MountPoint::of_tenant)
            .unwrap_or_default();
        let mut messages = Vec::new();
        for derived in entry.call_filters(&client, event) {
            let topic = mount_point.add_prefix(&derived.topic);
            let mut checked = entry.check_limits(&derived, &topic);
            if derived.retain && !derived.payload.is_empty() && self.exceeds_quota(&topic) {
                checked = Err(PublishRefusal::TenantFull);
            }
            if let Err(refusal) = checked {
                entry.report(&client, &topic, refusal, counters);
                continue;
            }
            let parts = MessageParts {
                topic: &topic,
                payload: &derived.payload,
                qos: derived.qos,
                retain: derived.retain,
                ..event.parts()
            };
            messages.push(Message::new(parts, &mut Vec::new()));
        }
        messages
    }
}

impl ListenerFilters {
    fn new(listener: &Arc<ListenerContext>) -> Self {
        let mut filters = listener.access.load().filters().to_vec();
        filters.retain(|filter| filter.observes_client_events());
        ListenerFilters {
            listener: listener.clone(),
            filters,
        }
    }

    fn uses(&self, plugin: &str) -> bool {
        self.filters.iter().any(|filter| filter.name() == plugin)
    }

    /// Returns the messages that the plugins derive. The plugin host counts and logs their failures.
    fn call_filters(&self, client: &Principal, event: &Message) -> Vec<DerivedMessage> {
        let event = event.parts();
        let Ok(topic) = TopicName::new(tenant::local(event.topic)) else {
            return Vec::new();
        };
        let message = PublishedMessage {
            topic,
            mounted_topic: event.topic,
            payload: event.payload,
            qos: event.qos,
            retain: event.retain,
            properties: Properties::EMPTY,
        };
        let mut derived = Vec::new();
        for filter in &self.filters {
            if filter.applies_to(topic)
                && let FilterOutcome::Replace(changes) = filter.on_publish(client, &message)
            {
                derived.extend(changes.derived);
            }
        }
        derived
    }

    /// Checks the sizes of a message. `topic` includes the tenant.
    fn check_limits(&self, message: &DerivedMessage, topic: &str) -> Result<(), PublishRefusal> {
        let options = self.listener.options.load();
        // The operator has chosen the QoS and the RETAIN flag, so the listener doesn't restrict them.
        options
            .check_message(Qos::AtMostOnce, false, &message.topic)
            .and_then(|_| TopicName::new_bounded(topic, usize::MAX).map_err(MessageLimit::Topic))
            .map_err(PublishRefusal::Limit)?;
        if message.payload.len()
            > options
                .maximum_payload_bytes
                .min(options.maximum_packet_size as usize)
        {
            return Err(PublishRefusal::PayloadTooLarge);
        }
        Ok(())
    }

    fn report(
        &self,
        client: &Principal,
        topic: &str,
        refusal: PublishRefusal,
        counters: &WorkerCounters,
    ) {
        const EVENT: &str = "publish refused";
        counters.add(refusal.counter(), 1);
        let access = self.listener.access.load();
        let incident = || Incident {
            event: EVENT,
            client_id: Some(client.client_id().into()),
            user: client.username().map(Into::into),
            topic: Some(topic.into()),
            cause: refusal.explain(&access, client, topic).to_string(),
            is_public: refusal.is_public(),
            ..Incident::default()
        };
        counters
            .incidents()
            .record(client.client_id(), (EVENT, topic), incident);
    }
}

fn principal(record: &PresenceRecord) -> Principal {
    let user = record.username.as_deref().map(|name| match &record.tenant {
        Some(tenant) => Arc::<str>::from(format!("{name}@{tenant}")),
        None => Arc::from(name),
    });
    Principal::new(record.client_id(), user)
}

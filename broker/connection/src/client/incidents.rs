//! Reports of refused and dropped messages: see [`dunlin_metrics::IncidentLog`].

use dunlin_auth::{Action, Decision};
use dunlin_metrics::{Incident, WorkerCounters};
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::client::permissions::Permissions;
use crate::client::publish_refusal::{PublishRefusal, explain_access};

impl Client {
    /// Counts and logs a message that the client published and the broker refused.
    #[cold]
    pub fn report_refused(&self, counters: &WorkerCounters, refusal: PublishRefusal, topic: &str) {
        counters.add(refusal.counter(), 1);
        if refusal == PublishRefusal::Filtered {
            // A message dropped by a filter plugin isn't logged, because dropping messages is the plugin's purpose.
            return;
        }
        let event = match refusal.cause() {
            Some(_) => "publish refused",
            None => "publish denied",
        };
        let Permissions {
            access, principal, ..
        } = &self.permissions;
        self.report(counters, event, topic, topic, || {
            refusal.explain(access, principal, topic).to_string()
        });
    }

    /// Logs that a message wasn't delivered because the client may not read it. If the same client had such an incident
    /// recently, only a counter increases, because clients may intentionally subscribe to more than they may read.
    #[cold]
    pub fn report_undelivered(&self, counters: &WorkerCounters, topic: &str) {
        self.report(counters, "delivery denied", "", topic, || {
            self.explain(Action::Receive, topic)
        });
    }

    /// Logs that a message was dropped because it is larger than the client accepts.
    #[cold]
    pub fn report_too_large(&self, counters: &WorkerCounters) {
        self.report(counters, "message dropped", "too large", "", || {
            "the packet exceeds the Maximum Packet Size in the client's CONNECT".into()
        });
    }

    /// Logs a subscription that the access rules refuse. `plugin` is the name of the plugin that has decided, if any.
    #[cold]
    pub fn report_subscription_denied(
        &self,
        counters: &WorkerCounters,
        filter: &str,
        decision: Decision,
        plugin: Option<&str>,
    ) {
        self.report(
            counters,
            "subscribe denied",
            filter,
            filter,
            || match plugin {
                Some(name) if decision == Decision::Unavailable => format!("plugin {name} failed"),
                Some(name) => format!("plugin {name} denies it"),
                None => self.permissions.access.no_plugin_allows(),
            },
        );
    }

    /// Logs a subscription that was refused or has no effect. Without a `cause`, the access rules are named as the
    /// reason.
    #[cold]
    pub fn report_subscription(
        &self,
        counters: &WorkerCounters,
        event: &'static str,
        filter: &str,
        cause: Option<&'static str>,
    ) {
        self.report(counters, event, filter, filter, || {
            match (cause, TopicName::new(filter)) {
                (Some(cause), _) => cause.into(),
                (None, Ok(_)) => self.explain(Action::Receive, filter),
                (None, Err(_)) if self.permissions.principal.granted_rules().is_some() => format!(
                    "the access rules, including {}, permit no topic that matches the filter",
                    self.permissions.access.granted_rules_name()
                ),
                (None, Err(_)) => "the access rules permit no topic that matches the filter".into(),
            }
        });
    }

    fn explain(&self, action: Action, topic: &str) -> String {
        let Permissions {
            access, principal, ..
        } = &self.permissions;
        explain_access(access, principal, action, topic).to_string()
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
        let principal = &self.permissions.principal;
        let incidents = counters.incidents();
        incidents.record(principal.client_id(), (event, about), || Incident {
            event,
            client_id: Some(principal.client_id().into()),
            user: principal.username().map(Into::into),
            address: self.address().map(|address| address.ip()),
            listener: Some(self.listener.name.to_string()),
            topic: (!topic.is_empty()).then(|| topic.into()),
            cause: cause(),
        });
    }
}

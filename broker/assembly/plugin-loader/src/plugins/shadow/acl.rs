//! Compares the decisions of two ACL plugins.

use std::sync::Arc;

use dunlin_auth::{
    AccessRequest, AccessResponse, Action, Authorizer, Coverage, Decision, Explanation, Principal,
    PrincipalDetails, RequestedSubscription, Validity,
};
use dunlin_codec::PropertiesBuf;
use dunlin_topic::{TopicFilter, TopicName};

use super::queue::ComparisonQueue;
use super::results::Difference;

/// Active ACL plugin whose requests are also queued for a shadow plugin.
pub struct ShadowedAuthorizer {
    pub active: Arc<dyn Authorizer>,
    pub shadow: Arc<dyn Authorizer>,
    pub queue: Arc<ComparisonQueue>,
}

// A default method would replace that of the active plugin.
#[deny(clippy::missing_trait_methods)]
impl Authorizer for ShadowedAuthorizer {
    fn authorize(&self, client: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        let response = self.active.authorize(client, request);
        let AccessRequest {
            action,
            topic,
            qos,
            retain,
            properties,
        } = *request;
        let bytes = name_bytes(client) + topic.as_str().len() + properties.as_bytes().len();
        self.queue.offer(bytes, || {
            let shadow = self.shadow.clone();
            let client = client.clone();
            let topic = topic.as_str().to_owned();
            let properties = PropertiesBuf::from(properties);
            let active = response.clone();
            Box::pin(async move {
                let topic = TopicName::new_bounded(&topic, usize::MAX).ok()?;
                let properties = properties.as_properties();
                let request = AccessRequest {
                    action,
                    topic,
                    qos,
                    retain,
                    properties,
                };
                let shadow = shadow.authorize(&with_own_plugin_time(&client), &request);
                compare(&client, &request, &active, &shadow)
            })
        });
        response
    }

    fn subscribe(&self, client: &Principal, subscription: &RequestedSubscription<'_>) -> Decision {
        let active = self.active.subscribe(client, subscription);
        let RequestedSubscription {
            filter,
            share,
            qos,
            properties,
        } = *subscription;
        let filter_bytes = filter.as_str().len() + share.map_or(0, str::len);
        let bytes = name_bytes(client) + filter_bytes + properties.as_bytes().len();
        self.queue.offer(bytes, || {
            let shadow = self.shadow.clone();
            let client = client.clone();
            let filter = filter.as_str().to_owned();
            let share = share.map(str::to_owned);
            let properties = PropertiesBuf::from(properties);
            Box::pin(async move {
                let subscription = RequestedSubscription {
                    filter: TopicFilter::new_bounded(&filter, usize::MAX).ok()?,
                    share: share.as_deref(),
                    qos,
                    properties: properties.as_properties(),
                };
                let shadow = shadow.subscribe(&with_own_plugin_time(&client), &subscription);
                (shadow != active)
                    .then(|| difference(&client, "subscribe", &filter, active, describe(shadow)))
            })
        });
        active
    }

    fn explain(&self, client: &Principal, request: &AccessRequest<'_>) -> Explanation {
        self.active.explain(client, request)
    }

    fn topic_filter_coverage(&self, client: &Principal, filter: TopicFilter<'_>) -> Coverage {
        self.active.topic_filter_coverage(client, filter)
    }

    fn plugin_name(&self) -> Option<&str> {
        self.active.plugin_name()
    }

    fn decides_by_client_id_and_user_name_only(&self) -> bool {
        self.active.decides_by_client_id_and_user_name_only()
    }

    fn decision_cache_epoch(&self) -> u64 {
        self.active.decision_cache_epoch()
    }
}

fn compare(
    client: &Principal,
    request: &AccessRequest<'_>,
    active: &AccessResponse,
    shadow: &AccessResponse,
) -> Option<Difference> {
    let action = match request.action {
        Action::Publish => "publish",
        Action::Receive => "receive",
    };
    if active.decision != shadow.decision {
        let topic = request.topic.as_str();
        return Some(difference(
            client,
            action,
            topic,
            active.decision,
            describe(shadow.decision),
        ));
    }
    // The broker may cache the active answer for a whole filter, and then asks neither plugin about its other topics. If
    // the shadow's answer covers less, it may have an exception there that no comparison would find.
    let cached = scope(active).filter(|filter| filter.has_wildcards())?;
    if scope(shadow).is_some_and(|filter| filter.covers(cached)) {
        return None;
    }
    Some(difference(
        client,
        action,
        cached.as_str(),
        active.decision,
        "may depend on the topic",
    ))
}

/// Returns the filter for whose topics a response is valid.
fn scope(response: &AccessResponse) -> Option<TopicFilter<'_>> {
    match &response.validity {
        Validity::For { scope, .. } => TopicFilter::new(scope.as_deref()?).ok(),
        Validity::UntilEpoch | Validity::Once => None,
    }
}

fn difference(
    client: &Principal,
    action: &'static str,
    topic: &str,
    active: Decision,
    shadow: &str,
) -> Difference {
    Difference {
        client_id: client.client_id().into(),
        user: client.username().map(Into::into),
        action,
        topic: Some(topic.into()),
        active: describe(active).into(),
        shadow: shadow.into(),
    }
}

fn describe(decision: Decision) -> &'static str {
    match decision {
        Decision::Allow => "allow",
        Decision::Deny => "deny",
        Decision::Next => "no decision",
        Decision::Unavailable => "failure",
    }
}

fn name_bytes(client: &Principal) -> usize {
    client.client_id().len() + client.username().map_or(0, str::len)
}

/// Copies a client. A clone would share the plugin time for which the broker slows the client down.
fn with_own_plugin_time(client: &Principal) -> Principal {
    let Some(details) = client.details() else {
        return client.clone();
    };
    client.clone().with_client_details(PrincipalDetails {
        attributes: details.attributes.clone(),
        rules: details.rules.clone(),
        address: details.address,
        listener: details.listener.clone(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn clients_are_not_charged_for_the_shadow() {
        let client = Principal::new("pump", None).with_client_details(PrincipalDetails::default());
        with_own_plugin_time(&client).add_plugin_time(Duration::from_secs(1));
        assert_eq!(client.take_plugin_time(), Duration::ZERO);
    }
}

//! Decision whether a client may publish a message.
//!
//! ```text
//!  QoS, RETAIN, topic ─▶ payload, disk space ─▶ $SYS/ ─▶ access rules ─▶ filter plugins
//!  ╰ MessageLimit ──╯    ╰────────────── PublishTerms::check ───────╯    ╰ Permissions ╯
//! ```
//!
//! The session checks QoS, RETAIN flag and topic when it receives a PUBLISH or a will. [`check_publish`] makes all
//! checks for a message that no client has sent, for the admin API.

use std::fmt;
use std::sync::Arc;

use dunlin_auth::{
    AccessRequest, Action, CachedDecision, Decision, Explanation, Principal, PrincipalDetails,
    PublishFilter,
};
use dunlin_codec::{Publish, Qos};
use dunlin_router::admission::{ResourceShortageDecisionInputs, Shortage, Verdict, decide};
use dunlin_session::{MessageLimit, ServerOptions};
use dunlin_topic::{TopicName, tenant};

use crate::client::filters::visible_topic;
use crate::client::publish_refusal::{PublishRefusal, explain_access};
use crate::control_topic::is_control_topic;
use crate::listener::{ClientKind, ListenerContext};

/// Limits and state on which the decision about a message depends, in addition to the access rules.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishTerms<'a> {
    /// Options of the client's listener.
    pub options: &'a ServerOptions,
    pub kind: ClientKind,
    /// Whether the disk is low on space.
    pub is_storage_low: bool,
}

impl PublishTerms<'_> {
    /// Checks a PUBLISH from the client, and returns `Err` if it is refused. `Ok(true)` means that further messages on
    /// this topic need no permission check either, `Ok(false)` that only this message is accepted. `topic` includes the
    /// listener's mount point. `is_known` means that an earlier check has already allowed this topic. Otherwise,
    /// `authorize` asks the access rules.
    #[inline]
    pub fn check(
        self,
        client_id: &str,
        topic: TopicName<'_>,
        is_known: bool,
        publish: &Publish<'_>,
        authorize: impl FnOnce(&AccessRequest<'_>) -> CachedDecision,
    ) -> Result<bool, PublishRefusal> {
        if publish.payload.len() > self.options.maximum_payload_bytes {
            return Err(PublishRefusal::PayloadTooLarge);
        }
        // Messages from other nodes are accepted even if disk space is low, because their publishers already got an
        // acknowledgement. Some disk space is reserved for them.
        if self.is_storage_low {
            let is_promised = publish.retain || publish.qos != Qos::AtMostOnce;
            let case = ResourceShortageDecisionInputs {
                can_be_refused: self.kind != ClientKind::Node,
                ..ResourceShortageDecisionInputs::of_client(Shortage::DiskSpace, is_promised)
            };
            if decide(case) == Verdict::Refuse {
                return Err(PublishRefusal::StorageFull);
            }
        }
        if is_known {
            Ok(true)
        } else {
            self.check_topic(client_id, topic, publish, authorize)
        }
    }

    /// Decides whether the client may publish to a topic, which includes the listener's mount point. Returns whether
    /// further messages on this topic need no check.
    fn check_topic(
        self,
        client_id: &str,
        topic: TopicName<'_>,
        publish: &Publish<'_>,
        authorize: impl FnOnce(&AccessRequest<'_>) -> CachedDecision,
    ) -> Result<bool, PublishRefusal> {
        let name = self.options.mount_point.strip_prefix(topic.as_str());
        if is_control_topic(name) {
            return Err(PublishRefusal::ControlTopic);
        }
        match may_publish_sys(name, client_id, || self.kind != ClientKind::Ordinary) {
            Some(true) => return Ok(true),
            // Another node may publish to `$SYS/`, because the messages that it forwards can include client events.
            Some(false) if self.kind == ClientKind::Node => return Ok(true),
            Some(false) => return Err(PublishRefusal::SysTopic),
            None => {}
        }
        let known = authorize(&AccessRequest {
            action: Action::Publish,
            topic,
            qos: publish.qos,
            retain: publish.retain,
            properties: publish.properties,
        });
        match known.decision {
            Decision::Allow => Ok(known.is_cacheable),
            Decision::Unavailable => Err(PublishRefusal::PluginFailed),
            Decision::Deny | Decision::Next => Err(PublishRefusal::Denied),
        }
    }
}

/// Prefix of the topics for bridge status, compatible with Mosquitto.
const BRIDGE_STATUS_PREFIX: &str = "$SYS/broker/connection/";

/// Decides whether a client may publish to a `$SYS` topic. Returns `None` if the access rules decide. `topic` must not
/// contain the listener's mount point.
fn may_publish_sys(
    topic: &str,
    client_id: &str,
    is_own_bridge: impl FnOnce() -> bool,
) -> Option<bool> {
    let (topic, client_id) = (tenant::local(topic), tenant::local(client_id));
    // Only `$SYS/` is reserved. Applications use other topics that begin with `$`, so the access rules decide about
    // those.
    if !topic.starts_with("$SYS/") {
        return None;
    }
    let state = topic.strip_prefix(BRIDGE_STATUS_PREFIX);
    match state.and_then(|state| state.strip_suffix("/state")) {
        Some(_) if is_own_bridge() => Some(true),
        // A bridge of another broker may publish its own status, if the access rules permit it.
        Some(name) if name == client_id => None,
        _ => Some(false),
    }
}

/// Message that a client may publish, as returned by [`check_publish`].
pub struct PermittedPublish {
    /// Topic with the prefix of the listener's mount point. The message is routed to the subscribers of this topic.
    pub topic: String,
    /// Human-readable reason why the message is permitted, with the file and line of the access rule that allows it.
    pub explanation: Explanation,
    /// Filter plugins that process messages on this topic, in this order. They may change or drop the message.
    pub filters: Vec<Arc<dyn PublishFilter>>,
}

/// Message that a client may not publish, as returned by [`check_publish`].
#[derive(Debug)]
pub struct RefusedPublish {
    pub refusal: PublishRefusal,
    /// Human-readable reason, with the file and line of the access rule that denies the message.
    pub explanation: Explanation,
}

/// Decides whether a client may publish a message, like for a PUBLISH packet that the client sends. The client may be
/// offline. Nothing is published, logged, counted or cached.
///
/// `publish` contains the topic as the client uses it, that is, without the mount point of its `listener`.
/// `is_storage_low` is the current value of [`Router::is_storage_low`](dunlin_router::Router::is_storage_low).
///
/// # Errors
/// Returns the reason why the broker would refuse the message. Filter plugins aren't called, and the limits for
/// retained messages aren't checked.
pub fn check_publish(
    listener: &ListenerContext,
    principal: &Principal,
    publish: &Publish<'_>,
    is_storage_low: bool,
) -> Result<PermittedPublish, RefusedPublish> {
    let options = listener.options_of(principal.client_id());
    let access = listener.access.load();
    let principal = &clone_with_separate_plugin_time_counter(principal);
    let topic = options.mount_point.add_prefix(publish.topic);
    let terms = PublishTerms {
        options: &options,
        kind: listener.limits.load().client_kind(),
        is_storage_low,
    };
    let mut is_rule = false;
    let checked = options
        .check_message(publish.qos, publish.retain, publish.topic)
        .and_then(|_| TopicName::new_bounded(&topic, usize::MAX).map_err(MessageLimit::Topic))
        .map_err(PublishRefusal::Limit)
        .and_then(|name| {
            terms.check(principal.client_id(), name, false, publish, |request| {
                is_rule = true;
                CachedDecision {
                    decision: access.authorize(principal, request).decision,
                    is_cacheable: false,
                }
            })?;
            Ok(name)
        });
    match checked {
        Ok(name) => Ok(PermittedPublish {
            explanation: if is_rule {
                explain_access(&access, principal, Action::Publish, &topic)
            } else {
                "bridges may publish their status to this topic".into()
            },
            filters: access
                .filters()
                .iter()
                .filter(|filter| {
                    filter.applies_to(visible_topic(filter.as_ref(), &options.mount_point, name))
                })
                .cloned()
                .collect(),
            topic: topic.to_string(),
        }),
        Err(refusal) => Err(RefusedPublish {
            explanation: refusal.explain(&access, principal, &topic),
            refusal,
        }),
    }
}

/// Returns the same principal with its own counter of plugin time, so that the time that plugins need for a decision
/// doesn't count towards the limit of the connected client.
pub(super) fn clone_with_separate_plugin_time_counter(principal: &Principal) -> Principal {
    let copy = Principal::new(
        principal.shared_client_id().clone(),
        principal.shared_username().cloned(),
    );
    match principal.details() {
        Some(details) => copy.with_client_details(PrincipalDetails {
            attributes: details.attributes.clone(),
            rules: details.rules.clone(),
            address: details.address,
            listener: details.listener.clone(),
        }),
        None => copy,
    }
}

impl fmt::Debug for PermittedPublish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let filters: Vec<_> = self.filters.iter().map(|filter| filter.name()).collect();
        f.debug_struct("PermittedPublish")
            .field("topic", &self.topic)
            .field("explanation", &self.explanation)
            .field("filters", &filters)
            .finish()
    }
}

#[cfg(test)]
mod tests;

//! Decision whether a client may subscribe to a topic filter.

use dunlin_auth::{AccessPolicy, Decision, Explanation, Principal, RequestedSubscription};
use dunlin_codec::{Properties, Qos, ReasonCode};
use dunlin_queues::FeedId;
use dunlin_session::{Failure, ServerOptions};
use dunlin_topic::{Subscription, SubscriptionBuf, TopicError, TopicFilter};

use crate::client::publish_check::clone_with_separate_plugin_time_counter;
use crate::control_topic::{CONTROL_TOPIC_REFUSAL, is_control_topic};
use crate::listener::{ClientKind, ListenerContext};

/// Cause for refusing a filter for which [`parse_subscription`] returns `None`.
pub(crate) const LONG_FILTER_REFUSAL: &str =
    "the filter exceeds limits.topic_levels or limits.topic_length";

/// Requested subscription, with everything that decides about it.
pub(crate) struct SubscribeCheck<'a> {
    pub options: &'a ServerOptions,
    pub kind: ClientKind,
    pub access: &'a AccessPolicy,
    pub principal: &'a Principal,
    pub requested: RequestedSubscription<'a>,
    /// `$queue/NAME` or `$stream/NAME`, if the filter begins with the name of a declared queue or stream.
    pub feed: Option<TopicFilter<'a>>,
}

/// Reason why a client may not subscribe.
#[derive(Clone, Copy)]
pub(crate) enum SubscribeRefusal<'a> {
    /// The listener has no shared subscriptions.
    Shared,
    /// The filter begins with `$CONTROL/`.
    ControlTopic,
    /// The access rules don't allow the subscription. Has the name of the plugin that has decided, if any.
    Rules(Decision, Option<&'a str>),
}

impl<'a> SubscribeCheck<'a> {
    /// Returns why the subscription is refused, or `None` if it is permitted.
    pub fn refusal(&self) -> Option<SubscribeRefusal<'a>> {
        let requested = &self.requested;
        if requested.share.is_some() && !self.options.shared_subscriptions {
            return Some(SubscribeRefusal::Shared);
        }
        // `mosquitto_ctrl` subscribes to its response topic first, and after a refusal it stops without sending its
        // command.
        let unmounted = self
            .options
            .mount_point
            .strip_prefix(requested.filter.as_str());
        if is_control_topic(unmounted) && self.kind == ClientKind::Ordinary {
            return Some(SubscribeRefusal::ControlTopic);
        }
        let (decision, plugin) =
            self.access
                .decide_subscription(self.principal, requested, self.feed);
        (decision != Decision::Allow).then_some(SubscribeRefusal::Rules(decision, plugin))
    }

    /// Explains a refusal, with the file and line of the deciding rule.
    pub fn explain(&self, refusal: SubscribeRefusal<'_>) -> Explanation {
        match refusal {
            SubscribeRefusal::Shared => "shared subscriptions are disabled".into(),
            SubscribeRefusal::ControlTopic => CONTROL_TOPIC_REFUSAL.into(),
            SubscribeRefusal::Rules(Decision::Unavailable, Some(name)) => {
                format!("plugin {name} failed").as_str().into()
            }
            SubscribeRefusal::Rules(_, Some(name)) => {
                format!("plugin {name} denies it").as_str().into()
            }
            SubscribeRefusal::Rules(_, None) => {
                self.access
                    .explain_subscription(self.principal, &self.requested, self.feed)
            }
        }
    }
}

impl SubscribeRefusal<'_> {
    /// Returns the reason code for SUBACK.
    pub fn reason(self) -> ReasonCode {
        match self {
            SubscribeRefusal::Shared => ReasonCode::SharedSubscriptionsNotSupported,
            SubscribeRefusal::Rules(Decision::Unavailable, _) => {
                ReasonCode::ImplementationSpecificError
            }
            SubscribeRefusal::ControlTopic | SubscribeRefusal::Rules(..) => {
                ReasonCode::NotAuthorized
            }
        }
    }
}

/// Decides whether a client may subscribe to `filter` with QoS 1, like for a SUBSCRIBE packet that the client sends. The
/// client may be offline. Nothing is subscribed, logged or counted.
///
/// `filter` lacks the mount point. `feed` is the declared queue or stream that it names.
///
/// # Errors
/// Returns the reason why the broker would refuse the filter. The number of subscriptions and the permission to consume
/// aren't checked.
pub fn check_subscribe(
    listener: &ListenerContext,
    principal: &Principal,
    filter: &str,
    feed: Option<&FeedId>,
) -> Result<(), Explanation> {
    let options = listener.options_of(principal.client_id());
    let subscription = match parse_subscription(&options, filter) {
        Ok(Some(subscription)) => subscription,
        Ok(None) => return Err(LONG_FILTER_REFUSAL.into()),
        Err(_) => return Err("the filter is malformed".into()),
    };
    let Subscription { share, filter } = subscription.as_subscription();
    let access = listener.access.load_full();
    let principal = clone_with_separate_plugin_time_counter(principal);
    let feed = feed.map(FeedId::topic);
    let check = SubscribeCheck {
        options: &options,
        kind: listener.limits.load().client_kind(),
        access: &access,
        principal: &principal,
        requested: RequestedSubscription {
            filter,
            share,
            qos: Qos::AtLeastOnce,
            properties: Properties::EMPTY,
        },
        feed: feed
            .as_deref()
            .and_then(|topic| TopicFilter::new(topic).ok()),
    };
    match check.refusal() {
        Some(refusal) => Err(check.explain(refusal)),
        None => Ok(()),
    }
}

/// Parses a subscription and adds the mount point. Returns `None` if the topic filter is too long or has too many
/// levels.
///
/// # Errors
/// The topic filter or the shared subscription is malformed.
pub(crate) fn parse_subscription(
    options: &ServerOptions,
    text: &str,
) -> Result<Option<SubscriptionBuf>, Failure> {
    if text.len() > options.maximum_topic_bytes {
        return Ok(None);
    }
    let subscription = Subscription::new_bounded(text, options.maximum_topic_levels);
    match subscription
        .and_then(|subscription| options.mount_point.add_prefix_to_subscription(subscription))
    {
        Ok(subscription) => Ok(Some(subscription)),
        Err(TopicError::TooDeep | TopicError::TooLong) => Ok(None),
        Err(error) => Err(Failure::new(ReasonCode::MalformedPacket, error.to_string())),
    }
}

//! Topic filters with which clients consume a queue or stream.

use dunlin_topic::{MountPoint, SubscriptionBuf, TopicFilter};

use crate::definition::{Catalog, FeedId, FeedKind};
use crate::link::{Consumer, TopicMatcher};

/// Parsed subscription with which a client consumes a queue or stream: `$queue/NAME[/FILTER]`, `$share/NAME/FILTER` or
/// `$stream/NAME[@START][/FILTER]`. If no queue or stream with that name is declared, the subscription is an ordinary
/// one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub id: FeedId,
    /// Filter for the topics of the messages, with the mount point. `None` for all messages.
    pub filter: Option<String>,
    /// Tenant of the client, if its subscription names only the queue or stream, without the optional `/FILTER`. The
    /// client then gets all topics of the tenant, including those that start with `$`, which the wildcard `#` wouldn't
    /// match.
    pub tenant: Option<String>,
    /// Unparsed [start position](crate::Start) in a stream: the `START` of `$stream/NAME@START`.
    pub start: Option<String>,
    /// Whether the client has used a shared subscription, to which the rules of MQTT 5, section 4.8.2 apply.
    pub is_shared: bool,
}

impl Address {
    /// Parses a subscription to which a listener has added its mount point. Returns `None` for ordinary subscriptions.
    pub fn parse(subscription: &SubscriptionBuf, mount_point: &MountPoint) -> Option<Self> {
        let subscription = subscription.as_subscription();
        let filter = subscription.filter.as_str();
        if let Some(name) = subscription.share {
            return Some(Address {
                id: FeedId::new(FeedKind::Queue, name).ok()?,
                filter: Some(filter.into()),
                tenant: None,
                start: None,
                is_shared: true,
            });
        }
        let mut levels = mount_point.strip_prefix(filter).splitn(3, '/');
        let (kind, name, start) = match (levels.next()?, levels.next()?) {
            ("$queue", name) => (FeedKind::Queue, name, None),
            ("$stream", level) => match level.split_once('@') {
                Some((name, start)) => (FeedKind::Stream, name, Some(start.into())),
                None => (FeedKind::Stream, level, None),
            },
            _ => return None,
        };
        let named = levels.next();
        let tenant = mount_point.tenant().filter(|_| named.is_none());
        let rest = named.or((!mount_point.is_empty()).then_some("#"));
        Some(Address {
            id: FeedId::new(kind, name).ok()?,
            filter: rest.map(|rest| mount_point.add_prefix(rest).into_owned()),
            tenant: tenant.map(Into::into),
            start,
            is_shared: false,
        })
    }

    /// Returns whether the address names a declared feed. For a shared subscription, the filter must also overlap a topic of
    /// the queue, because an unrelated group can have the same name as the queue.
    pub fn is_declared(&self, catalog: &Catalog) -> bool {
        let Some(definition) = catalog.get(&self.id) else {
            return false;
        };
        let Some(shared) = self.filter.as_deref().filter(|_| self.is_shared) else {
            return true;
        };
        let mut taken = definition
            .topics
            .iter()
            .map(|topic| topic.as_subscription().filter);
        TopicFilter::new_bounded(shared, usize::MAX)
            .is_ok_and(|shared| taken.any(|filter| filter.overlaps(shared)))
    }

    /// Returns the consumer as which a client with this address gets messages.
    pub fn consumer(&self, client_id: &str) -> Consumer {
        Consumer {
            client_id: client_id.into(),
            filter: self.filter.clone(),
            tenant: self.tenant.clone(),
            wants_expired: false,
        }
    }

    /// Returns whether a client with this address gets the stored messages that have this topic.
    pub fn matches(&self, topic: &str) -> bool {
        TopicMatcher::new(&self.consumer("")).matches_topic(|| topic)
    }

    /// Returns the addresses to which a consumer needs a link: each partition of a stream, or the whole queue.
    pub fn link_targets(&self, catalog: &Catalog) -> Vec<Address> {
        match catalog.get(&self.id) {
            Some(stream) if self.id.kind() == FeedKind::Stream => stream
                .partitions()
                .map(|id| Address { id, ..self.clone() })
                .collect(),
            _ => vec![self.clone()],
        }
    }

    /// Returns whether two addresses read the same topics of the same stream, from any start.
    pub fn reads_same_topics(&self, other: &Address) -> bool {
        self.id.kind() == FeedKind::Stream
            && other.id.kind() == FeedKind::Stream
            && self.id.name() == other.id.name()
            && self.filter == other.filter
    }

    /// Returns whether a subscription might have the form `$share/...`, `$queue/...` or `$stream/...`, with which
    /// clients consume a queue or stream. This quick check ignores the listener's mount point (topic prefix), so it can
    /// return false positives.
    pub fn may_be_address(subscription: &SubscriptionBuf) -> bool {
        let text = subscription.as_str();
        text.starts_with("$share/") || text.contains("$queue/") || text.contains("$stream/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, mount_point: &str) -> Option<(String, Option<String>, Option<String>)> {
        let address = Address::parse(
            &SubscriptionBuf::new(text).ok()?,
            &MountPoint::new(mount_point),
        )?;
        Some((address.id.topic(), address.filter, address.start))
    }

    #[test]
    fn addresses_name_a_feed_a_filter_and_a_start() {
        let cases = [
            ("$queue/jobs", "", "$queue/jobs", None, None),
            ("$queue/jobs/a/+", "", "$queue/jobs", Some("a/+"), None),
            ("$share/jobs/a/#", "", "$queue/jobs", Some("a/#"), None),
            ("$stream/log@1h/a", "", "$stream/log", Some("a"), Some("1h")),
            (
                "site/$stream/log",
                "site/",
                "$stream/log",
                Some("site/#"),
                None,
            ),
            (
                "site/$queue/jobs/a",
                "site/",
                "$queue/jobs",
                Some("site/a"),
                None,
            ),
        ];
        for (text, mount_point, topic, filter, start) in cases {
            let expected = (topic.into(), filter.map(Into::into), start.map(Into::into));
            assert_eq!(parse(text, mount_point), Some(expected), "{text}");
        }
    }

    #[test]
    fn other_filters_are_no_addresses() {
        for text in [
            "$queue",
            "$queue/#",
            "$queue/+/a",
            "a/$queue/jobs",
            "$queue/a@1h",
            "#",
        ] {
            assert_eq!(parse(text, ""), None, "{text}");
        }
    }
}

//! Topic prefix for the clients of a listener or tenant.

use std::borrow::Cow;

use crate::{Subscription, SubscriptionBuf, TopicError, tenant};

/// Prefix that the broker adds to all topics from a client, and removes from topics sent to it. Empty for clients that
/// can see the whole topic tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MountPoint(Box<str>);

impl MountPoint {
    /// Creates a mount point. `prefix` must be empty or end with `/`.
    pub fn new(prefix: &str) -> Self {
        MountPoint(prefix.into())
    }

    /// Creates the mount point of a [tenant].
    pub fn of_tenant(name: &str) -> Self {
        MountPoint(tenant::topic(name, "").into())
    }

    /// Returns the tenant whose mount point this is.
    pub fn tenant(&self) -> Option<&str> {
        tenant::split(&self.0).and_then(|(name, rest)| rest.is_empty().then_some(name))
    }

    /// Returns the topic prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the length of the topic prefix in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds the mount point's prefix to a topic from a client.
    pub fn add_prefix<'t>(&self, topic: &'t str) -> Cow<'t, str> {
        if self.is_empty() {
            Cow::Borrowed(topic)
        } else if topic.starts_with('$')
            && let Some(name) = self.tenant()
        {
            Cow::Owned(tenant::topic(name, topic))
        } else {
            Cow::Owned([&self.0, topic].concat())
        }
    }

    /// Returns whether the topic starts with the mount point's prefix.
    pub fn contains(&self, topic: &[u8]) -> bool {
        self.is_empty() || topic.starts_with(self.0.as_bytes()) || self.has_dollar_topic(topic)
    }

    /// Returns whether this is a tenant's mount point and `topic` is one of that tenant's `$` topics, such as
    /// `$tenant/acme:$SYS/clients`.
    #[cold]
    fn has_dollar_topic(&self, topic: &[u8]) -> bool {
        self.tenant()
            .is_some_and(|name| topic.starts_with(tenant::topic(name, "$").as_bytes()))
    }

    /// Removes the mount point's prefix from a topic. Topics without the prefix stay unchanged.
    pub fn strip_prefix<'t>(&self, topic: &'t str) -> &'t str {
        if self.contains(topic.as_bytes()) {
            &topic[self.len()..]
        } else {
            topic
        }
    }

    /// Adds the mount point's prefix to a subscription from a client.
    ///
    /// # Errors
    /// If the subscription is too long or has too many levels with the prefix.
    pub fn add_prefix_to_subscription(
        &self,
        subscription: Subscription<'_>,
    ) -> Result<SubscriptionBuf, TopicError> {
        let filter = subscription.filter;
        SubscriptionBuf::new(match subscription.share {
            Some(share) => format!("$share/{share}/{}", self.add_prefix(filter.as_str())),
            None => self.add_prefix(filter.as_str()).into_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_names_and_filters() {
        let mounted = |text| {
            let subscription = Subscription::new(text)?;
            MountPoint::new("tenant/").add_prefix_to_subscription(subscription)
        };
        assert_eq!(MountPoint::new("tenant/").add_prefix("a"), "tenant/a");
        assert_eq!(mounted("+/a").unwrap().as_str(), "tenant/+/a");
        assert_eq!(mounted("$share/g/a").unwrap().as_str(), "$share/g/tenant/a");
        assert_eq!(mounted(&"a".repeat(65_530)), Err(TopicError::TooLong));
    }

    #[test]
    fn strips_only_its_own_prefix() {
        let mount_point = MountPoint::new("tenant/");
        assert!(mount_point.contains(b"tenant/a"));
        assert!(!mount_point.contains(b"tenant"));
        assert!(!mount_point.contains(b"others/a"));
        assert!(MountPoint::default().contains(b"a"));
        assert_eq!(mount_point.strip_prefix("tenant/a"), "a");
        assert_eq!(mount_point.strip_prefix("others/a"), "others/a");
    }
}

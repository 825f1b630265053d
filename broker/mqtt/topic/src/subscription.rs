//! Topic filters with an optional share name, as in SUBSCRIBE.

use std::fmt;
use std::sync::Arc;

use crate::{LEVELS_CEILING, MAX_LEVELS, TopicError, TopicFilter};

const SHARE_PREFIX: &str = "$share/";

/// Topic filter of a SUBSCRIBE, split into share name and filter if the subscription is shared (MQTT 5 section 4.8.2).
///
/// ```
/// use dunlin_topic::{Subscription, TopicError};
///
/// let subscription = Subscription::new("$share/workers/jobs/+")?;
/// assert_eq!(subscription.share, Some("workers"));
/// assert_eq!(subscription.filter.as_str(), "jobs/+");
/// # Ok::<(), TopicError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Subscription<'a> {
    /// Share name. Each message goes to only one subscriber with the same share name and filter. `None` if the
    /// subscription is not shared.
    pub share: Option<&'a str>,
    /// Filter for topic names.
    pub filter: TopicFilter<'a>,
}

impl<'a> Subscription<'a> {
    /// Parses the topic filter of a SUBSCRIBE, which may have at most [`MAX_LEVELS`] levels.
    pub fn new(text: &'a str) -> Result<Self, TopicError> {
        Self::new_bounded(text, MAX_LEVELS)
    }

    /// Parses the topic filter of a SUBSCRIBE, which may have at most `max_levels` levels, not counting `$share` and
    /// the share name.
    pub fn new_bounded(text: &'a str, max_levels: usize) -> Result<Self, TopicError> {
        let Some(shared) = text.strip_prefix(SHARE_PREFIX) else {
            let filter = TopicFilter::new_bounded(text, max_levels)?;
            return Ok(Self {
                share: None,
                filter,
            });
        };
        if text.len() > crate::MAX_TOPIC_BYTES {
            return Err(TopicError::TooLong);
        }
        let (share, filter) = shared.split_once('/').unwrap_or((shared, ""));
        if share.is_empty() || share.contains(['+', '#']) {
            return Err(TopicError::InvalidShareName);
        }
        if share.contains('\0') {
            return Err(TopicError::Nul);
        }
        if filter.is_empty() {
            return Err(TopicError::ShareWithoutFilter);
        }
        Ok(Self {
            share: Some(share),
            filter: TopicFilter::new_bounded(filter, max_levels)?,
        })
    }
}

/// Owned version of [`Subscription`], stored as text including `$share/` and the share name. Clones share
/// the text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionBuf(Arc<str>);

impl SubscriptionBuf {
    /// Creates a subscription of up to [`LEVELS_CEILING`] levels.
    ///
    /// # Errors
    /// If the text is not a valid subscription.
    pub fn new(text: impl Into<Arc<str>>) -> Result<Self, TopicError> {
        let text = text.into();
        Subscription::new_bounded(&text, LEVELS_CEILING)?;
        Ok(SubscriptionBuf(text))
    }

    /// Returns the subscription as a borrowed [`Subscription`], without validating the text again.
    pub fn as_subscription(&self) -> Subscription<'_> {
        let shared = self.0.strip_prefix(SHARE_PREFIX);
        match shared.and_then(|shared| shared.split_once('/')) {
            Some((share, filter)) => Subscription {
                share: Some(share),
                filter: TopicFilter::from_valid(filter),
            },
            None => Subscription {
                share: None,
                filter: TopicFilter::from_valid(&self.0),
            },
        }
    }

    /// Returns the subscription as text, including `$share/` and the share name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the text of [`SubscriptionBuf::as_str`], for keeping it without a copy.
    pub fn shared_text(&self) -> &Arc<str> {
        &self.0
    }
}

impl fmt::Display for SubscriptionBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mqtt5_4_8_2_a_shared_subscription_is_split() {
        let cases = [
            ("$share/group/a", "group", "a"),
            ("$share/group//", "group", "/"),
            ("$share/group//a", "group", "/a"),
            ("$share/g/+/b/#", "g", "+/b/#"),
            ("$share/$share/x", "$share", "x"),
            ("$share/g/$share/x/y", "g", "$share/x/y"),
        ];
        for (text, share, filter) in cases {
            let parsed = Subscription::new(text).map(|s| (s.share, s.filter.as_str()));
            assert_eq!(parsed, Ok((Some(share), filter)), "{text}");
        }
    }

    #[test]
    fn owned_subscription_keeps_its_fields() {
        for text in ["a/+", "$share/g//a/#", "$share/$share/x", "$SYS/#"] {
            let owned = SubscriptionBuf::new(text).expect("a subscription");
            assert_eq!(Ok(owned.as_subscription()), Subscription::new(text));
        }
        assert!(SubscriptionBuf::new("$share/g").is_err());
    }

    #[test]
    fn mqtt5_4_8_2_other_filters_are_not_shared() {
        for text in [
            "a/b",
            "$share",
            "$shared/g/a",
            "$SHARE/g/a",
            "a/$share/g",
            "/$share/g/a",
            "#",
        ] {
            let parsed = Subscription::new(text).map(|s| (s.share, s.filter.as_str()));
            assert_eq!(parsed, Ok((None, text)));
        }
    }

    #[test]
    fn mqtt5_4_8_2_1_a_share_name_has_a_character_and_no_wildcard() {
        for text in [
            "$share/",
            "$share//",
            "$share//a",
            "$share/+/a",
            "$share/#/a",
            "$share/g+/a",
            "$share/#",
        ] {
            assert_eq!(
                Subscription::new(text),
                Err(TopicError::InvalidShareName),
                "{text}"
            );
        }
        assert_eq!(Subscription::new("$share/g\0/a"), Err(TopicError::Nul));
    }

    #[test]
    fn mqtt5_4_8_2_2_a_share_name_is_followed_by_a_filter() {
        for text in ["$share/g", "$share/g/"] {
            assert_eq!(
                Subscription::new(text),
                Err(TopicError::ShareWithoutFilter),
                "{text}"
            );
        }
        assert_eq!(
            Subscription::new("$share/g/a/#/b"),
            Err(TopicError::MisplacedMultiLevelWildcard)
        );
        assert_eq!(
            Subscription::new("$share/g/a+"),
            Err(TopicError::MisplacedSingleLevelWildcard)
        );
    }

    #[test]
    fn length_limits_apply_to_filter_with_and_without_prefix() {
        let longest = format!("$share/g/{}", "a".repeat(65_526));
        assert_eq!(longest.len(), 65_535);
        assert!(Subscription::new(&longest).is_ok());
        assert_eq!(
            Subscription::new(&format!("{longest}a")),
            Err(TopicError::TooLong)
        );
        assert!(Subscription::new_bounded("$share/g/a/b", 2).is_ok());
        assert_eq!(
            Subscription::new_bounded("$share/g/a/b/c", 2),
            Err(TopicError::TooDeep)
        );
    }
}

//! Interface for authorizers.

use std::fmt;
use std::path::PathBuf;

use dunlin_topic::TopicFilter;

use crate::{AccessRequest, AccessResponse, Coverage, Decision, Principal, RequestedSubscription};

/// Decides what a client may publish and receive.
///
/// Called for each message without a cached decision, so implementations must respond from memory within microseconds.
pub trait Authorizer: Send + Sync {
    /// Decides whether `principal` may publish to a topic or receive from it.
    fn authorize(&self, principal: &Principal, request: &AccessRequest<'_>) -> AccessResponse;

    /// Explains the decision in human-readable form, for logs and `dunlin explain`. Not called for each message.
    fn explain(&self, principal: &Principal, request: &AccessRequest<'_>) -> Explanation {
        match self.authorize(principal, request).decision {
            Decision::Allow => "the access rules allow it".into(),
            _ => "the access rules deny it".into(),
        }
    }

    /// Decides whether `principal` may subscribe at all.
    ///
    /// The default accepts every subscription. [`topic_filter_coverage`](Self::topic_filter_coverage) then decides what
    /// is delivered, and [`authorize`](Self::authorize) checks each message if that returns `Mixed`.
    fn subscribe(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
    ) -> Decision {
        let _ = (principal, subscription);
        Decision::Allow
    }

    /// Returns whether `principal` may receive all, some or none of the topics that match `filter`.
    ///
    /// For a shared subscription, `filter` doesn't include `$share/group/`. [`Coverage::Mixed`] is always a valid
    /// result. The other values must be certain, because they are cached until
    /// [`decision_cache_epoch`](Self::decision_cache_epoch) changes.
    fn topic_filter_coverage(&self, principal: &Principal, filter: TopicFilter<'_>) -> Coverage;

    /// Returns the name of the plugin for logs, or `None` if the authorizer is not a plugin.
    fn plugin_name(&self) -> Option<&str> {
        None
    }

    /// Returns whether decisions depend only on client ID and user name. Such an authorizer can also decide about
    /// offline clients.
    fn decides_by_client_id_and_user_name_only(&self) -> bool {
        false
    }

    /// Returns a number that increases whenever an earlier response may have become invalid.
    fn decision_cache_epoch(&self) -> u64 {
        0
    }
}

/// Human-readable explanation of a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// File and line of the deciding rule.
    pub location: Option<(PathBuf, Option<u32>)>,
    /// Text of the explanation, such as "this rule denies it".
    pub text: String,
}

impl From<&str> for Explanation {
    fn from(text: &str) -> Self {
        let text = text.to_owned();
        Explanation {
            location: None,
            text,
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Some((file, Some(line))) => write!(f, "{}:{line}: ", file.display())?,
            Some((file, None)) => write!(f, "{}: ", file.display())?,
            None => {}
        }
        f.write_str(&self.text)
    }
}

//! Cache of recent access decisions of one connection.

use dunlin_time::Monotonic;
use dunlin_topic::{TopicFilterBuf, TopicName};

use crate::{AccessPolicy, AccessRequest, AccessResponse, Action, Decision, Principal, Validity};

/// A decision without an expiry time is only added to the cache as an extra entry while it has fewer entries than this.
/// The limit is low because such decisions come from rules in memory, which are cheap to evaluate again.
const MAX_ENTRIES: usize = 4;

/// Number of cached decisions at which the cache counts as full for decisions with a time limit. Such decisions come
/// from plugins, which are expensive to call again.
const MAX_TIMED_ENTRIES: usize = 32;

/// Maximum length of a cached topic name or topic filter. Limits the cache to about 20 KiB.
const MAX_TOPIC_BYTES: usize = 256;

/// Caches the latest decisions of one connection. Repeated use of the same topics then costs only a string comparison.
///
/// Takes the memory of one pointer until the first decision is cached. The cache is cleared when
/// [`AccessPolicy::decision_cache_epoch`] changes. Only [`Decision::Allow`] and [`Decision::Deny`] are cached.
#[derive(Debug, Default)]
pub struct DecisionCache(Option<Box<Entries>>);

#[derive(Debug)]
struct Entries {
    decision_cache_epoch: u64,
    /// Index in `entries` of the decision to replace next.
    next: usize,
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    /// Topic name for which the decision was last used. Comparing it is cheaper than matching `scope`.
    topic: String,
    /// Topic filter for which the decision is valid, if it isn't limited to one topic.
    scope: Option<TopicFilterBuf>,
    action: Action,
    allowed: bool,
    /// Time at which the decision expires, or `None` if it is valid until [`AccessPolicy::decision_cache_epoch`] changes.
    expires_at: Option<Monotonic>,
}

/// Access decision, and whether the caller may reuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedDecision {
    /// Decision about the request.
    pub decision: Decision,
    /// Whether the decision is also valid for later identical requests.
    pub is_cacheable: bool,
}

impl DecisionCache {
    /// Returns the cached decision, or calls [`AccessPolicy::authorize`] and caches the result.
    ///
    /// Use one cache per principal, because cache entries don't store the principal.
    pub fn authorize(
        &mut self,
        access: &AccessPolicy,
        principal: &Principal,
        request: &AccessRequest<'_>,
        now: Monotonic,
    ) -> CachedDecision {
        if access.allows_every_topic()
            && principal.granted_rules().is_none()
            && !access.needs_tenant_grant(principal, request.topic.as_str().as_bytes())
        {
            return CachedDecision {
                decision: Decision::Allow,
                is_cacheable: true,
            };
        }
        let decision_cache_epoch = access.decision_cache_epoch();
        if let Some(allowed) = self.get(decision_cache_epoch, request.action, request.topic, now) {
            let decision = if allowed {
                Decision::Allow
            } else {
                Decision::Deny
            };
            return CachedDecision {
                decision,
                is_cacheable: true,
            };
        }
        let AccessResponse { decision, validity } = access.authorize(principal, request);
        let allowed = match decision {
            Decision::Allow => true,
            Decision::Deny => false,
            Decision::Next | Decision::Unavailable => {
                return CachedDecision {
                    decision,
                    is_cacheable: false,
                };
            }
        };
        let is_cacheable = validity != Validity::Once;
        self.insert(decision_cache_epoch, request, allowed, validity, now);
        CachedDecision {
            decision,
            is_cacheable,
        }
    }

    /// Returns whether the action is allowed, if the decision for exactly this topic is cached. Accepts the topic as
    /// bytes that have not been validated.
    pub fn get_by_bytes(
        &self,
        access: &AccessPolicy,
        action: Action,
        topic: &[u8],
        now: Monotonic,
    ) -> Option<bool> {
        let cache = self
            .0
            .as_ref()
            .filter(|cache| cache.decision_cache_epoch == access.decision_cache_epoch())?;
        let mut entries = cache.entries.iter();
        let found = entries.find(|entry| entry.matches_last_topic(action, topic, now));
        found.map(|entry| entry.allowed)
    }

    /// Returns whether the action is allowed, if a decision from this [`AccessPolicy::decision_cache_epoch`] is cached.
    pub fn get(
        &mut self,
        decision_cache_epoch: u64,
        action: Action,
        topic: TopicName<'_>,
        now: Monotonic,
    ) -> Option<bool> {
        let cache = self
            .0
            .as_mut()
            .filter(|cache| cache.decision_cache_epoch == decision_cache_epoch)?;
        let bytes = topic.as_str().as_bytes();
        let mut entries = cache.entries.iter();
        if let Some(entry) = entries.find(|entry| entry.matches_last_topic(action, bytes, now)) {
            return Some(entry.allowed);
        }
        let mut entries = cache.entries.iter_mut();
        let entry = entries.find(|entry| entry.matches_scope(action, topic, now))?;
        if topic.as_str().len() <= MAX_TOPIC_BYTES {
            entry.topic.clear();
            entry.topic.push_str(topic.as_str());
        }
        Some(entry.allowed)
    }

    /// Caches a decision that was made in this [`AccessPolicy::decision_cache_epoch`], if its validity permits that.
    pub fn insert(
        &mut self,
        decision_cache_epoch: u64,
        request: &AccessRequest<'_>,
        allowed: bool,
        validity: Validity,
        now: Monotonic,
    ) {
        let (expires_at, scope) = match validity {
            Validity::Once => return,
            Validity::UntilEpoch => (None, None),
            Validity::For { duration, scope } => {
                let scope = scope
                    .filter(|scope| scope.len() <= MAX_TOPIC_BYTES)
                    .and_then(|scope| TopicFilterBuf::new(scope).ok())
                    .filter(|scope| scope.as_filter().matches(request.topic));
                (Some(now + duration), scope)
            }
        };
        let topic = request.topic.as_str();
        if topic.len() > MAX_TOPIC_BYTES && scope.is_none() {
            return;
        }
        let cache = self
            .0
            .get_or_insert_with(|| Box::new(Entries::new(decision_cache_epoch)));
        if cache.decision_cache_epoch != decision_cache_epoch {
            **cache = Entries::new(decision_cache_epoch);
        }
        let entry = cache.next_entry(expires_at.is_some());
        entry.topic.clear();
        if topic.len() <= MAX_TOPIC_BYTES {
            entry.topic.push_str(topic);
        }
        entry.scope = scope;
        entry.action = request.action;
        entry.allowed = allowed;
        entry.expires_at = expires_at;
    }
}

impl Entry {
    /// Returns whether this cached decision was last used for `topic` and is still valid.
    fn matches_last_topic(&self, action: Action, topic: &[u8], now: Monotonic) -> bool {
        self.topic.as_bytes() == topic && self.is_valid(action, now)
    }

    /// Returns whether this cached decision is valid for a topic filter that matches `topic`, and hasn't expired.
    fn matches_scope(&self, action: Action, topic: TopicName<'_>, now: Monotonic) -> bool {
        let Some(scope) = &self.scope else {
            return false;
        };
        self.is_valid(action, now) && scope.as_filter().matches(topic)
    }

    fn is_valid(&self, action: Action, now: Monotonic) -> bool {
        self.action == action && self.expires_at.is_none_or(|expires_at| now < expires_at)
    }
}

impl Entries {
    fn new(decision_cache_epoch: u64) -> Self {
        Self {
            decision_cache_epoch,
            next: 0,
            entries: Vec::new(),
        }
    }

    /// Returns the cache entry to fill next: a new one, or the existing ones in turn if the cache is full. Reusing its
    /// memory avoids an allocation per topic.
    fn next_entry(&mut self, is_timed: bool) -> &mut Entry {
        let max_entries = if is_timed {
            MAX_TIMED_ENTRIES
        } else {
            MAX_ENTRIES
        };
        let at = if self.entries.len() < max_entries {
            self.entries.push(Entry {
                topic: String::new(),
                scope: None,
                action: Action::Publish,
                allowed: false,
                expires_at: None,
            });
            self.entries.len() - 1
        } else {
            let at = self.next % self.entries.len();
            self.next = at + 1;
            at
        };
        &mut self.entries[at]
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, atomic::Ordering};

    use super::*;
    use std::time::Duration;

    use crate::access::tests::ConstantAuthorizer;

    struct Rules {
        constant: Arc<ConstantAuthorizer>,
        access: AccessPolicy,
        cache: DecisionCache,
    }

    impl Rules {
        fn new(decision: Decision) -> Self {
            Self::responding(decision.into())
        }

        fn responding(response: AccessResponse) -> Self {
            let constant = Arc::new(ConstantAuthorizer {
                response: Some(response),
                ..Default::default()
            });
            let access = AccessPolicy::allow_all()
                .with_authorizer(Arc::<ConstantAuthorizer>::clone(&constant));
            Self {
                constant,
                access,
                cache: DecisionCache::default(),
            }
        }

        /// Returns the decision, and how many times the authorizer was called.
        fn ask(&mut self, action: Action, topic: &str) -> (Decision, u64) {
            self.ask_at(Monotonic(0), action, topic)
        }

        fn ask_at(&mut self, now: Monotonic, action: Action, topic: &str) -> (Decision, u64) {
            let before = self.constant.calls.load(Ordering::Relaxed);
            let topic = TopicName::new(topic).expect("a valid name");
            let principal = Principal::new("c", None);
            let request = AccessRequest::new(action, topic);
            let cached = self
                .cache
                .authorize(&self.access, &principal, &request, now);
            (
                cached.decision,
                self.constant.calls.load(Ordering::Relaxed) - before,
            )
        }
    }

    #[test]
    fn recent_decisions_are_cached() {
        for decision in [Decision::Allow, Decision::Deny] {
            let mut rules = Rules::new(decision);
            for topic in ["a", "b", "c", "d"] {
                assert_eq!(rules.ask(Action::Publish, topic), (decision, 1));
            }
            for topic in ["a", "b", "c", "d"] {
                assert_eq!(rules.ask(Action::Publish, topic), (decision, 0));
            }
            assert_eq!(rules.ask(Action::Publish, "e"), (decision, 1));
            assert_eq!(rules.ask(Action::Publish, "b"), (decision, 0));
            assert_eq!(rules.ask(Action::Publish, "a"), (decision, 1));
            // The decision for "e" has replaced the one for "a". The new decision for "a" has then replaced the one for
            // "b".
            assert_eq!(rules.ask(Action::Publish, "e"), (decision, 0));
            assert_eq!(rules.ask(Action::Publish, "b"), (decision, 1));
        }
    }

    #[test]
    fn cache_distinguishes_actions_and_topics() {
        let mut rules = Rules::new(Decision::Allow);
        assert_eq!(rules.ask(Action::Publish, "a").1, 1);
        assert_eq!(rules.ask(Action::Receive, "a").1, 1);
        assert_eq!(rules.ask(Action::Publish, "a/b").1, 1);
        assert_eq!(rules.ask(Action::Publish, "A").1, 1);
    }

    #[test]
    fn new_epoch_clears_cache() {
        let mut rules = Rules::new(Decision::Allow);
        rules.ask(Action::Publish, "a");
        rules.ask(Action::Publish, "b");
        rules
            .constant
            .decision_cache_epoch
            .fetch_add(1, Ordering::Relaxed);
        assert_eq!(rules.ask(Action::Publish, "a").1, 1);
        assert_eq!(rules.ask(Action::Publish, "a").1, 0);
        assert_eq!(rules.ask(Action::Publish, "b").1, 1);
    }

    #[test]
    fn timed_decision_expires() {
        let time = Duration::from_millis(100);
        let timed_response = |scope: Option<&str>| AccessResponse {
            decision: Decision::Allow,
            validity: Validity::For {
                duration: time,
                scope: scope.map(Into::into),
            },
        };
        let mut rules = Rules::responding(timed_response(None));
        assert_eq!(rules.ask_at(Monotonic(5), Action::Publish, "a/b").1, 1);
        assert_eq!(rules.ask_at(Monotonic(104), Action::Publish, "a/b").1, 0);
        assert_eq!(rules.ask_at(Monotonic(105), Action::Publish, "a/b").1, 1);
        assert_eq!(rules.ask_at(Monotonic(6), Action::Publish, "a/c").1, 1);

        let mut rules = Rules::responding(timed_response(Some("a/#")));
        assert_eq!(rules.ask_at(Monotonic(5), Action::Publish, "a/b").1, 1);
        assert_eq!(rules.ask_at(Monotonic(6), Action::Publish, "a/c").1, 0);
        assert_eq!(rules.ask_at(Monotonic(6), Action::Publish, "a/b").1, 0);
        let cached = |rules: &Rules, action, topic: &[u8], now| {
            let cache = &rules.cache;
            cache.get_by_bytes(&rules.access, action, topic, Monotonic(now))
        };
        assert_eq!(cached(&rules, Action::Publish, b"a/b", 6), Some(true));
        assert_eq!(cached(&rules, Action::Publish, b"a/c", 6), None);
        assert_eq!(cached(&rules, Action::Publish, b"a/b", 105), None);
        assert_eq!(cached(&rules, Action::Receive, b"a/b", 6), None);
        assert_eq!(rules.ask_at(Monotonic(6), Action::Receive, "a/c").1, 1);
        assert_eq!(rules.ask_at(Monotonic(6), Action::Publish, "b").1, 1);
        assert_eq!(rules.ask_at(Monotonic(105), Action::Publish, "a/c").1, 1);
    }

    #[test]
    fn more_timed_decisions_are_cached() {
        let mut rules = Rules::responding(AccessResponse {
            decision: Decision::Deny,
            validity: Validity::For {
                duration: Duration::from_secs(1),
                scope: None,
            },
        });
        let topics: Vec<_> = (0..=MAX_TIMED_ENTRIES).map(|n| n.to_string()).collect();
        for topic in &topics[..MAX_TIMED_ENTRIES] {
            assert_eq!(rules.ask(Action::Receive, topic).1, 1);
        }
        for topic in &topics[..MAX_TIMED_ENTRIES] {
            assert_eq!(rules.ask(Action::Receive, topic), (Decision::Deny, 0));
        }
        assert_eq!(rules.ask(Action::Receive, &topics[MAX_TIMED_ENTRIES]).1, 1);
        assert_eq!(rules.ask(Action::Receive, &topics[0]).1, 1);
    }

    #[test]
    fn unavailable_one_time_and_long_topic_decisions_are_not_cached() {
        let mut rules = Rules::new(Decision::Unavailable);
        assert_eq!(rules.ask(Action::Publish, "a"), (Decision::Unavailable, 1));
        assert_eq!(rules.ask(Action::Publish, "a").1, 1);
        assert!(rules.cache.0.is_none());

        let mut rules = Rules::responding(AccessResponse {
            decision: Decision::Allow,
            validity: Validity::Once,
        });
        assert_eq!(rules.ask(Action::Publish, "a"), (Decision::Allow, 1));
        assert_eq!(rules.ask(Action::Publish, "a").1, 1);
        assert!(rules.cache.0.is_none());

        let mut rules = Rules::new(Decision::Allow);
        let (fits, long) = ("a".repeat(MAX_TOPIC_BYTES), "a".repeat(MAX_TOPIC_BYTES + 1));
        assert_eq!(
            [
                rules.ask(Action::Publish, &fits).1,
                rules.ask(Action::Publish, &fits).1
            ],
            [1, 0]
        );
        assert_eq!(
            [
                rules.ask(Action::Publish, &long).1,
                rules.ask(Action::Publish, &long).1
            ],
            [1, 1]
        );
    }

    #[test]
    fn reports_whether_decision_is_cacheable() {
        let for_a_time = Validity::For {
            duration: Duration::from_secs(1),
            scope: None,
        };
        for (decision, validity, is_cacheable) in [
            (Decision::Allow, Validity::UntilEpoch, true),
            (Decision::Deny, for_a_time, true),
            (Decision::Allow, Validity::Once, false),
            (Decision::Unavailable, Validity::UntilEpoch, false),
        ] {
            let mut rules = Rules::responding(AccessResponse { decision, validity });
            let topic = TopicName::new("a").expect("a valid name");
            let request = AccessRequest::new(Action::Publish, topic);
            let principal = Principal::new("c", None);
            let cached = rules
                .cache
                .authorize(&rules.access, &principal, &request, Monotonic(0));
            assert_eq!(
                cached,
                CachedDecision {
                    decision,
                    is_cacheable
                }
            );
        }
    }

    #[test]
    fn allow_all_policy_caches_nothing() {
        let mut cache = DecisionCache::default();
        let topic = TopicName::new("a").expect("a valid name");
        let principal = Principal::new("c", None);
        let request = AccessRequest::new(Action::Publish, topic);
        let cached = cache.authorize(
            &AccessPolicy::allow_all(),
            &principal,
            &request,
            Monotonic(0),
        );
        assert_eq!(
            cached,
            CachedDecision {
                decision: Decision::Allow,
                is_cacheable: true
            }
        );
        assert!(cache.0.is_none());
        assert_eq!(size_of::<DecisionCache>(), size_of::<usize>());
    }
}

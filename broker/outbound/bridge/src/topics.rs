//! Topic rules of a remote system, equivalent to the `topic` lines of `mosquitto.conf`.

use std::borrow::Cow;

use dunlin_codec::Qos;
use dunlin_topic::{LEVELS_CEILING, MountPoint, Subscription, TopicError, TopicFilter, TopicName};

use crate::error::SettingsError;

/// Rule for the topics to forward. Mosquitto: `topic pattern direction qos local_prefix remote_prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicRule {
    /// Topic filter without the prefixes. If empty, the single topic `local_prefix` is mapped to the single topic
    /// `remote_prefix`.
    pub pattern: String,
    /// Direction in which messages are forwarded.
    pub direction: Direction,
    /// QoS of the subscriptions, which is the maximum QoS of forwarded messages.
    pub qos: Qos,
    /// Prefix of the topic filter on the local broker. May be empty.
    pub local_prefix: String,
    /// Prefix of the topic filter on the remote broker. May be empty.
    pub remote_prefix: String,
}

/// Direction in which a remote system forwards messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    /// Messages are forwarded from the local broker to the remote system.
    #[default]
    Out,
    /// Messages are forwarded from the remote system to the local broker.
    In,
    /// Messages are forwarded in both directions.
    Both,
}

impl Direction {
    pub(crate) fn forwards_to_remote(self) -> bool {
        self != Direction::In
    }

    pub(crate) fn forwards_from_remote(self) -> bool {
        self != Direction::Out
    }
}

impl TopicRule {
    /// Returns the topic filter on the local broker.
    pub(crate) fn local_filter(&self) -> String {
        format!("{}{}", self.local_prefix, self.pattern)
    }
}

impl Default for TopicRule {
    /// Forwards all topics to the remote broker at QoS 0, without prefixes.
    fn default() -> Self {
        TopicRule {
            pattern: "#".into(),
            direction: Direction::Out,
            qos: Qos::AtMostOnce,
            local_prefix: String::new(),
            remote_prefix: String::new(),
        }
    }
}

/// The validated topic rules of a remote system.
#[derive(Debug)]
pub(crate) struct Topics {
    rules: Vec<Rule>,
    /// Topic filters to which the session on the local broker is already subscribed.
    existing_filters: Vec<String>,
}

#[derive(Debug)]
struct Rule {
    direction: Direction,
    qos: Qos,
    local: RuleSide,
    remote: RuleSide,
    /// Whether a prefix is configured. Otherwise topics are not renamed.
    renames: bool,
}

/// Topic filter and prefix of a rule on one of the two brokers.
#[derive(Debug)]
struct RuleSide {
    /// Topic filter to subscribe to. May be a shared subscription.
    subscription: String,
    /// Byte offset of the topic filter in `subscription`. It follows `$share/<group>/` in a shared subscription.
    filter_at: usize,
    prefix: String,
}

/// One of the two ends between which messages are forwarded: the local broker, or the remote system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerSide {
    Local,
    Remote,
}

impl Topics {
    /// Validates the topic rules.
    ///
    /// # Errors
    /// A topic filter is invalid, or a rule without a pattern doesn't have both prefixes, which Mosquitto rejects, too.
    pub fn new(rules: &[TopicRule]) -> Result<Self, SettingsError> {
        let rules = rules.iter().map(Rule::new);
        Ok(Topics {
            rules: rules.collect::<Result<_, _>>()?,
            existing_filters: Vec::new(),
        })
    }

    /// Adds the topic filters to which the session on the local broker is already subscribed.
    #[must_use]
    pub fn with_filters_already_subscribed_locally(self, existing_filters: Vec<String>) -> Self {
        Topics {
            existing_filters,
            ..self
        }
    }

    /// Returns the topic filters to subscribe to on this broker, each with the highest QoS of all its rules.
    pub fn subscriptions(&self, side: BrokerSide) -> Vec<(&str, Qos)> {
        let mut all: Vec<(&str, Qos)> = Vec::new();
        for rule in self.rules.iter().filter(|rule| rule.forwards_from(side)) {
            let filter = rule.on_side(side).subscription.as_str();
            match all.iter_mut().find(|(known, _)| *known == filter) {
                Some((_, qos)) => *qos = rule.qos.max(*qos),
                None => all.push((filter, rule.qos)),
            }
        }
        all
    }

    /// Returns the topic filters to which an earlier configuration may have subscribed on this broker, and that are no
    /// longer needed.
    pub fn filters_to_unsubscribe(&self, side: BrokerSide) -> Vec<&str> {
        let wanted = self.subscriptions(side);
        let others = self.rules.iter().filter(|rule| !rule.forwards_from(side));
        let others = others.map(|rule| rule.on_side(side).subscription.as_str());
        let known = self
            .existing_filters
            .iter()
            .filter(|_| side == BrokerSide::Local);
        let mut unwanted: Vec<_> = others
            .chain(known.map(String::as_str))
            .filter(|filter| wanted.iter().all(|(known, _)| known != filter))
            .collect();
        unwanted.sort_unstable();
        unwanted.dedup();
        unwanted
    }

    /// Whether any topic is forwarded from this broker with QoS 2.
    pub fn uses_exactly_once(&self, side: BrokerSide) -> bool {
        let mut leaving = self.rules.iter().filter(|rule| rule.forwards_from(side));
        leaving.any(|rule| rule.qos == Qos::ExactlyOnce)
    }

    /// Returns the topic that a message gets on the other broker. Returns `None` if no rule matches, which happens with
    /// subscriptions of an earlier configuration.
    ///
    /// Like in Mosquitto, the first matching rule with a prefix determines the new topic. If there is none, a matching
    /// rule without prefixes keeps the topic.
    pub fn rename<'t>(&self, from: BrokerSide, topic: TopicName<'t>) -> Option<Cow<'t, str>> {
        let mut matched = false;
        for rule in self.rules.iter().filter(|rule| rule.forwards_from(from)) {
            if !rule.on_side(from).matches(topic) {
                continue;
            }
            if rule.renames {
                let (own, other) = (
                    &rule.on_side(from).prefix,
                    &rule.on_side(from.opposite()).prefix,
                );
                let rest = topic.as_str();
                let rest = rest.trim_prefix(own.as_str());
                return Some(if other.is_empty() {
                    rest.into()
                } else {
                    [other, rest].concat().into()
                });
            }
            matched = true;
        }
        matched.then_some(topic.as_str().into())
    }

    /// Returns the Response Topic that a request from the broker `from` gets on the other broker: the topic from which a
    /// rule forwards the reply to `topic`. Returns `None` if the Response Topic stays as it is.
    ///
    /// `caller` and `responder` are the mount points that contain the topic of the request on the two brokers. Brokers
    /// don't add a mount point to a Response Topic, so its part of a prefix is left out.
    pub fn rename_response_topic(
        &self,
        from: BrokerSide,
        topic: &str,
        caller: &MountPoint,
        responder: &MountPoint,
    ) -> Option<String> {
        let to = from.opposite();
        let mut renamed = None;
        for rule in self.rules.iter().filter(|rule| rule.forwards_from(to)) {
            let own = rule.on_side(from).prefix.as_str();
            let other = rule.on_side(to).prefix.as_str();
            let is_forwarded = |rest: &str| {
                let reply = [other, rest].concat();
                TopicName::new_bounded(&reply, LEVELS_CEILING)
                    .ok()
                    .and_then(|reply| self.rename(to, reply))
                    .is_some_and(|back| back.strip_prefix(own) == Some(rest))
            };
            let visible_own = caller.strip_prefix(own);
            let visible_other = responder.strip_prefix(other);
            // The caller has already named a topic from which the other broker forwards the reply.
            if visible_other.len() >= visible_own.len()
                && topic.strip_prefix(visible_other).is_some_and(is_forwarded)
            {
                return None;
            }
            if renamed.is_none()
                && let Some(rest) = topic.strip_prefix(visible_own)
                && is_forwarded(rest)
            {
                renamed = Some([visible_other, rest].concat());
            }
        }
        renamed.filter(|renamed| !renamed.is_empty() && renamed != topic)
    }
}

impl BrokerSide {
    pub fn opposite(self) -> BrokerSide {
        match self {
            BrokerSide::Local => BrokerSide::Remote,
            BrokerSide::Remote => BrokerSide::Local,
        }
    }
}

impl Rule {
    fn new(rule: &TopicRule) -> Result<Self, SettingsError> {
        let (local, remote) = (&rule.local_prefix, &rule.remote_prefix);
        if rule.pattern.is_empty() && (local.is_empty() || remote.is_empty()) {
            return Err(SettingsError::Invalid(
                "a topic without a pattern needs a local and a remote prefix",
            ));
        }
        Ok(Rule {
            direction: rule.direction,
            qos: rule.qos,
            local: RuleSide::new(local, &rule.pattern)?,
            remote: RuleSide::new(remote, &rule.pattern)?,
            renames: !(local.is_empty() && remote.is_empty()),
        })
    }

    fn on_side(&self, side: BrokerSide) -> &RuleSide {
        match side {
            BrokerSide::Local => &self.local,
            BrokerSide::Remote => &self.remote,
        }
    }

    /// Whether the rule forwards messages from this broker to the other one.
    fn forwards_from(&self, side: BrokerSide) -> bool {
        match side {
            BrokerSide::Local => self.direction.forwards_to_remote(),
            BrokerSide::Remote => self.direction.forwards_from_remote(),
        }
    }
}

impl RuleSide {
    fn new(prefix: &str, pattern: &str) -> Result<Self, SettingsError> {
        let subscription = [prefix, pattern].concat();
        let wrong = |error: TopicError| SettingsError::Topic(subscription.clone(), error);
        let filter = Subscription::new(&subscription).map_err(wrong)?.filter;
        let filter_at = subscription.len() - filter.as_str().len();
        Ok(RuleSide {
            filter_at,
            prefix: prefix.get(filter_at..).unwrap_or_default().into(),
            subscription,
        })
    }

    fn matches(&self, topic: TopicName<'_>) -> bool {
        // Can't fail: the filter was validated before.
        TopicFilter::new(&self.subscription[self.filter_at..])
            .is_ok_and(|filter| filter.matches(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(pattern: &str, direction: Direction, local: &str, remote: &str) -> TopicRule {
        TopicRule {
            pattern: pattern.into(),
            direction,
            qos: Qos::AtLeastOnce,
            local_prefix: local.into(),
            remote_prefix: remote.into(),
        }
    }

    fn renamed(topics: &Topics, from: BrokerSide, topic: &str) -> Option<String> {
        let name = TopicName::new(topic).unwrap();
        topics.rename(from, name).map(Cow::into_owned)
    }

    /// The test cases follow the table in the section "topic" of `man mosquitto.conf`.
    #[test]
    fn prefixes_map_as_mosquittos_table_says() {
        let valid = [
            ("pattern", "L/", "R/", "L/pattern", "R/pattern"),
            ("pattern", "L/", "", "L/pattern", "pattern"),
            ("pattern", "", "R/", "pattern", "R/pattern"),
            ("pattern", "", "", "pattern", "pattern"),
            ("", "local", "remote", "local", "remote"),
            ("a/#", "L/", "R/", "L/a/b/c", "R/a/b/c"),
            (
                "#",
                "local/topic/",
                "remote/topic/",
                "local/topic/x",
                "remote/topic/x",
            ),
            ("+/b", "", "R/", "a/b", "R/a/b"),
        ];
        for (pattern, local, remote, near, far) in valid {
            let topics = Topics::new(&[rule(pattern, Direction::Both, local, remote)]).unwrap();
            let out = renamed(&topics, BrokerSide::Local, near);
            assert_eq!(out.as_deref(), Some(far), "{pattern} {local} {remote}");
            let back = renamed(&topics, BrokerSide::Remote, far);
            assert_eq!(back.as_deref(), Some(near), "{pattern} {local} {remote}");
        }
        for (local, remote) in [("local", ""), ("", "remote"), ("", "")] {
            assert!(Topics::new(&[rule("", Direction::Both, local, remote)]).is_err());
        }
        assert!(Topics::new(&[rule("a/#", Direction::Out, "+#", "")]).is_err());
    }

    /// The expected topics follow `bridge__remap_topic_in` and `send__publish` of Mosquitto 2.0.
    #[test]
    fn the_first_rule_with_a_prefix_renames_and_no_other() {
        let topics = Topics::new(&[
            rule("a/#", Direction::Out, "", ""),
            rule("a/b", Direction::Out, "", "first/"),
            rule("a/+", Direction::Out, "", "second/"),
            rule("c", Direction::In, "", "third/"),
        ])
        .unwrap();
        let cases = [
            ("a/b", Some("first/a/b")),
            ("a/c", Some("second/a/c")),
            ("a/b/c", Some("a/b/c")),
            ("c", None),
            ("d", None),
        ];
        for (topic, expected) in cases {
            let out = renamed(&topics, BrokerSide::Local, topic);
            assert_eq!(out.as_deref(), expected, "{topic}");
        }
        let back = renamed(&topics, BrokerSide::Remote, "third/c");
        assert_eq!(back.as_deref(), Some("c"));
        assert_eq!(renamed(&topics, BrokerSide::Remote, "c"), None);
    }

    /// Checks the Response Topics of requests whose topic is in `mount_point` on the local broker.
    fn expect_response_topics(
        rules: &[TopicRule],
        mount_point: &str,
        cases: &[(BrokerSide, &str, &str)],
    ) {
        let topics = Topics::new(rules).unwrap();
        let local = MountPoint::new(mount_point);
        let remote = MountPoint::default();
        for &(from, topic, expected) in cases {
            let renamed = match from {
                BrokerSide::Local => topics.rename_response_topic(from, topic, &local, &remote),
                BrokerSide::Remote => topics.rename_response_topic(from, topic, &remote, &local),
            };
            let renamed = renamed.as_deref().unwrap_or(topic);
            assert_eq!(renamed, expected, "{from:?} {topic}");
        }
    }

    #[test]
    fn a_response_topic_follows_the_rule_that_forwards_the_reply() {
        let rules = [
            rule("replies/#", Direction::Out, "", "site-7/"),
            rule("answers/+", Direction::In, "cloud/", "far/"),
            rule("", Direction::Out, "state", "states/7"),
            rule("#", Direction::Out, "replies/", "hidden/"),
        ];
        let cases = [
            (BrokerSide::Remote, "site-7/replies/1", "replies/1"),
            (BrokerSide::Remote, "states/7", "state"),
            (BrokerSide::Local, "cloud/answers/1", "far/answers/1"),
            // No rule forwards a reply to these topics.
            (BrokerSide::Remote, "replies/1", "replies/1"),
            (BrokerSide::Remote, "site-7/other", "site-7/other"),
            (BrokerSide::Remote, "site-7/", "site-7/"),
            (BrokerSide::Remote, "states/70", "states/70"),
            (BrokerSide::Remote, "hidden/1", "hidden/1"),
            (BrokerSide::Remote, "far/answers/1", "far/answers/1"),
            (BrokerSide::Local, "replies/1", "replies/1"),
            (BrokerSide::Local, "cloud/answers/1/2", "cloud/answers/1/2"),
        ];
        expect_response_topics(&rules, "", &cases);
    }

    #[test]
    fn a_response_topic_does_not_get_a_prefix_twice() {
        let cases = [
            (BrokerSide::Local, "r", "site/r"),
            (BrokerSide::Local, "site/r", "site/r"),
            (BrokerSide::Remote, "site/r", "r"),
            (BrokerSide::Remote, "r", "r"),
        ];
        expect_response_topics(&[rule("#", Direction::Both, "", "site/")], "", &cases);
        // The response topic would be too long.
        let long = "r".repeat(usize::from(u16::MAX));
        let cases = [(BrokerSide::Local, long.as_str(), long.as_str())];
        expect_response_topics(&[rule("#", Direction::Both, "", "site/")], "", &cases);
    }

    #[test]
    fn a_response_topic_stays_if_a_rule_without_prefixes_returns_the_reply() {
        let rules = [
            rule("#", Direction::Both, "cloud/", ""),
            rule("replies/#", Direction::Out, "", ""),
        ];
        let cases = [
            (BrokerSide::Remote, "replies/1", "replies/1"),
            (BrokerSide::Remote, "other", "cloud/other"),
        ];
        expect_response_topics(&rules, "", &cases);
    }

    #[test]
    fn a_response_topic_has_no_mount_point() {
        let rules = [
            rule("#", Direction::Both, "$tenant/a/", "a/"),
            rule("#", Direction::Both, "$tenant/b/", "b/"),
            rule("#", Direction::Both, "plant/", ""),
        ];
        let cases = [
            (BrokerSide::Local, "r", "b/r"),
            (BrokerSide::Local, "b/r", "b/r"),
            (BrokerSide::Remote, "b/r", "r"),
        ];
        expect_response_topics(&rules, "$tenant/b/", &cases);
        let cases = [
            (BrokerSide::Local, "r", "r"),
            (BrokerSide::Remote, "r", "r"),
        ];
        expect_response_topics(&rules, "plant/", &cases);
    }

    #[test]
    fn subscriptions_follow_the_direction_of_the_rules() {
        let topics = Topics::new(&[
            rule("x", Direction::Out, "L/", "R/"),
            rule("y", Direction::In, "L/", "R/"),
            rule("z", Direction::Both, "L/", "R/"),
            rule("z", Direction::Out, "L/", "elsewhere/"),
        ])
        .unwrap();
        let filters = |side| {
            let all = topics.subscriptions(side).into_iter();
            all.map(|(filter, _)| filter).collect::<Vec<_>>()
        };
        assert_eq!(filters(BrokerSide::Local), ["L/x", "L/z"]);
        assert_eq!(filters(BrokerSide::Remote), ["R/y", "R/z"]);
        assert_eq!(topics.filters_to_unsubscribe(BrokerSide::Local), ["L/y"]);
        assert_eq!(
            topics.filters_to_unsubscribe(BrokerSide::Remote),
            ["R/x", "elsewhere/z"]
        );
        let known = ["L/x", "old"].map(String::from).into();
        let topics = topics.with_filters_already_subscribed_locally(known);
        assert_eq!(
            topics.filters_to_unsubscribe(BrokerSide::Local),
            ["L/y", "old"]
        );
    }

    #[test]
    fn a_shared_subscription_matches_by_its_filter() {
        let topics = Topics::new(&[rule("$share/g/a/#", Direction::In, "", "")]).unwrap();
        assert_eq!(
            topics.subscriptions(BrokerSide::Remote)[0].0,
            "$share/g/a/#"
        );
        let name = renamed(&topics, BrokerSide::Remote, "a/b");
        assert_eq!(name.as_deref(), Some("a/b"));
    }
}

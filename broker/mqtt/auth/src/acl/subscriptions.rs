//! `subscribe` lines of an ACL file, which refuse subscriptions regardless of the topics that a client may read.

use std::collections::HashMap;

use dunlin_topic::TopicFilter;

use crate::file::quote;
use crate::rules::{InvalidFilter, Rule, RuleAccess};
use crate::{Coverage, Principal, RequestedSubscription};

/// `subscribe` lines of each user and of all clients, in the order in which they were written.
#[derive(Debug, Default)]
pub(super) struct SubscribeRules {
    anonymous: Vec<SubscribeRule>,
    users: HashMap<Box<str>, Vec<SubscribeRule>>,
    all: Vec<SubscribeRule>,
}

/// One `subscribe` line.
#[derive(Debug)]
pub(super) struct SubscribeRule {
    allows: bool,
    subscriptions: Subscriptions,
    line: u32,
}

/// Subscriptions to which a line applies. The filter of a shared subscription includes `$share/GROUP/`.
#[derive(Debug)]
enum Subscriptions {
    /// Topic filters that match only topics which this pattern also matches.
    Within(Rule),
    /// Exactly this topic filter, compared as text.
    Exact(Box<str>),
    /// Filters with `+` or `#`.
    WithWildcards,
}

impl SubscribeRule {
    /// Parses `subscribe WORD FILTER`.
    pub fn parse(word: &str, filter: &str, line: usize) -> Result<Self, String> {
        let invalid = |error: InvalidFilter| error.to_string();
        let subscriptions = match (word, filter) {
            ("deny-wildcards", "") => Subscriptions::WithWildcards,
            ("deny-wildcards", _) => return Err("`deny-wildcards` takes no topic filter".into()),
            ("allow" | "deny" | "allow-exact" | "deny-exact", "") => {
                return Err(format!("the topic filter is missing after `{word}`"));
            }
            ("allow", _) => {
                Subscriptions::Within(Rule::pattern(RuleAccess::Read, filter).map_err(invalid)?)
            }
            ("deny", _) => {
                Subscriptions::Within(Rule::pattern(RuleAccess::Deny, filter).map_err(invalid)?)
            }
            ("allow-exact" | "deny-exact", _) => {
                Rule::topic(RuleAccess::Read, filter).map_err(invalid)?;
                Subscriptions::Exact(filter.into())
            }
            _ => {
                return Err(format!(
                    "{} is unknown; put allow, deny, allow-exact, deny-exact or deny-wildcards after `subscribe`",
                    quote(word)
                ));
            }
        };
        Ok(SubscribeRule {
            allows: word.starts_with("allow"),
            subscriptions,
            line: u32::try_from(line).unwrap_or(u32::MAX),
        })
    }

    fn applies(&self, principal: &Principal, filter: &str) -> bool {
        match &self.subscriptions {
            Subscriptions::Within(rule) => match TopicFilter::new_bounded(filter, usize::MAX) {
                Ok(filter) => {
                    rule.topic_filter_coverage(principal.names(), filter) == Coverage::All
                }
                // The filter is too long with its `$share/GROUP/` prefix and can't be compared. To be safe, only
                // denying lines apply to it.
                Err(_) => !self.allows,
            },
            Subscriptions::Exact(text) => **text == *filter,
            Subscriptions::WithWildcards => filter.contains(['+', '#']),
        }
    }
}

impl SubscribeRules {
    /// Adds a `subscribe` line for a user, or for anonymous clients.
    pub fn add(&mut self, username: Option<&str>, rule: SubscribeRule) {
        match username {
            None => self.anonymous.push(rule),
            Some(name) => self.users.entry(name.into()).or_default().push(rule),
        }
    }

    /// Adds an `all subscribe` line.
    pub fn add_for_all(&mut self, rule: SubscribeRule) {
        self.all.push(rule);
    }

    /// Returns the number of the line that refuses a subscription. The client's own lines precede those for all clients.
    /// The first line that applies decides, and without one the subscription is accepted.
    pub fn line_number_refusing_subscription(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
    ) -> Option<u32> {
        let own = match principal.username() {
            None => Some(&self.anonymous),
            Some(name) => self.users.get(name),
        };
        let mut rules = own.into_iter().flatten().chain(&self.all);
        let filter = subscription.filter.as_str();
        let shared = subscription.share;
        let shared = shared.map(|group| format!("$share/{group}/{filter}"));
        let filter = shared.as_deref().unwrap_or(filter);
        let first = rules.find(|rule| rule.applies(principal, filter))?;
        (!first.allows).then_some(first.line)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::AclFile;

    #[test]
    fn invalid_lines_are_explained() {
        for (line, part) in [
            ("subscribe", "\"\" is unknown"),
            ("subscribe a/b", "\"a/b\" is unknown"),
            ("subscribe deny", "missing after `deny`"),
            ("subscribe allow-exact a/#/b", "not a topic filter"),
            ("subscribe deny-wildcards a/#", "takes no topic filter"),
        ] {
            let error = AclFile::parse(Path::new("acl"), line).unwrap_err();
            assert!(error.problem.contains(part), "{line}: {error}");
        }
    }
}

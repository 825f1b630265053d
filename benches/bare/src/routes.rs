//! Subscriptions in a hash table for exact filters and a list for filters with wildcards.

use std::collections::HashMap;

/// Subscription of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// Index of the subscriber's connection.
    pub connection: u32,
    /// Maximum QoS of the subscription.
    pub qos: u8,
    /// Whether the subscriber connected without clean start. Only tracked with a peer or a log.
    pub is_persistent: bool,
}

/// All subscriptions of the router.
#[derive(Debug, Default)]
pub struct Routes {
    exact: HashMap<Box<[u8]>, Subscribers, foldhash::fast::RandomState>,
    wildcard: Vec<(Box<[u8]>, Subscribers)>,
}

/// Subscribers of one topic filter.
#[derive(Debug, Default)]
struct Subscribers {
    individual: Vec<Target>,
    groups: Vec<Group>,
}

/// Members of a shared subscription, which receive messages in turn.
#[derive(Debug)]
struct Group {
    name: Box<[u8]>,
    members: Vec<Target>,
    next: usize,
}

impl Routes {
    /// Adds a subscription. Replaces an existing one of the same connection and filter.
    pub fn insert(&mut self, filter: &[u8], target: Target) {
        self.remove(filter, target.connection);
        let (group, filter) = split_shared(filter);
        let subscribers = self.subscribers(filter);
        let Some(name) = group else {
            subscribers.individual.push(target);
            return;
        };
        match subscribers.groups.iter_mut().find(|g| *g.name == *name) {
            Some(group) => group.members.push(target),
            None => subscribers.groups.push(Group {
                name: name.into(),
                members: vec![target],
                next: 0,
            }),
        }
    }

    /// Removes a subscription if it exists.
    pub fn remove(&mut self, filter: &[u8], connection: u32) {
        let (group, filter) = split_shared(filter);
        let subscribers = self.subscribers(filter);
        match group {
            None => subscribers
                .individual
                .retain(|t| t.connection != connection),
            Some(name) => {
                for group in subscribers.groups.iter_mut().filter(|g| *g.name == *name) {
                    group.members.retain(|t| t.connection != connection);
                }
                subscribers.groups.retain(|g| !g.members.is_empty());
            }
        }
        if subscribers.individual.is_empty() && subscribers.groups.is_empty() {
            self.exact.remove(filter);
            self.wildcard.retain(|(f, _)| **f != *filter);
        }
    }

    /// Calls `deliver` for each subscriber that must receive a message for `topic`.
    #[inline(always)]
    pub fn matching(&mut self, topic: &[u8], mut deliver: impl FnMut(Target)) {
        if let Some(subscribers) = self.exact.get_mut(topic) {
            subscribers.next_receivers(&mut deliver);
        }
        for (filter, subscribers) in &mut self.wildcard {
            if matches(filter, topic) {
                subscribers.next_receivers(&mut deliver);
            }
        }
    }

    fn subscribers(&mut self, filter: &[u8]) -> &mut Subscribers {
        if !filter.iter().any(|b| matches!(b, b'+' | b'#')) {
            return self.exact.entry(filter.into()).or_default();
        }
        let existing = self.wildcard.iter().position(|(f, _)| **f == *filter);
        let index = existing.unwrap_or_else(|| {
            self.wildcard.push((filter.into(), Subscribers::default()));
            self.wildcard.len() - 1
        });
        &mut self.wildcard[index].1
    }
}

impl Subscribers {
    #[inline]
    fn next_receivers(&mut self, deliver: &mut impl FnMut(Target)) {
        self.individual.iter().copied().for_each(&mut *deliver);
        for group in &mut self.groups {
            group.next = (group.next + 1) % group.members.len();
            deliver(group.members[group.next]);
        }
    }
}

/// Splits a filter into the share name, if there is one, and the topic filter.
fn split_shared(filter: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let shared = filter.strip_prefix(b"$share/").and_then(|rest| {
        let slash = rest.iter().position(|b| *b == b'/')?;
        Some((Some(&rest[..slash]), &rest[slash + 1..]))
    });
    shared.unwrap_or((None, filter))
}

#[inline(always)]
fn matches(filter: &[u8], topic: &[u8]) -> bool {
    if topic.starts_with(b"$") && matches!(filter.first(), Some(b'+' | b'#')) {
        return false;
    }
    let mut levels = topic.split(|b| *b == b'/');
    for expected in filter.split(|b| *b == b'/') {
        match (expected, levels.next()) {
            (b"#", _) => return true,
            (_, None) => return false,
            (b"+", Some(_)) => {}
            (exact, Some(level)) if exact == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receivers(routes: &mut Routes, topic: &str) -> Vec<u32> {
        let mut found = Vec::new();
        routes.matching(topic.as_bytes(), |t| found.push(t.connection));
        found
    }

    fn target(connection: u32) -> Target {
        Target {
            connection,
            qos: 0,
            is_persistent: false,
        }
    }

    #[test]
    fn filters_match_as_specified() {
        let table = [
            ("a/+", "a/b", true),
            ("a/+", "a/", true),
            ("a/+", "a", false),
            ("a/+", "a/b/c", false),
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/#", "ab", false),
            ("#", "a", true),
            ("#", "$SYS/a", false),
            ("+/a", "$SYS/a", false),
            ("$SYS/#", "$SYS/a", true),
        ];
        for (filter, topic, expected) in table {
            let found = matches(filter.as_bytes(), topic.as_bytes());
            assert_eq!(found, expected, "{filter} {topic}");
        }
    }

    #[test]
    fn subscription_is_replaced_and_removed() {
        let mut routes = Routes::default();
        for filter in ["a", "+", "$share/g/a", "$share/g/+"] {
            routes.insert(filter.as_bytes(), target(1));
            routes.insert(filter.as_bytes(), target(1));
            assert_eq!(receivers(&mut routes, "a"), [1], "{filter}");
            routes.remove(filter.as_bytes(), 1);
            assert!(routes.exact.is_empty() && routes.wildcard.is_empty());
        }
    }

    #[test]
    fn shared_group_is_round_robin() {
        let mut routes = Routes::default();
        for connection in 0..3 {
            routes.insert(b"$share/g/a", target(connection));
        }
        routes.insert(b"a", target(9));
        let mut shared: Vec<_> = (0..6).map(|_| receivers(&mut routes, "a")[1]).collect();
        assert_ne!(shared[0], shared[1]);
        shared.sort_unstable();
        assert_eq!(shared, [0, 0, 1, 1, 2, 2]);
    }
}

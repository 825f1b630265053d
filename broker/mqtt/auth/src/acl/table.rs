//! Rules of an ACL file, or managed rules, grouped by the clients to which they apply.

use hashbrown::HashMap;

use super::rule::RuleClients;
use crate::background_drop::drop_in_background;
use crate::rules::{Rule, RuleSet};

type ByUser<T> = HashMap<Box<str>, T, foldhash::fast::RandomState>;

/// Immutable rule sets of users, of anonymous clients, and of all clients.
#[derive(Debug, Default)]
pub(crate) struct RuleTable {
    anonymous: RuleSet,
    users: ByUser<RuleSet>,
    patterns: RuleSet,
    /// Rules of the `all` lines of a file. `None` if it has none.
    all: Option<RuleSet>,
    rule_count: usize,
}

/// Collects the rules of a [`RuleTable`], in the order in which they were written.
#[derive(Default)]
pub(crate) struct RuleTableBuilder<'a> {
    anonymous: Vec<Rule>,
    users: Vec<(&'a str, Rule)>,
    patterns: Vec<Rule>,
    all: Vec<Rule>,
}

impl RuleTable {
    /// Returns the rules of a user, or of anonymous clients.
    #[inline]
    pub fn own_rules(&self, username: Option<&str>) -> Option<&RuleSet> {
        match username {
            None => Some(&self.anonymous),
            Some(name) => self.users.get(name),
        }
    }

    /// Returns the rules for all clients.
    pub fn patterns(&self) -> &RuleSet {
        &self.patterns
    }

    /// Returns the rules of the `all` lines of a file.
    pub fn all(&self) -> Option<&RuleSet> {
        self.all.as_ref()
    }

    /// Returns all rule sets, in no particular order.
    pub fn sets(&self) -> impl Iterator<Item = (RuleClients, &RuleSet)> {
        let users = self.users.iter();
        let users = users.map(|(name, rules)| (RuleClients::User(name.to_string()), rules));
        let all = self.all().map(|rules| (RuleClients::All, rules));
        users.chain(all).chain([
            (RuleClients::Anonymous, &self.anonymous),
            (RuleClients::All, &self.patterns),
        ])
    }

    pub fn is_empty(&self) -> bool {
        self.rule_count == 0
    }
}

impl Drop for RuleTable {
    fn drop(&mut self) {
        use std::mem::take;
        let (anonymous, patterns) = (take(&mut self.anonymous), take(&mut self.patterns));
        drop_in_background(
            (anonymous, patterns, self.all.take(), take(&mut self.users)),
            self.rule_count,
        );
    }
}

impl<'a> RuleTableBuilder<'a> {
    /// Adds a rule for a user, or for anonymous clients.
    pub fn add_own(&mut self, username: Option<&'a str>, rule: Rule) {
        match username {
            None => self.anonymous.push(rule),
            Some(name) => self.users.push((name, rule)),
        }
    }

    /// Adds a rule for all clients.
    pub fn add_pattern(&mut self, rule: Rule) {
        self.patterns.push(rule);
    }

    /// Adds the rule of an `all` line.
    pub fn add_for_all(&mut self, rule: Rule) {
        self.all.push(rule);
    }

    /// Groups and indexes the rules.
    pub fn build(mut self) -> RuleTable {
        let rule_count =
            self.anonymous.len() + self.users.len() + self.patterns.len() + self.all.len();
        // The sort is stable, so the rules of a user keep their order.
        self.users.sort_by_key(|(name, _)| *name);
        let sections = self.users.chunk_by(|one, other| one.0 == other.0);
        let sections: Vec<_> = sections.map(|rules| (rules[0].0, rules.len())).collect();
        let mut rules = self.users.into_iter().map(|(_, rule)| rule);
        let users = sections.into_iter().map(|(name, count)| {
            let mut own = Vec::with_capacity(count);
            own.extend(rules.by_ref().take(count));
            (name.into(), RuleSet::new(own))
        });
        RuleTable {
            anonymous: RuleSet::new(self.anonymous),
            users: users.collect(),
            patterns: RuleSet::new(self.patterns),
            all: (!self.all.is_empty()).then(|| RuleSet::new(self.all)),
            rule_count,
        }
    }
}

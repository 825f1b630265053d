//! Index of a large rule set.
//!
//! The index only selects candidates. [`Rule`] still decides whether a candidate applies, so the index can't change the
//! meaning of a rule. The result for a filter can be more exact than without the index: a pattern that a very long name
//! makes invalid doesn't count for unrelated filters.

use dunlin_topic::{MAX_LEVELS, MAX_TOPIC_BYTES, TopicFilter, TopicName};

use super::key::{key, key_with_invalid_names_as_wildcards};
use super::kind::{InvalidNames, RuleKind};
use super::rule::Rule;
use super::trie::{CLIENT_ID, Candidates, Query, Trie, USERNAME};
use crate::Coverage;
use crate::client_names::ClientNames;

/// Finds the rules of a set that apply to a topic or topic filter, without visiting the others.
#[derive(Debug)]
pub(super) struct RuleIndex {
    /// One trie of rules for each [`RuleKind`]. Its placeholders only match client IDs and user names that are valid
    /// topic levels.
    kinds: [Trie; 4],
    /// Deny rules for clients whose client ID or user name contains `/`, `+` or `#`. The placeholder for such a name is
    /// replaced by `+`, so that the client can't evade the rule. The outer index is the [`RuleKind`] (deny read or deny
    /// write), the inner one is [`InvalidNames`].
    widened: [[Trie; 4]; 2],
    /// Maximum length, number of levels and number of placeholders among all rules, before placeholders are replaced.
    largest: RuleSize,
}

#[derive(Debug, Default)]
struct RuleSize {
    bytes: usize,
    levels: usize,
    placeholders: usize,
}

impl RuleIndex {
    /// Builds the index. All other methods must get the same `rules`.
    pub fn new(rules: &[Rule]) -> Self {
        let keys: Vec<_> = rules.iter().map(key).collect();
        let kinds = RuleKind::ALL.map(|kind| {
            let keys = keys.iter().map(Vec::as_slice).zip(0..);
            Trie::new(
                keys.filter(|(_, at)| rules[*at as usize].is(kind))
                    .collect(),
            )
        });
        let widen = |kind, names| {
            let keys = keys.iter().zip(0..);
            let keys = keys.filter(|(_, at)| rules[*at as usize].is(kind));
            let keys = keys.filter_map(|(key, at)| {
                Some((key_with_invalid_names_as_wildcards(key, names)?, at))
            });
            let keys: Vec<_> = keys.collect();
            Trie::new(keys.iter().map(|(key, at)| (&key[..], *at)).collect())
        };
        let denials = [RuleKind::DenyRead, RuleKind::DenyWrite];
        let widened = denials.map(|kind| InvalidNames::ALL.map(|names| widen(kind, names)));
        let mut largest = RuleSize::default();
        for key in &keys {
            let count = |bytes: &[u8]| key.iter().filter(|byte| bytes.contains(byte)).count();
            largest.bytes = largest.bytes.max(key.len());
            largest.levels = largest.levels.max(count(b"/") + 1);
            largest.placeholders = largest.placeholders.max(count(&[CLIENT_ID, USERNAME]));
        }
        RuleIndex {
            kinds,
            widened,
            largest,
        }
    }

    /// Returns the first rule of this kind that matches `topic`.
    pub fn first_match<'r>(
        &self,
        rules: &'r [Rule],
        kind: RuleKind,
        client: &ClientNames,
        topic: TopicName<'_>,
    ) -> Option<&'r Rule> {
        let candidates = self.search(kind, client, topic.as_str(), false).flatten();
        first_applying(rules, candidates, |rule| rule.matches(client, topic))
    }

    /// Returns how many of the topics that match `filter` are matched by rules of the given `kind`: [`Coverage::All`]
    /// if a single rule matches all of them, [`Coverage::Mixed`] if rules may match some, and otherwise
    /// [`Coverage::None`].
    pub fn topic_filter_coverage(
        &self,
        rules: &[Rule],
        kind: RuleKind,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        let coverages = |expands_wildcards| {
            let candidates = self.search(kind, client, filter.as_str(), expands_wildcards);
            candidates
                .flatten()
                .map(|at| rules[at].topic_filter_coverage(client, filter))
        };
        if coverages(false).any(|topic_filter_coverage| topic_filter_coverage == Coverage::All) {
            Coverage::All
        } else if coverages(true)
            .any(|topic_filter_coverage| topic_filter_coverage != Coverage::None)
        {
            Coverage::Mixed
        } else {
            Coverage::None
        }
    }

    /// Returns the first rule of this kind that would match `topic` if a client ID or user name with `/`, `+` or `#`
    /// could replace its placeholder ([`Rule::is_excluded_by_name`]).
    pub fn first_rule_matching_with_raw_client_name<'r>(
        &self,
        rules: &'r [Rule],
        kind: RuleKind,
        client: &ClientNames,
        topic: TopicName<'_>,
    ) -> Option<&'r Rule> {
        let is_excluded = |rule: &Rule| rule.is_excluded_by_name(client, topic);
        let query = Query {
            text: topic.as_str(),
            client_id: Some(client.client_id()),
            username: client.username(),
            expands_wildcards: false,
            skips_system_names: false,
        };
        let mut names = query.client_id.into_iter().chain(query.username);
        if names.all(|name| self.filters_stay_valid_with_client_name(name)) {
            let candidates = self.kinds[kind as usize].candidates(query);
            return first_applying(rules, candidates, is_excluded);
        }
        // Inserting this client ID or user name may turn a rule into an invalid topic filter, which the trie can't
        // find, so search linearly. To be safe, an invalid filter counts as matching every topic. The search is
        // therefore usually short: it ends at the first rule into which the name is inserted.
        rules.iter().find(|rule| rule.is(kind) && is_excluded(rule))
    }

    /// Returns whether every rule stays a valid topic filter, without additional wildcards, if `name` replaces its
    /// placeholders.
    fn filters_stay_valid_with_client_name(&self, name: &str) -> bool {
        let largest = &self.largest;
        !name.contains(['+', '#', '\0'])
            && largest.bytes + largest.placeholders * name.len() <= MAX_TOPIC_BYTES
            && largest.levels + largest.placeholders * name.matches('/').count() <= MAX_LEVELS
    }

    /// Starts a search in each tree that contains rules of this kind for the client.
    fn search<'a>(
        &'a self,
        kind: RuleKind,
        client: &'a ClientNames,
        text: &'a str,
        expands_wildcards: bool,
    ) -> impl Iterator<Item = Candidates<'a>> {
        let username = client
            .username()
            .filter(|_| client.username_is_valid_topic_level());
        let query = Query {
            text,
            client_id: client
                .client_id_is_valid_topic_level()
                .then(|| client.client_id()),
            username,
            expands_wildcards,
            skips_system_names: !kind.denies(),
        };
        let invalid = InvalidNames::of(client).filter(|_| kind.denies());
        let widened = invalid.map(|names| &self.widened[kind as usize][names as usize]);
        let tries = [&self.kinds[kind as usize]].into_iter().chain(widened);
        tries.map(move |trie| trie.candidates(query))
    }
}

/// Returns the first rule in `rules` whose index is among `candidates` and for which `applies` returns `true`.
fn first_applying(
    rules: &[Rule],
    candidates: impl Iterator<Item = usize>,
    applies: impl Fn(&Rule) -> bool,
) -> Option<&Rule> {
    let mut earliest = usize::MAX;
    for at in candidates {
        if at < earliest && applies(&rules[at]) {
            earliest = at;
        }
    }
    rules.get(earliest)
}

#[cfg(test)]
mod tests;

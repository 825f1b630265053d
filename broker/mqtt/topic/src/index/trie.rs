//! Trie of filters with wildcards, with lock-free reads and one writer at a time.
//!
//! A node contains one level of a filter, or several if the trie doesn't branch between them. For example, 1,000
//! filters `device/+/{i}/x` form one node `device/+` with 1,000 children `{i}/x`. A change replaces the affected node,
//! and concurrent readers see either the old or the new node.

use std::hash::BuildHasher;

use foldhash::quality::RandomState;
use triomphe::Arc;

use super::level_map::{Change, Entry, LevelMap, label, new_entry, value};
use super::targets::{Target, Targets};

const SINGLE_LEVEL: &[u8] = b"+";
const MULTI_LEVEL: &[u8] = b"#";

/// Trie of topic filters with their targets (subscribers).
///
/// Depth, recursion and the cost of a change are limited by the number of levels in a filter. The trie has fewer than
/// two nodes per filter.
pub(crate) struct Trie<T: Target> {
    literal: LevelMap<NodeValue<T>>,
    /// Child node whose first level is `+`. Stored separately, because each lookup needs it.
    single_level: LevelMap<NodeValue<T>>,
    /// Child node with the level `#`.
    multi_level: LevelMap<NodeValue<T>>,
}

/// Node whose label consists of one or more levels of a filter.
type Node<T> = Entry<NodeValue<T>>;

#[derive(Clone)]
struct NodeValue<T: Target> {
    /// Targets of the topic filter that ends at this node. A node without targets has at least two children.
    targets: Option<Targets<T>>,
    below: Option<Arc<Trie<T>>>,
}

impl<T: Target> Trie<T> {
    /// Replaces the targets of exactly this filter with the result of `change`. `None` removes the filter. Returns
    /// `true` if a removal leaves at most one child, so that the caller can merge nodes.
    ///
    /// `key` is the start of `filter` that selects the child node: a wildcard, or literal levels such as `a` or `a/b`.
    /// All literal keys in one trie must have the same number of levels.
    pub(crate) fn update_filter_targets(
        &self,
        hashing: &RandomState,
        key: &[u8],
        filter: &[u8],
        change: impl FnOnce(Option<&Targets<T>>) -> Option<Targets<T>>,
    ) -> bool {
        let (children, hash) = self.children(hashing, key);
        let removed = children.change(hash, key, |child| match child {
            Some(node) => change_node(hashing, node, filter, change),
            None => match change(None) {
                Some(targets) => Change::Replace(leaf(filter, targets)),
                None => Change::Keep,
            },
        });
        removed && (self.is_empty() || self.only_child().is_some())
    }

    /// Returns the targets of exactly this filter. `key` has the same meaning as in [`Self::update_filter_targets`].
    pub(crate) fn get(
        &self,
        hashing: &RandomState,
        key: &[u8],
        filter: &[u8],
    ) -> Option<Targets<T>> {
        let (children, hash) = self.children(hashing, key);
        let child = children.get(hash, key);
        let node = (*child).as_ref()?;
        let shared = shared_levels(label(node), filter);
        let NodeValue { targets, below } = value(node);
        match (
            levels_after(label(node), shared),
            levels_after(filter, shared),
            below,
        ) {
            (None, None, _) => targets.clone(),
            (None, Some(rest), Some(below)) => below.get(hashing, first_level(rest), rest),
            _ => None,
        }
    }

    /// Calls `found` once for each filter that matches the remaining topic levels `rest`. `None` means that no levels
    /// remain, in contrast to an empty level.
    ///
    /// Visits only nodes that match the start of the topic, and at most 2^levels nodes. `$` has no special meaning
    /// here.
    fn matching(
        &self,
        hashing: &RandomState,
        rest: Option<&[u8]>,
        found: &mut impl FnMut(&Targets<T>),
    ) {
        self.matching_wildcard(hashing, rest, found);
        if let Some(rest) = rest {
            self.matching_literal(hashing, first_level(rest), rest, found);
        }
    }

    /// Calls `found` for each filter that starts with a wildcard and matches the topic levels `rest`.
    pub(crate) fn matching_wildcard(
        &self,
        hashing: &RandomState,
        rest: Option<&[u8]>,
        found: &mut impl FnMut(&Targets<T>),
    ) {
        if let Some(node) = &*self.multi_level.get(0, MULTI_LEVEL) {
            report_targets(node, found);
        }
        let Some(rest) = rest else { return };
        if let Some(node) = &*self.single_level.get(0, SINGLE_LEVEL) {
            let rest = levels_after(rest, first_level(rest).len());
            matching(hashing, node, SINGLE_LEVEL, rest, found);
        }
    }

    /// Calls `found` for each filter that starts with the literal levels `key` and matches the topic levels `rest`.
    /// `key` must be a prefix of `rest`, for example `a` for `a/b/c`.
    pub(crate) fn matching_literal(
        &self,
        hashing: &RandomState,
        key: &[u8],
        rest: &[u8],
        found: &mut impl FnMut(&Targets<T>),
    ) {
        if let Some(node) = &*self.literal.get(hashing.hash_one(key), key) {
            matching(hashing, node, key, levels_after(rest, key.len()), found);
        }
    }

    /// Returns the map that contains the child node for `key`, and the hash of the key.
    fn children(&self, hashing: &RandomState, key: &[u8]) -> (&LevelMap<NodeValue<T>>, u64) {
        match key {
            SINGLE_LEVEL => (&self.single_level, 0),
            MULTI_LEVEL => (&self.multi_level, 0),
            _ => (&self.literal, hashing.hash_one(key)),
        }
    }

    fn add(&self, hashing: &RandomState, node: Node<T>) {
        let key = first_level(label(&node)).to_vec();
        let (children, hash) = self.children(hashing, &key);
        children.change(hash, &key, |_| Change::Replace(node));
    }

    fn is_empty(&self) -> bool {
        self.all().into_iter().all(LevelMap::is_empty)
    }

    /// Returns the child node if the trie has exactly one.
    fn only_child(&self) -> Option<Node<T>> {
        let mut occupied = self
            .all()
            .into_iter()
            .filter(|children| !children.is_empty());
        let only = occupied.next()?.single_entry()?;
        occupied.next().is_none().then_some(only)
    }

    fn all(&self) -> [&LevelMap<NodeValue<T>>; 3] {
        [&self.literal, &self.single_level, &self.multi_level]
    }
}

fn leaf<T: Target>(label: &[u8], targets: Targets<T>) -> Node<T> {
    let (targets, below) = (Some(targets), None);
    new_entry(label, NodeValue { targets, below }, None)
}

/// Returns how `node` must change when `change` is applied to the targets of `filter`. Node and filter start with the
/// same level.
fn change_node<T: Target>(
    hashing: &RandomState,
    node: &Node<T>,
    filter: &[u8],
    change: impl FnOnce(Option<&Targets<T>>) -> Option<Targets<T>>,
) -> Change<NodeValue<T>> {
    let shared = shared_levels(label(node), filter);
    let NodeValue { targets, below } = value(node);
    match (
        levels_after(label(node), shared),
        levels_after(filter, shared),
        below,
    ) {
        (None, None, _) => match (change(targets.as_ref()), targets) {
            (Some(new), Some(present)) if new.is_same_group(present) => Change::Keep,
            (new, _) => simplified(node, new, below.clone()),
        },
        (None, Some(rest), Some(trie)) => {
            if trie.update_filter_targets(hashing, first_level(rest), rest, change) {
                simplified(node, targets.clone(), below.clone())
            } else {
                Change::Keep
            }
        }
        (lower, rest, _) => {
            let Some(added) = change(None) else {
                return Change::Keep;
            };
            let below = Trie::default();
            let mut upper = targets.clone();
            if let Some(lower) = lower {
                upper = None;
                below.add(hashing, new_entry(lower, value(node).clone(), None));
            }
            match rest {
                Some(rest) => below.add(hashing, leaf(rest, added)),
                None => upper = Some(added),
            }
            let body = NodeValue {
                targets: upper,
                below: Some(Arc::new(below)),
            };
            Change::Replace(new_entry(&filter[..shared], body, Some(node)))
        }
    }
}

/// Returns how `node` must change to have these targets and children. An empty node is removed, and a node without
/// targets is merged with its only child.
fn simplified<T: Target>(
    node: &Node<T>,
    targets: Option<Targets<T>>,
    below: Option<Arc<Trie<T>>>,
) -> Change<NodeValue<T>> {
    let below = below.filter(|below| !below.is_empty());
    if targets.is_none() {
        let Some(below) = &below else {
            return Change::Remove;
        };
        if let Some(child) = below.only_child() {
            let label = [label(node), label(&child)].join(&b'/');
            return Change::Replace(new_entry(&label, value(&child).clone(), Some(node)));
        }
    }
    Change::Replace(new_entry(
        label(node),
        NodeValue { targets, below },
        Some(node),
    ))
}

/// Calls `found` for each matching filter that ends at or below `node`, whose label starts with `key`. `rest` contains
/// the topic levels after those that match `key`.
fn matching<T: Target>(
    hashing: &RandomState,
    node: &Node<T>,
    key: &[u8],
    mut rest: Option<&[u8]>,
    found: &mut impl FnMut(&Targets<T>),
) {
    let unmatched = levels_after(label(node), key.len());
    for expected in unmatched.into_iter().flat_map(levels) {
        if expected == MULTI_LEVEL {
            return report_targets(node, found);
        }
        let Some(actual) = rest else { return };
        let level = first_level(actual);
        if expected != SINGLE_LEVEL && expected != level {
            return;
        }
        rest = levels_after(actual, level.len());
    }
    if rest.is_none() {
        report_targets(node, found);
    }
    if let Some(below) = &value(node).below {
        below.matching(hashing, rest, found);
    }
}

fn report_targets<T: Target>(node: &Node<T>, found: &mut impl FnMut(&Targets<T>)) {
    if let Some(targets) = &value(node).targets {
        found(targets);
    }
}

impl<T: Target> Default for Trie<T> {
    fn default() -> Self {
        Self {
            literal: LevelMap::default(),
            single_level: LevelMap::default(),
            multi_level: LevelMap::default(),
        }
    }
}

fn levels(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|&byte| byte == b'/')
}

fn first_level(text: &[u8]) -> &[u8] {
    let end = text.iter().position(|&byte| byte == b'/');
    &text[..end.unwrap_or(text.len())]
}

/// Returns the length in bytes of the leading levels that `left` and `right` have in common. They share at least one
/// level.
fn shared_levels(left: &[u8], right: &[u8]) -> usize {
    let shared = levels(left)
        .zip(levels(right))
        .take_while(|(left, right)| left == right);
    shared.map(|(level, _)| level.len() + 1).sum::<usize>() - 1
}

/// Returns the levels of `text` after its first `length` bytes. `None` means that no levels remain, in contrast to an
/// empty level.
fn levels_after(text: &[u8], length: usize) -> Option<&[u8]> {
    text.get(length + 1..)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc as StdArc;

    use super::*;

    impl Target for StdArc<str> {
        type Key = u8;

        fn key(&self) -> u8 {
            0
        }
    }

    #[derive(Default)]
    struct Fixture {
        hashing: RandomState,
        trie: Trie<StdArc<str>>,
    }

    impl Fixture {
        fn new(filters: &[&str]) -> Self {
            let fixture = Self::default();
            for filter in filters {
                fixture.set(filter, Some(Targets::One(StdArc::from(*filter))));
            }
            fixture
        }

        fn set(&self, filter: &str, targets: Option<Targets<StdArc<str>>>) {
            let filter = filter.as_bytes();
            let key = first_level(filter);
            self.trie
                .update_filter_targets(&self.hashing, key, filter, |_| targets);
        }

        fn matching(&self, topic: &str) -> Vec<String> {
            let mut found = Vec::new();
            let each = &mut |targets: &Targets<StdArc<str>>| {
                found.extend(targets.clone().into_slice().iter().map(ToString::to_string));
            };
            self.trie
                .matching(&self.hashing, Some(topic.as_bytes()), each);
            found.sort();
            found
        }
    }

    /// Returns the path of each trie node from the root. A `*` marks nodes with targets.
    fn shape(fixture: &Fixture) -> Vec<String> {
        fn visit(
            hashing: &RandomState,
            trie: &Trie<StdArc<str>>,
            path: &str,
            into: &mut Vec<String>,
        ) {
            for level in ["+", "#", "", "a", "b", "c", "d", "e"] {
                let (children, hash) = trie.children(hashing, level.as_bytes());
                let child = children.get(hash, level.as_bytes());
                let Some(node) = &*child else { continue };
                let path = format!("{path}[{}]", String::from_utf8_lossy(label(node)));
                let NodeValue { targets, below } = value(node);
                let mark = if targets.is_some() { "*" } else { "" };
                into.push(format!("{path}{mark}"));
                if let Some(below) = below {
                    visit(hashing, below, &path, into);
                }
            }
        }
        let mut shape = Vec::new();
        visit(&fixture.hashing, &fixture.trie, "", &mut shape);
        shape
    }

    #[test]
    fn unbranched_levels_share_a_node() {
        let fixture = Fixture::new(&["a/b/+/d"]);
        assert_eq!(shape(&fixture), ["[a/b/+/d]*"]);
        fixture.set("a/b/+", Some(Targets::One(StdArc::from("x"))));
        assert_eq!(shape(&fixture), ["[a/b/+]*", "[a/b/+][d]*"]);
        fixture.set("a/b/c/#", Some(Targets::One(StdArc::from("y"))));
        assert_eq!(
            shape(&fixture),
            ["[a/b]", "[a/b][+]*", "[a/b][+][d]*", "[a/b][c/#]*"]
        );
        fixture.set("a/b/+", None);
        assert_eq!(shape(&fixture), ["[a/b]", "[a/b][+/d]*", "[a/b][c/#]*"]);
        fixture.set("a/b", None);
        fixture.set("a/b/+/e", None);
        fixture.set("e", None);
        assert_eq!(shape(&fixture), ["[a/b]", "[a/b][+/d]*", "[a/b][c/#]*"]);
        fixture.set("a/b/c/#", None);
        assert_eq!(shape(&fixture), ["[a/b/+/d]*"]);
        fixture.set("a/b/+/d", None);
        assert!(fixture.trie.is_empty());
    }

    #[test]
    fn empty_levels_are_significant() {
        let fixture = Fixture::new(&["/+", "+/", "//#", "a//+", "+/+", "a/#"]);
        assert_eq!(fixture.matching("/"), ["+/", "+/+", "/+", "//#"]);
        assert_eq!(fixture.matching("a/"), ["+/", "+/+", "a/#"]);
        assert_eq!(fixture.matching("a//"), ["a/#", "a//+"]);
        assert_eq!(fixture.matching("a"), ["a/#"]);
        assert_eq!(fixture.matching("//x/y"), ["//#"]);
    }

    #[test]
    fn deepest_filters_do_not_overflow_the_stack() {
        let depth = crate::LEVELS_CEILING;
        let fixture = Fixture::new(&[]);
        for levels in 1..depth {
            let filter = format!("{}/+", vec!["a"; levels].join("/"));
            fixture.set(&filter, Some(Targets::One(StdArc::from(filter.as_str()))));
        }
        assert_eq!(fixture.matching(&vec!["a"; depth].join("/")).len(), 1);
    }
}

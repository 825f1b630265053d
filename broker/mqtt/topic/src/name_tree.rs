//! Index of topic names that finds the names matching a filter.

mod chunks;

use std::cmp::Ordering;

use self::chunks::{Chunks, SEPARATOR, key, key_in};
pub use self::chunks::{Named, compare_names};
use crate::filter::{MULTI_LEVEL, SINGLE_LEVEL};
use crate::{TopicFilter, TopicName};

/// Set of values with different topic names that supports lookups by topic filter.
///
/// Values are ordered by topic level, so that all topics below a name directly follow it. A scan skips ranges that
/// can't match. Its cost is proportional to the number of matches and skipped ranges. For example, `a/+/c` needs one
/// seek for each `a/*`.
#[derive(Debug, Clone)]
pub struct NameTree<V> {
    values: Chunks<V>,
}

/// Successor of [`SEPARATOR`]. Appending it to the key of a topic yields a key greater than those of all topics below
/// it.
const CHAR_AFTER_LEVEL_SEPARATOR: char = '\u{1}';

/// Position at which a scan of a [`NameTree`] continues. Stays valid when names are inserted or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(Box<str>);

impl Cursor {
    /// Creates a cursor with which a scan continues at `first_topic_to_scan`, including that topic.
    pub fn at(first_topic_to_scan: TopicName<'_>) -> Self {
        Cursor(key(first_topic_to_scan.as_str()).into())
    }

    /// Creates a cursor with which a scan continues after the topic `name`.
    pub fn after(name: TopicName<'_>) -> Self {
        // Appending the smallest character gives the smallest key that is greater than the key of `name`.
        Cursor(format!("{}{SEPARATOR}", key(name.as_str())).into())
    }

    /// Returns the topic from which [`Cursor::at`] creates this cursor. Only valid for the cursor of a [`ScanPage`].
    pub fn topic(&self) -> String {
        self.0.replace(SEPARATOR, "/")
    }
}

/// Result of one step of a scan through a [`NameTree`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanPage<V> {
    /// Matching topic names and their values, ordered by level. May be empty even if the scan isn't complete.
    pub matches: Vec<(String, V)>,
    /// Position at which the next step of the scan starts, or `None` if the scan is complete.
    pub next: Option<Cursor>,
}

impl<V: Named + Clone> NameTree<V> {
    /// Creates an empty tree.
    pub fn new() -> Self {
        Self {
            values: Chunks::new(),
        }
    }

    /// Adds a value and returns the previous value with the same name.
    pub fn insert(&mut self, value: V) -> Option<V> {
        let key = key(value.name());
        self.values.update(&key, |_| Some(value))
    }

    /// Sets the value of `name` to the result of `next`, which gets the current value. Changes nothing if the result is
    /// `None`. The new value must have this name. Returns the value that was replaced.
    pub fn update(
        &mut self,
        name: TopicName<'_>,
        next: impl FnOnce(Option<&V>) -> Option<V>,
    ) -> Option<V> {
        self.values.update(&key(name.as_str()), next)
    }

    /// Removes `name` and returns its value.
    pub fn remove(&mut self, name: TopicName<'_>) -> Option<V> {
        self.values.remove(&key(name.as_str()))
    }

    /// Returns the value of `name`.
    pub fn get(&self, name: TopicName<'_>) -> Option<&V> {
        self.values.get(&key(name.as_str()))
    }

    /// Returns the values of all topic names after `name`, or of all names without one, ordered by level.
    pub fn after(&self, name: Option<TopicName<'_>>) -> impl Iterator<Item = &V> {
        let from = name.map(Cursor::after);
        self.values
            .starting_at(from.as_ref().map_or("", |cursor| &cursor.0))
    }

    /// Returns the number of topic names.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns whether the tree is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the next `limit` topic names with their values, starting at the cursor that the previous call returned,
    /// or at the first name without a cursor.
    pub fn list(&self, from: Option<&Cursor>, limit: usize) -> ScanPage<V> {
        let mut names = self.values.starting_at(from.map_or("", |cursor| &cursor.0));
        let found = names.by_ref().take(limit);
        let matches = found.map(|value| (value.name().to_owned(), value.clone()));
        let matches = matches.collect();
        let next = names.next().map(cursor_at);
        ScanPage { matches, next }
    }

    /// Examines the next `limit` topic names (at least one) and returns those that match `filter`. Starts at the cursor
    /// that the previous call with the same filter returned, or at the beginning without a cursor.
    ///
    /// A matching name that exists during the whole scan is returned exactly once.
    pub fn scan(
        &self,
        filter: TopicFilter<'_>,
        from: Option<&Cursor>,
        limit: usize,
    ) -> ScanPage<V> {
        let mut matches = Vec::new();
        let mut key_buffer = Vec::new();
        let mut names = match from {
            Some(cursor) => self.values.starting_at(&cursor.0),
            None => self.values.starting_at(&lower_bound(filter.levels())),
        };
        for _ in 0..limit.max(1) {
            let Some(value) = names.next() else {
                return ScanPage {
                    matches,
                    next: None,
                };
            };
            let name = value.name();
            match next_action(filter, key_in(name, &mut key_buffer)) {
                ScanAction::Match => matches.push((name.to_owned(), value.clone())),
                ScanAction::SkipTo(target) => names = self.values.starting_at(&target),
                ScanAction::Stop => {
                    return ScanPage {
                        matches,
                        next: None,
                    };
                }
            }
        }
        let next = names.next().map(cursor_at);
        ScanPage { matches, next }
    }
}

impl<V: Named + Clone> Default for NameTree<V> {
    fn default() -> Self {
        Self::new()
    }
}

/// Next action of a scan after it has compared a key with the topic filter.
enum ScanAction {
    /// The key matches: return it and continue with the next key.
    Match,
    /// Skip ahead to this key, because no key before it can match.
    SkipTo(String),
    /// No further key matches, so stop.
    Stop,
}

fn next_action(filter: TopicFilter<'_>, key: &str) -> ScanAction {
    if filter.starts_with_wildcard() && key.starts_with('$') {
        return ScanAction::SkipTo("%".to_owned()); // the character after `$` [MQTT-4.7.2-1]
    }
    let mut filter_levels = filter.levels();
    let mut name_levels = key.split(SEPARATOR);
    let mut passed_wildcard = false;
    // Byte position in `key` at which the current level starts. All previous levels match the filter.
    let mut start = 0;
    loop {
        let rest = filter_levels.clone();
        let skip_subtree = |start: usize| {
            if passed_wildcard {
                ScanAction::SkipTo(format!("{}{CHAR_AFTER_LEVEL_SEPARATOR}", &key[..start - 1]))
            } else {
                ScanAction::Stop
            }
        };
        match (filter_levels.next(), name_levels.next()) {
            (Some(MULTI_LEVEL), _) | (None, None) => return ScanAction::Match,
            (None, Some(_)) => return skip_subtree(start),
            (Some(_), None) => {
                return ScanAction::SkipTo(format!("{key}{SEPARATOR}{}", lower_bound(rest)));
            }
            (Some(SINGLE_LEVEL), Some(name_level)) => {
                passed_wildcard = true;
                start += name_level.len() + 1;
            }
            (Some(filter_level), Some(name_level)) => match name_level.cmp(filter_level) {
                Ordering::Equal => start += name_level.len() + 1,
                Ordering::Less => {
                    return ScanAction::SkipTo(format!("{}{}", &key[..start], lower_bound(rest)));
                }
                Ordering::Greater => return skip_subtree(start),
            },
        }
    }
}

/// Returns a key that is not greater than any key that matches these filter levels.
fn lower_bound<'a>(levels: impl Iterator<Item = &'a str>) -> String {
    let mut lower = String::new();
    for (depth, level) in levels.enumerate() {
        if level == MULTI_LEVEL {
            break; // `#` also matches its parent level
        }
        if depth > 0 {
            lower.push(SEPARATOR);
        }
        if level == SINGLE_LEVEL {
            break;
        }
        lower.push_str(level);
    }
    lower
}

fn cursor_at<V: Named>(value: &V) -> Cursor {
    Cursor(key(value.name()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Value(String, usize);

    impl Named for Value {
        fn name(&self) -> &str {
            &self.0
        }
    }

    fn value(name: &str, number: usize) -> Value {
        Value(name.to_owned(), number)
    }

    /// Returns an element of [`ScanPage::matches`].
    fn found(name: &str, number: usize) -> (String, Value) {
        (name.to_owned(), value(name, number))
    }

    fn tree(names: &[&str]) -> NameTree<Value> {
        let mut tree = NameTree::new();
        for (number, name) in names.iter().enumerate() {
            tree.insert(value(name, number));
        }
        tree
    }

    fn matches(tree: &NameTree<Value>, filter: &str) -> Vec<String> {
        let scan = tree.scan(
            TopicFilter::new(filter).expect("a filter"),
            None,
            usize::MAX,
        );
        assert_eq!(scan.next, None);
        scan.matches.into_iter().map(|(name, _)| name).collect()
    }

    /// Returns the number of steps in a complete scan that examines one name per step.
    fn visits(tree: &NameTree<Value>, filter: &str) -> usize {
        let filter = TopicFilter::new(filter).expect("a filter");
        let mut visits = 0;
        let mut cursor = None;
        loop {
            visits += 1;
            cursor = tree.scan(filter, cursor.as_ref(), 1).next;
            if cursor.is_none() {
                return visits;
            }
        }
    }

    #[test]
    fn scan_finds_matching_names() {
        let tree = tree(&[
            "a", "a/b", "a b", "a/b/c", "a/", "/a", "/", "b/b/c", "$SYS/b", "$",
        ]);
        assert_eq!(
            matches(&tree, "#"),
            ["/", "/a", "a", "a/", "a/b", "a/b/c", "a b", "b/b/c"]
        );
        assert_eq!(matches(&tree, "+"), ["a", "a b"]);
        assert_eq!(matches(&tree, "a/#"), ["a", "a/", "a/b", "a/b/c"]);
        assert_eq!(matches(&tree, "+/b/c"), ["a/b/c", "b/b/c"]);
        assert_eq!(matches(&tree, "+/+"), ["/", "/a", "a/", "a/b"]);
        assert_eq!(matches(&tree, "$SYS/+"), ["$SYS/b"]);
        assert_eq!(matches(&tree, "a/b"), ["a/b"]);
        assert!(matches(&tree, "c/#").is_empty());
    }

    #[test]
    fn values_are_replaced_and_removed() {
        let mut tree = tree(&["a/b"]);
        let name = TopicName::new("a/b").expect("a name");
        assert_eq!(tree.insert(value("a/b", 7)), Some(value("a/b", 0)));
        assert_eq!(tree.get(name), Some(&value("a/b", 7)));
        assert_eq!(tree.len(), 1);
        assert_eq!(tree.remove(name), Some(value("a/b", 7)));
        assert_eq!(tree.remove(name), None);
        assert!(tree.is_empty());
    }

    #[test]
    fn range_has_scan_order() {
        let tree = tree(&["b", "a/b", "a b", "$a", "a"]);
        let after = |name| -> Vec<usize> {
            let values = tree.after(TopicName::new(name).ok());
            values.map(|value| value.1).collect()
        };
        assert_eq!(after(""), [3, 4, 1, 2, 0]);
        assert_eq!(after("a"), [1, 2, 0]);
        assert_eq!(after("a/c"), [2, 0]);
        assert!(after("b").is_empty());
    }

    #[test]
    fn stepwise_scan_is_complete() {
        let tree = tree(&["b", "$a/b", "a"]);
        let first = tree.list(None, 2);
        assert_eq!(first.matches, [found("$a/b", 1), found("a", 2)]);
        let last = tree.list(first.next.as_ref(), 2);
        assert_eq!((last.matches, last.next), (vec![found("b", 0)], None));
    }

    #[test]
    fn scan_visits_only_relevant_branches() {
        let names: Vec<String> = (0..100)
            .flat_map(|i| (0..100).map(move |j| format!("site{i:02}/device{j:02}/state")))
            .collect();
        let tree = tree(&names.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(visits(&tree, "site50/device50/state") <= 2);
        assert!(visits(&tree, "site50/device50/#") <= 2);
        assert!(visits(&tree, "site50/+/state") <= 102);
        // The scan examines three keys for each of the 100 sites: the first device, the requested one and its
        // successor.
        assert!(visits(&tree, "+/device50/state") <= 301);
        assert_eq!(visits(&tree, "nowhere/+/state"), 1);
    }

    #[test]
    fn step_respects_its_limit() {
        let tree = tree(&["a/1", "a/2", "a/3", "b/1"]);
        let filter = TopicFilter::new("+/1").expect("a filter");
        let first = tree.scan(filter, None, 2);
        assert_eq!(first.matches, [found("a/1", 0)]);
        let second = tree.scan(filter, first.next.as_ref(), 2);
        assert_eq!(second.matches, [found("b/1", 3)]);
        assert_eq!(second.next, None);
    }
}

//! Property tests that compare the indexes with simple implementations based on `TopicFilter::matches`.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_topic::{
    CacheLimits, Cursor, ListLimit, MatchCache, NameTree, Named, SubscriptionIndex, Target,
    TopicFilter, TopicName,
};
use proptest::prelude::*;

/// Topic name with a number.
#[derive(Debug, Clone, PartialEq)]
struct NamedValue(String, u8);

impl Named for NamedValue {
    fn name(&self) -> &str {
        &self.0
    }
}

/// Subscriber with subscription options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Client {
    id: u8,
    options: u8,
}

impl Target for Client {
    type Key = u8;

    fn key(&self) -> u8 {
        self.id
    }
}

#[derive(Debug, Clone)]
enum Step {
    Insert(String, Client),
    Remove(String, u8),
    Lookup(String),
}

/// Generates topic names from few different levels, so that they often match filters and share prefixes.
fn name() -> impl Strategy<Value = String> {
    let level = prop::sample::select(vec!["", "a", "b", "ab", "$x"]);
    prop::collection::vec(level, 1..6).prop_map(joined)
}

fn filter() -> impl Strategy<Value = String> {
    let level = prop::sample::select(vec!["", "a", "b", "ab", "$x", "+", "+", "+"]);
    (
        prop::collection::vec(level, 0..5),
        prop::option::of(Just("#")),
    )
        .prop_map(|(levels, last)| joined(levels.into_iter().chain(last).collect()))
}

/// Joins levels to a topic. An empty string is not a valid topic, so it becomes `/`.
fn joined(levels: Vec<&str>) -> String {
    match levels.join("/") {
        empty if empty.is_empty() => "/".to_owned(),
        topic => topic,
    }
}

fn step(clients: u8) -> impl Strategy<Value = Step> {
    let client = (0..clients, any::<u8>()).prop_map(|(id, options)| Client { id, options });
    prop_oneof![
        3 => (filter(), client).prop_map(|(filter, client)| Step::Insert(filter, client)),
        2 => (filter(), 0..clients).prop_map(|(filter, id)| Step::Remove(filter, id)),
        2 => name().prop_map(Step::Lookup),
    ]
}

#[derive(Default)]
struct NaiveIndex(BTreeMap<(String, u8), Client>);

impl NaiveIndex {
    fn matching(&self, topic: TopicName<'_>, wildcards: bool) -> Vec<Client> {
        let mut matching: Vec<_> = self
            .0
            .iter()
            .filter(|((filter, _), _)| {
                let filter = TopicFilter::new(filter).expect("a valid filter");
                filter.has_wildcards() == wildcards && filter.matches(topic)
            })
            .map(|(_, client)| *client)
            .collect();
        matching.sort_unstable();
        matching
    }
}

fn sorted(targets: Option<&[Client]>) -> Vec<Client> {
    let mut targets = targets.unwrap_or_default().to_vec();
    targets.sort_unstable();
    targets
}

fn run(steps: Vec<Step>, limits: CacheLimits) -> Result<(), TestCaseError> {
    let index = SubscriptionIndex::new();
    let mut model = NaiveIndex::default();
    let mut cache = MatchCache::new(limits);
    for step in steps {
        match step {
            Step::Insert(filter, client) => {
                let replaced = index.insert(TopicFilter::new(&filter).expect("valid"), client);
                prop_assert_eq!(replaced, model.0.insert((filter, client.id), client));
            }
            Step::Remove(filter, id) => {
                let found = index.get(TopicFilter::new(&filter).expect("valid"), &id);
                prop_assert_eq!(found, model.0.get(&(filter.clone(), id)).copied());
                let removed = index.remove(TopicFilter::new(&filter).expect("valid"), &id);
                let expected = model.0.remove(&(filter, id));
                prop_assert_eq!(removed, expected);
            }
            Step::Lookup(name) => {
                let topic = TopicName::new(&name).expect("valid");
                let matches = index.lookup(topic, &mut cache);
                prop_assert_eq!(
                    sorted(matches.exact.as_deref()),
                    model.matching(topic, false)
                );
                prop_assert_eq!(
                    sorted(matches.wildcard.as_deref()),
                    model.matching(topic, true)
                );
                prop_assert_eq!(matches.iter().count(), matches.len());
                prop_assert_eq!(matches.is_empty(), matches.iter().next().is_none());
                let keys: BTreeSet<_> = matches.iter().map(Target::key).collect();
                prop_assert_eq!(matches.has_duplicates, keys.len() < matches.len());
                check_pages(&index, topic, matches.iter().copied().collect())?;
            }
        }
        prop_assert_eq!(index.len(), model.0.len());
        prop_assert_eq!(index.is_empty(), model.0.is_empty());
    }
    Ok(())
}

/// Checks that the pages of a topic and a limited lookup together contain `expected`, and no key twice.
fn check_pages(
    index: &SubscriptionIndex<Client>,
    topic: TopicName<'_>,
    mut expected: Vec<Client>,
) -> Result<(), TestCaseError> {
    const LISTED_FROM: u8 = 30;
    let limit = ListLimit {
        targets: 0,
        listed_from: LISTED_FROM,
    };
    let limits = CacheLimits {
        entries: 1,
        ..CacheLimits::default()
    };
    let mut cache = MatchCache::with_list_limit(limits, limit);
    let listed = index.lookup(topic, &mut cache);
    prop_assert_eq!(listed.len() + listed.unlisted, expected.len());
    let (mut found, mut after) = (listed.iter().copied().collect::<Vec<_>>(), None);
    loop {
        let page = index.page(topic, after, LISTED_FROM, 1);
        let keys: BTreeSet<_> = page.matches.iter().map(Target::key).collect();
        prop_assert_eq!(page.matches.has_duplicates, keys.len() < page.matches.len());
        prop_assert!(found.iter().all(|client| !keys.contains(&client.id)));
        found.extend(page.matches.iter());
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    found.sort_unstable();
    expected.sort_unstable();
    prop_assert_eq!(found, expected);
    Ok(())
}

proptest! {
    #[test]
    fn index_matches_reference_model(steps in prop::collection::vec(step(3), 0..120)) {
        run(steps, CacheLimits::default())?;
    }

    #[test]
    fn index_matches_reference_model_with_many_targets_and_tiny_cache(steps in prop::collection::vec(step(40), 0..400)) {
        run(steps, CacheLimits { entries: 4, bytes: 256 })?;
    }

    #[test]
    fn covers_and_overlaps_match_exhaustive_check(left in short_filter(), right in short_filter()) {
        let (left, right) = (TopicFilter::new(&left).expect("valid"), TopicFilter::new(&right).expect("valid"));
        let (mut covers, mut overlaps) = (true, false);
        for name in all_names() {
            let name = TopicName::new(&name).expect("valid");
            covers &= left.matches(name) || !right.matches(name);
            overlaps |= left.matches(name) && right.matches(name);
        }
        prop_assert_eq!(left.covers(right), covers);
        prop_assert_eq!(left.overlaps(right), overlaps);
    }

    #[test]
    fn name_tree_matches_reference_model(
        names in prop::collection::vec((name(), any::<Option<u8>>()), 0..60),
        filter in filter(),
        limit in 1..5_usize,
    ) {
        let mut tree = NameTree::<NamedValue>::new();
        let mut model = BTreeMap::new();
        for (text, value) in names {
            let name = TopicName::new(&text).expect("valid");
            prop_assert_eq!(tree.get(name), model.get(&text));
            match value.map(|value| NamedValue(text.clone(), value)) {
                Some(value) => prop_assert_eq!(tree.insert(value.clone()), model.insert(text, value)),
                None => prop_assert_eq!(tree.remove(name), model.remove(&text)),
            }
            prop_assert_eq!(tree.len(), model.len());
            prop_assert_eq!(tree.is_empty(), model.is_empty());
        }
        let filter = TopicFilter::new(&filter).expect("valid");
        let mut found = BTreeMap::new();
        let mut cursor = None;
        loop {
            let scan = tree.scan(filter, cursor.as_ref(), limit);
            prop_assert!(scan.matches.len() <= limit);
            let last = scan.matches.last().map(|(name, _)| name.clone());
            for (name, value) in scan.matches {
                prop_assert_eq!(found.insert(name, value), None, "found twice");
            }
            // If a scan continues at the last name that it returned, it must return this name again.
            let last = last.as_deref().map(|name| TopicName::new(name).expect("valid"));
            if let Some(name) = last {
                let again = tree.scan(filter, Some(&Cursor::at(name)), 1).matches;
                prop_assert_eq!(&again[0].0, name.as_str());
            }
            let behind = last.map(Cursor::after);
            cursor = scan.next.map(|next| behind.unwrap_or(next));
            if cursor.is_none() {
                break;
            }
        }
        model.retain(|name, _| filter.matches(TopicName::new(name).expect("valid")));
        prop_assert_eq!(found, model);
    }

    #[test]
    fn scan_tolerates_changes_between_steps(
        staying in prop::collection::btree_set(name(), 1..30),
        passing in prop::collection::btree_set(name(), 1..30),
        filter in filter(),
    ) {
        let mut tree = NameTree::new();
        for text in &staying {
            tree.insert(NamedValue(text.clone(), 0));
        }
        let passing: Vec<_> = passing.difference(&staying).collect();
        let filter = TopicFilter::new(&filter).expect("valid");
        let mut found = Vec::new();
        let mut cursor = None;
        for turn in 0.. {
            let scan = tree.scan(filter, cursor.as_ref(), 2);
            found.extend(scan.matches.into_iter().map(|(name, _)| name));
            cursor = scan.next;
            if cursor.is_none() {
                break;
            }
            for (at, text) in passing.iter().enumerate() {
                let name = TopicName::new(text).expect("valid");
                let value = NamedValue(name.as_str().to_owned(), 0);
                if (at + turn) % 2 == 0 { tree.insert(value) } else { tree.remove(name) };
            }
        }
        for text in &staying {
            let times = found.iter().filter(|name| *name == text).count();
            let expected = filter.matches(TopicName::new(text).expect("valid"));
            prop_assert_eq!(times, usize::from(expected), "{}", text);
        }
    }
}

/// Generates filters with few levels, so that [`all_names`] can enumerate all relevant topic names.
fn short_filter() -> impl Strategy<Value = String> {
    let level = prop::sample::select(vec!["", "a", "$x", "+", "+"]);
    (
        prop::collection::vec(level, 0..4),
        prop::option::of(Just("#")),
    )
        .prop_map(|(levels, last)| joined(levels.into_iter().chain(last).collect()))
}

/// Returns all topic names of up to five levels, one more than the filters have. "other" represents all levels that
/// don't occur in a filter.
fn all_names() -> Vec<String> {
    const LEVELS: [&str; 4] = ["", "a", "$x", "other"];
    let mut names: Vec<String> = LEVELS.iter().map(ToString::to_string).collect();
    let mut longest = names.clone();
    for _ in 1..5 {
        let longer = longest
            .iter()
            .flat_map(|name| LEVELS.map(|level| format!("{name}/{level}")));
        longest = longer.collect();
        names.extend_from_slice(&longest);
    }
    names.retain(|name| !name.is_empty());
    names
}

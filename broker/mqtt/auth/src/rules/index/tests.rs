use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::rules::RuleAccess;

const RULE_LEVELS: &[&str] = &[
    "", "a", "a", "b", "ab", "ä", "$s", "+", "+", "%c", "%u", "a%c", "%cb", "%u%c", "$%u", "%",
    "%%c",
];
const TOPIC_LEVELS: &[&str] = &[
    "", "a", "a", "b", "ab", "aa", "ä", "ö", "$s", "$a", "%", "%c", "%a",
];
const FILTER_LEVELS: &[&str] = &["", "a", "b", "ab", "ä", "$s", "$a", "+", "+", "+"];
const NAMES: &[&str] = &[
    "a", "a", "b", "ä", "", "s", "$s", "a/b", "a/", "/", "$s/a", "+", "#", "a+",
];

fn any_text(levels: &'static [&'static str], may_end_open: bool) -> impl Strategy<Value = String> {
    (vec(select(levels), 0..4), any::<bool>()).prop_map(move |(mut levels, ends_open)| {
        levels.extend((may_end_open && ends_open).then_some("#"));
        let text = levels.join("/");
        if text.is_empty() { "/".into() } else { text }
    })
}

fn any_rule() -> impl Strategy<Value = Rule> {
    let access = select(
        &[
            RuleAccess::Deny,
            RuleAccess::DenyRead,
            RuleAccess::DenyWrite,
            RuleAccess::Read,
            RuleAccess::Write,
            RuleAccess::ReadWrite,
        ][..],
    );
    (access, any_text(RULE_LEVELS, true), 0..5).prop_map(|(access, filter, kind)| {
        let create = if kind == 0 {
            Rule::topic
        } else {
            Rule::pattern
        };
        create(access, &filter).expect("a valid filter")
    })
}

fn any_client() -> impl Strategy<Value = ClientNames> {
    (select(NAMES), proptest::option::of(select(NAMES)))
        .prop_map(|(id, user)| ClientNames::new(id.into(), user.map(Into::into)))
}

fn numbered(rules: Vec<Rule>) -> Vec<Rule> {
    let rules = rules.into_iter().zip(1..);
    rules.map(|(rule, line)| rule.with_line(line)).collect()
}

fn linear_coverage(
    rules: &[Rule],
    kind: RuleKind,
    client: &ClientNames,
    filter: TopicFilter<'_>,
) -> Coverage {
    let rules = rules.iter().filter(|rule| rule.is(kind));
    let each: Vec<_> = rules
        .map(|rule| rule.topic_filter_coverage(client, filter))
        .collect();
    let mut greatest_first = [Coverage::All, Coverage::Mixed].into_iter();
    let greatest =
        greatest_first.find(|topic_filter_coverage| each.contains(topic_filter_coverage));
    greatest.unwrap_or(Coverage::None)
}

proptest! {
    #[test]
    fn the_index_finds_the_same_rule_as_a_linear_search(
        rules in vec(any_rule(), 0..60).prop_map(numbered),
        clients in vec(any_client(), 4),
        topics in vec(any_text(TOPIC_LEVELS, false), 12),
    ) {
        let index = RuleIndex::new(&rules);
        for (client, kind) in clients.iter().flat_map(|it| RuleKind::ALL.map(|kind| (it, kind))) {
            for topic in &topics {
                let topic = TopicName::new(topic).expect("a valid name");
                let of_kind = || rules.iter().filter(|rule| rule.is(kind));
                prop_assert_eq!(
                    index.first_match(&rules, kind, client, topic).map(Rule::line),
                    of_kind().find(|rule| rule.matches(client, topic)).map(Rule::line),
                    "{:?} {:?} {}", kind, client, topic
                );
                prop_assert_eq!(
                    index.first_rule_matching_with_raw_client_name(&rules, kind, client, topic).map(Rule::line),
                    of_kind().find(|rule| rule.is_excluded_by_name(client, topic)).map(Rule::line),
                    "excluded: {:?} {:?} {}", kind, client, topic
                );
            }
        }
    }

    #[test]
    fn the_index_finds_the_same_coverage_as_a_linear_search(
        rules in vec(any_rule(), 0..24),
        clients in vec(any_client(), 4),
        filters in vec(any_text(FILTER_LEVELS, true), 16),
    ) {
        let index = RuleIndex::new(&rules);
        for (client, kind) in clients.iter().flat_map(|it| RuleKind::ALL.map(|kind| (it, kind))) {
            for filter in &filters {
                let filter = TopicFilter::new(filter).expect("a valid filter");
                prop_assert_eq!(
                    index.topic_filter_coverage(&rules, kind, client, filter),
                    linear_coverage(&rules, kind, client, filter),
                    "{:?} {:?} {}", kind, client, filter
                );
            }
        }
    }
}

#[test]
fn a_lookup_visits_few_nodes_among_many_rules() {
    let shapes = ["plant/N/#", "+/N/%u", "dev-N-%c/x", "%c-N/+", "same/%c"];
    let rules = (0..2_000).flat_map(|number: u32| {
        let access = [RuleAccess::Deny, RuleAccess::Read][number as usize % 2];
        shapes.map(|shape| Rule::pattern(access, &shape.replace('N', &number.to_string())))
    });
    let rules: Vec<_> = rules.collect::<Result<_, _>>().expect("valid filters");
    let index = RuleIndex::new(&rules);
    for (id, user) in [
        ("c", Some("u")),
        ("c", None),
        ("a/b", None),
        ("+", Some("#")),
    ] {
        let client = ClientNames::new(id.into(), user.map(Into::into));
        for topic in ["plant/1999/u", "dev-1998-c/x", "c-1999/x", "same/c", "x"] {
            for kind in RuleKind::ALL {
                for mut search in index.search(kind, &client, topic, false) {
                    let found = search.by_ref().count();
                    assert!(found <= 2 && search.visited <= 12, "{id} {topic} {kind:?}");
                }
            }
        }
    }
}

#[test]
fn a_name_that_makes_a_filter_too_deep_is_explained() {
    let rules = [Rule::pattern(RuleAccess::Read, "a/%c").expect("a valid filter")];
    let client = ClientNames::new("/".repeat(MAX_LEVELS).into(), None);
    let topic = TopicName::new("b").expect("a valid name");
    let excluded = RuleIndex::new(&rules).first_rule_matching_with_raw_client_name(
        &rules,
        RuleKind::Read,
        &client,
        topic,
    );
    assert!(excluded.is_some());
}

//! Comparison of ACL files with a simple implementation.

use super::*;

/// The property tests use all topic names with one to three of these levels.
const LEVELS: [&str; 4] = ["", "a", "b", "$s"];

fn all_names() -> Vec<String> {
    let below = |names: &[String]| -> Vec<String> {
        names
            .iter()
            .flat_map(|name| LEVELS.map(|level| format!("{name}/{level}")))
            .collect()
    };
    let one = LEVELS.map(String::from).to_vec();
    let two = below(&one);
    let three = below(&two);
    let mut names = [one, two, three].concat();
    names.retain(|name| !name.is_empty());
    names
}

fn any_filter(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
    let level = proptest::sample::select(levels);
    (proptest::collection::vec(level, 1..4), any::<bool>())
        .prop_map(|(levels, rest)| match (levels.join("/"), rest) {
            (text, true) => text + "/#",
            // An empty string is not a valid filter, so use two empty levels instead.
            (text, false) if text.is_empty() => "/".to_owned(),
            (text, false) => text,
        })
        .boxed()
}

fn any_line() -> impl Strategy<Value = String> {
    let access = || proptest::sample::select(&["read", "readwrite", "write", "deny"][..]);
    prop_oneof![
        4 => (access(), any_filter(&["", "a", "b", "+", "+", "$s"])).prop_map(|(access, text)| format!("topic {access} {text}")),
        4 => (access(), any_filter(&["a", "b", "+", "%c", "%u"])).prop_map(|(access, text)| format!("pattern {access} {text}")),
        1 => Just("topic read #".to_owned()),
        1 => proptest::sample::select(&["user a", "user b", "user a/b", "user #"][..]).prop_map(str::to_owned),
    ]
}

fn any_client() -> impl Strategy<Value = Principal> {
    let names = &["a", "b", "$s", "a/b", "+", "#", ""][..];
    let name = proptest::sample::select(names);
    (name.clone(), proptest::option::of(name)).prop_map(|(id, user)| client(id, user))
}

/// Reference implementation: evaluates the rules line by line on their text.
fn naive(lines: &[String], principal: &Principal, action: Action, name: &str) -> bool {
    let word = if action == Action::Publish {
        "write"
    } else {
        "read"
    };
    for keyword in ["topic", "pattern"] {
        for denying in [true, false] {
            let mut user = None;
            for line in lines {
                let (first, rest) = line.split_once(' ').expect("two words");
                if first == "user" {
                    user = Some(rest);
                    continue;
                }
                let (access, text) = rest.split_once(' ').expect("three words");
                let speaks = if denying {
                    access == "deny"
                } else {
                    access.contains(word)
                };
                let concerns = first == "pattern" || user == principal.username();
                if first == keyword
                    && speaks
                    && concerns
                    && naive_match(keyword, denying, text, principal, name)
                {
                    return !denying;
                }
            }
        }
    }
    false
}

fn naive_match(
    keyword: &str,
    denying: bool,
    text: &str,
    principal: &Principal,
    name: &str,
) -> bool {
    let mut text = text.to_owned();
    if keyword == "pattern" {
        if text.contains("%u") && principal.username().is_none() {
            return false;
        }
        let (id, user) = (principal.client_id(), principal.username().unwrap_or(""));
        let names = format!("{id}{user}");
        if !denying && names.contains(['+', '#']) {
            return false;
        }
        let inserts = |it, value: &str| text.contains(it) && value.contains(['/', '+', '#']);
        if denying && names.contains('/') && (inserts("%c", id) || inserts("%u", user)) {
            let (spanning, name) = (
                text.replace("%c", id).replace("%u", user),
                TopicName::new(name),
            );
            if TopicFilter::new(&spanning).map_or(true, |it| it.matches(name.expect("a name"))) {
                return true;
            }
        }
        for (placeholder, value) in [
            ("%c", principal.client_id()),
            ("%u", principal.username().unwrap_or("")),
        ] {
            let unsafe_value = value.contains(['/', '+', '#']);
            if !text.contains(placeholder) {
                continue;
            }
            if !denying && (unsafe_value || text.starts_with(placeholder) && value.starts_with('$'))
            {
                return false;
            }
            text = text.replace(placeholder, if unsafe_value { "+" } else { value });
        }
    }
    TopicFilter::new(&text)
        .is_ok_and(|filter| filter.matches(TopicName::new(name).expect("a name")))
}

/// Returns rules that match none of the topics of the property tests, but make every rule set use an index.
fn padding() -> String {
    let rules = |keyword| (0..16).map(move |number| format!("{keyword} other/{number}\n"));
    let topics: String = rules("topic").collect();
    let users = ["a", "b", "a/b", "#"].map(|user| format!("user {user}\n{topics}"));
    users.into_iter().chain(rules("pattern")).collect()
}

proptest! {
    #[test]
    fn large_files_explain_decisions_like_small_ones(
        lines in proptest::collection::vec(any_line(), 0..8),
        principal in any_client(),
    ) {
        let text = lines.join("\n");
        let (small, large) = (acl(&text), acl(&format!("{text}\n{}", padding())));
        for name in all_names() {
            for action in [Action::Publish, Action::Receive] {
                let request = AccessRequest::new(action, TopicName::new(&name).expect("a name"));
                prop_assert_eq!(large.explain(&principal, &request), small.explain(&principal, &request));
            }
        }
    }

    #[test]
    fn decisions_match_the_reference_model(
        lines in proptest::collection::vec(any_line(), 0..8),
        principal in any_client(),
    ) {
        let acl = acl(&lines.join("\n"));
        for name in all_names() {
            for action in [Action::Publish, Action::Receive] {
                prop_assert_eq!(
                    acl.allows(&principal, action, &name),
                    naive(&lines, &principal, action, &name),
                    "{:?} {:?} {:?}", lines, action, name
                );
            }
        }
    }

    #[test]
    fn coverage_matches_individual_decisions(
        lines in proptest::collection::vec(any_line(), 0..8),
        principal in any_client(),
        text in any_filter(&["", "a", "b", "+", "+", "$s"]),
    ) {
        let acl = acl(&lines.join("\n"));
        let names = all_names();
        let readable: Vec<bool> = names
            .iter()
            .filter(|name| filter(&text).matches(TopicName::new(name).expect("a name")))
            .map(|name| acl.allows(&principal, Action::Receive, name))
            .collect();
        match acl.topic_filter_coverage(&principal, filter(&text)) {
            Coverage::All => prop_assert!(readable.iter().all(|&yes| yes), "{:?} {}", lines, text),
            Coverage::None => prop_assert!(!readable.iter().any(|&yes| yes), "{:?} {}", lines, text),
            Coverage::Mixed => {}
        }
        // For a filter without wildcards, the result is either `All` or `None`.
        if !filter(&text).has_wildcards() {
            prop_assert_ne!(acl.topic_filter_coverage(&principal, filter(&text)), Coverage::Mixed);
        }
    }
}

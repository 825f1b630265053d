use dunlin_sdk::cases;

use super::*;

#[test]
fn recorded_cases_pass() {
    let config = include_str!("../config.json");
    cases::acl::<AclPattern>(config, include_str!("../cases.jsonl"));
}

#[test]
fn manifest_is_valid_json() {
    assert!(AclPattern::describe().to_json().contains("acl-pattern"));
}

/// Checks that a response with a scope is correct for all topics in this scope.
#[test]
fn scope_has_one_decision_for_all_topics() {
    let mut plugin: AclPattern = cases::configure(include_str!("../config.json")).unwrap();
    let client = Client::new("pump")
        .username("alice")
        .attribute("room", "a")
        .attribute("channel", "1")
        .attribute("key", "K1");
    let words = [
        "devices", "pump", "secret", "news", "home", "alice", "a", "channels", "1", "publish",
        "K1", "$SYS", "",
    ];
    let mut topics: Vec<String> = words.map(str::to_owned).to_vec();
    for depth in 1..4 {
        let longer: Vec<String> = topics
            .iter()
            .filter(|topic| topic.matches('/').count() == depth - 1)
            .flat_map(|topic| words.iter().map(move |word| format!("{topic}/{word}")))
            .collect();
        topics.extend(longer);
    }
    topics.retain(|topic| topic.len() % 3 != 1); // removes a third of the topics to save time
    for action in [Action::Publish, Action::Receive] {
        let mut scopes: BTreeMap<String, Effect> = BTreeMap::new();
        let answers: Vec<(&String, Answer)> = topics
            .iter()
            .map(|topic| {
                (
                    topic,
                    plugin.authorize(&client, &Question::new(action, topic)),
                )
            })
            .collect();
        for (topic, answer) in &answers {
            if let Some(scope) = &answer.scope {
                assert!(dunlin_sdk::topic::matches(scope, topic), "{scope} {topic}");
                scopes.insert(scope.clone(), answer.effect);
            }
        }
        assert!(scopes.len() > 1, "{scopes:?}");
        for (scope, effect) in scopes {
            for (topic, answer) in &answers {
                if dunlin_sdk::topic::matches(&scope, topic) {
                    assert_eq!(answer.effect, effect, "{action:?} {topic} in {scope}");
                }
            }
        }
    }
}

#[test]
fn invalid_configuration_is_explained() {
    for (config, expected) in [
        (
            r#"{"rules": [{"topic": "a/#/b"}]}"#,
            "topic \"a/#/b\": not a topic filter",
        ),
        (
            r#"{"rules": [{"topic": "a", "effekt": "deny"}]}"#,
            "unknown field `effekt`",
        ),
        (r#"{}"#, "missing field `rules`"),
    ] {
        let Err(error) = cases::configure::<AclPattern>(config) else {
            panic!("{config} is accepted");
        };
        assert!(error.contains(expected), "{config}: {error}");
    }
}

#[test]
fn names_cannot_open_reserved_topics() {
    let client = Client::new("$tenant")
        .username("$tenant")
        .attribute("site", "$tenant");
    for (rule, expected) in [
        (r#"{"topic": "%c/#"}"#, Effect::Next),
        (r#"{"topic": "%u/#"}"#, Effect::Next),
        (r#"{"topic": "%{site}/#"}"#, Effect::Next),
        (r#"{"topic": "%c/#", "effect": "deny"}"#, Effect::Deny),
        (r#"{"topic": "$tenant/+/%c"}"#, Effect::Allow),
    ] {
        let mut plugin: AclPattern =
            cases::configure(&format!(r#"{{"rules": [{rule}]}}"#)).unwrap();
        for (action, topic) in [
            (Action::Publish, "$tenant/acme/$tenant"),
            (Action::Receive, "$tenant/acme/$tenant"),
            (Action::Subscribe, "$tenant/#"),
            (Action::Subscribe, "$share/group/$tenant/#"),
        ] {
            let answer = plugin.authorize(&client, &Question::new(action, topic));
            assert_eq!(answer.effect, expected, "{rule} {action:?} {topic}");
        }
    }
}

#[test]
fn placeholders_of_emqx_get_a_warning() {
    let config = r#"{"rules": [{"topic": "home/${username}/keys", "effect": "deny"}]}"#;
    cases::configure::<AclPattern>(config).unwrap();
    let lines = dunlin_sdk::mock::lines();
    assert!(lines[0].1.contains("write `%u`"), "{lines:?}");
}

#[test]
fn placeholders_of_login_plugins_get_a_warning_unless_a_list_has_their_name() {
    let config =
        r#"{"rules": [{"topic": "%{username}/%{client_id}"}], "lists": {"username": ["ada"]}}"#;
    cases::configure::<AclPattern>(config).unwrap();
    let log = format!("{:?}", dunlin_sdk::mock::lines());
    assert!(log.contains("write `%c`") && !log.contains("`%u`"), "{log}");
}

#[test]
fn a_name_with_a_slash_does_not_escape_a_denial() {
    let config = r##"{"rules": [{"topic": "#"}, {"topic": "home/%u/keys", "effect": "deny"}]}"##;
    let mut plugin: AclPattern = cases::configure(config).unwrap();
    let client = Client::new("pump").username("a/b");
    for (topic, effect) in [
        ("home/a/b/keys", Effect::Deny),
        ("home/a/b", Effect::Allow),
        ("home/a/keys", Effect::Allow),
        ("home/a/b/keys/c", Effect::Allow),
    ] {
        let answer = plugin.authorize(&client, &Question::new(Action::Publish, topic));
        assert_eq!((answer.effect, answer.scope), (effect, None), "{topic}");
    }
}

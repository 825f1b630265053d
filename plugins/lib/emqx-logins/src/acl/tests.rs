//! Evaluates translated rules with the broker's own code.

use dunlin_auth::{
    AccessPolicy, AccessRequest, Action, Coverage, Decision, GrantedRules, Principal,
    PrincipalDetails, RequestedSubscription,
};
use dunlin_codec::{Properties, Qos};
use dunlin_sdk::Permission;
use dunlin_topic::{TopicFilter, TopicName};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::json;

use super::*;
use crate::attributes::Attributes;

/// Translates an `acl` for a client with the attribute `x`.
fn translated(acl: &Value, x: &str, no_match: NoMatch) -> Result<Vec<Rule>, String> {
    let values = PlaceholderValues {
        has_username: true,
        common_name: Some("cn"),
        attributes: &Attributes::from([("x", x.to_owned())]),
    };
    translate(acl, &values, no_match)
}

/// Creates a list from rules such as `allow publish a/#`.
fn list(rules: &[&str]) -> Value {
    let rule = |text: &&str| {
        let words: Vec<_> = text.splitn(3, ' ').collect();
        json!({"permission": words[0], "action": words[1], "topic": words[2]})
    };
    rules.iter().map(rule).collect()
}

/// Creates a client of the user `u`.
fn client(client_id: &str, rules: &[Rule]) -> Principal {
    let rules = rules.iter().map(|rule| {
        let permission = match rule.permission {
            Permission::Deny => dunlin_auth::Permission::Deny,
            Permission::Read => dunlin_auth::Permission::Read,
            Permission::Write => dunlin_auth::Permission::Write,
            Permission::ReadWrite => dunlin_auth::Permission::ReadWrite,
        };
        (permission, rule.filter.as_str())
    });
    Principal::new(client_id, Some("u".into())).with_client_details(PrincipalDetails {
        rules: Some(GrantedRules::new(rules).unwrap()),
        ..PrincipalDetails::default()
    })
}

fn allows(client: &Principal, action: Action, topic: &str) -> bool {
    allows_with(client, action, topic, 0, false)
}

fn allows_with(client: &Principal, action: Action, topic: &str, qos: u8, retain: bool) -> bool {
    let request = AccessRequest {
        qos: Qos::from_u8(qos).unwrap(),
        retain,
        ..AccessRequest::new(action, TopicName::new(topic).unwrap())
    };
    let response = AccessPolicy::allow_all().authorize(client, &request);
    response.decision == Decision::Allow
}

fn may_subscribe(client: &Principal, filter: &str, qos: u8) -> bool {
    let subscription = RequestedSubscription {
        filter: TopicFilter::new(filter).unwrap(),
        share: None,
        qos: Qos::from_u8(qos).unwrap(),
        properties: Properties::EMPTY,
    };
    AccessPolicy::allow_all().subscribe(client, &subscription) == Decision::Allow
}

/// Checks topics with their access: `w` for publishing, and `r` for receiving.
#[track_caller]
fn assert_access(acl: &Value, no_match: NoMatch, expected: &[(&str, &str)]) {
    let client = client("c", &translated(acl, "v", no_match).unwrap());
    for (topic, access) in expected {
        let actual = [Action::Publish, Action::Receive].map(|it| allows(&client, it, topic));
        assert_eq!(actual, ['w', 'r'].map(|it| access.contains(it)), "{topic}");
    }
}

#[test]
fn allows_before_a_final_denial_become_plain_rules() {
    let acl = list(&["allow pub up/${clientid}", "allow all a/#", "deny all #"]);
    let expected = dunlin_sdk::Grant::anonymous()
        .rule("read-write", "a/#")
        .rule("write", "up/%c");
    for no_match in [NoMatch::Deny, NoMatch::Allow] {
        assert_eq!(translated(&acl, "v", no_match).ok(), expected.rules);
    }
}

#[test]
fn the_first_match_decides_for_each_direction() {
    let acl = list(&[
        "allow publish a/config/own",
        "deny publish a/config/#",
        "deny subscribe a/secret",
        "deny all +/private",
        "allow all a/#",
        "allow subscribe $SYS/#",
    ]);
    let expected = [
        ("a/config/own", "rw"),
        ("a/config/other", "r"),
        ("a/secret", "w"),
        ("a/private", ""),
        ("a/b", "rw"),
        ("b", ""),
        ("$SYS/uptime", "r"),
        ("$SYS/private", ""),
    ];
    assert_access(&acl, NoMatch::Deny, &expected);
}

#[test]
fn no_match_only_applies_to_lists() {
    let acl = list(&["deny subscribe eq #", "deny publish a"]);
    assert_access(&acl, NoMatch::Deny, &[("a", ""), ("b", "")]);
    assert_access(&acl, NoMatch::Allow, &[("a", "r"), ("b", "rw")]);
    let acl = json!({"pub": ["a"], "sub": ["b/${username}"], "all": ["c/#"]});
    let expected = [("a", "w"), ("b/u", "r"), ("c/d", "rw"), ("d", "")];
    assert_access(&acl, NoMatch::Allow, &expected);
}

#[test]
fn topics_have_placeholders_unless_they_are_exact() {
    let acl = json!([{"permission": "allow", "action": "all", "qos": [2, "1", 0], "retain": "all", "topics": [
        "eq a/${username}", "eq b/#", "c/${$}{username}", "d/${client_attrs.x}-${cert_common_name}",
        "e/${client_attrs.missing}",
    ]}]);
    let expected = [
        ("a/${username}", "rw"),
        ("a/u", ""),
        ("b/x", "r"),
        ("c/${username}", "rw"),
        ("d/v-cn", "rw"),
        ("e/", ""),
    ];
    assert_access(&acl, NoMatch::Deny, &expected);
}

#[test]
fn values_cannot_widen_a_rule() {
    let allow = list(&["allow all ${client_attrs.x}/#"]);
    for value in ["+", "#", "a/b", "$SYS", "$tenant"] {
        assert_eq!(translated(&allow, value, NoMatch::Deny), Ok(vec![]));
    }
    for (rule, value) in [
        ("deny all a/${client_attrs.x}", "+"),
        ("deny all a/${client_attrs.x}", "b/c"),
        ("deny all a/${client_attrs.missing}", "v"),
        ("allow all a/${client_attrs.x}", "%c"),
        ("allow all a/${client_attrs.x}u", "%"),
        ("allow all a/%${client_attrs.x}", "c"),
        ("allow all a/${client_attrs.x}#", ""),
    ] {
        let result = translated(&list(&[rule]), value, NoMatch::Deny);
        assert!(result.is_err(), "{rule} with {value}");
    }
}

#[test]
fn a_denial_never_becomes_a_marker_of_ordered_rules() {
    for rules in [
        ["deny pub ${client_attrs.x}/read", "allow pub +/read"],
        ["deny sub $ordered/write", "allow sub +/write"],
        ["deny pub +/read", "allow pub ${$}ordered/#"],
        ["deny pub ${client_attrs.x}/allow/qos=0", "allow pub #"],
    ] {
        let error = translated(&list(&rules), "$ordered", NoMatch::Deny).unwrap_err();
        assert!(error.contains("reserves"), "{error}");
    }
}

#[test]
fn errors_name_the_rule_and_the_fix() {
    for (fields, expected) in [
        (json!({"topic": "$ordered/read", "qos": 0}), "reserves"),
        (json!({"qos": 3}), "`qos` must be"),
        (json!({"retain": "no"}), "`retain` must be"),
        (json!({"ipaddr": "10.0.0.0/8"}), "`ipaddr` is not supported"),
        (
            json!({"clientid_re": "^a"}),
            "`clientid_re` is not supported",
        ),
        (json!({"permission": "read"}), "allow or deny"),
        (json!({"action": null}), "`action` must be"),
        (json!({"topics": ["b"]}), "either `topic`"),
        (json!({"topic": "a/#/b"}), "not a topic filter"),
        (json!({"topic": "a/%u"}), "write `${clientid}`"),
        (json!({"topic": "${zone}"}), "`${zone}` is not supported"),
        (json!({"topic": "/".repeat(128)}), "shorten it"),
    ] {
        let mut acl = list(&["deny all z", "allow all a", "allow all #"]);
        for (name, value) in fields.as_object().unwrap() {
            acl[1][name] = value.clone();
        }
        let error = translated(&acl, "v", NoMatch::Deny).unwrap_err();
        assert!(error.starts_with("rule 2"), "{error}");
        assert!(error.contains(expected), "{error}");
    }
    for (acl, expected) in [
        (list(&["deny sub a/+", "allow sub eq a/#"]), "swap them"),
        (list(&["allow all a"; 1025]), "use wildcards"),
        (json!({"deny": ["a"]}), "`deny` is unknown"),
        (json!({"pub": "a"}), "must be a list"),
        (Value::Null, "omit the field"),
    ] {
        let error = translated(&acl, "v", NoMatch::Deny).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn conditions_without_effect_are_accepted() {
    let acl = json!([
        {"permission": "deny", "action": "publish", "topic": "b", "retain": true},
        {"permission": "allow", "action": "subscribe", "topic": "a", "retain": true},
        {"permission": "allow", "action": "all", "topic": "c", "qos": [], "id": 7, "username": "u"},
    ]);
    assert_access(&acl, NoMatch::Deny, &[("a", "r"), ("b", ""), ("c", "")]);
}

#[test]
fn conditions_have_the_forms_of_emqx() {
    let allowed = |field: &str, value: &Value| {
        let acl = json!([{"permission": "allow", "action": "pub", "topic": "a", field: value}]);
        let client = client("c", &translated(&acl, "v", NoMatch::Deny).unwrap());
        [(0, false), (1, false), (1, true)]
            .map(|(qos, retain)| allows_with(&client, Action::Publish, "a", qos, retain))
    };
    for (field, values, expected) in [
        (
            "qos",
            json!([1, "1", "1,2", [1], ["2", "1"]]),
            [false, true, true],
        ),
        (
            "retain",
            json!([true, "true", 1, "1"]),
            [false, false, true],
        ),
        (
            "retain",
            json!([false, "false", 0, "0"]),
            [true, true, false],
        ),
    ] {
        for value in values.as_array().unwrap() {
            assert_eq!(allowed(field, value), expected, "{field}: {value}");
        }
    }
}

#[test]
fn a_wider_filter_does_not_evade_a_condition() {
    let acl = json!([
        {"permission": "deny", "action": "subscribe", "topic": "#", "qos": 2},
        {"permission": "allow", "action": "subscribe", "topic": "a/#", "qos": [1, 2]},
        {"permission": "allow", "action": "subscribe", "topics": ["eq b/#", "$SYS/#"]},
    ]);
    let client = client("c", &translated(&acl, "v", NoMatch::Deny).unwrap());
    for (filter, expected) in [
        ("a/#", [false, true, false]),
        ("b/#", [true, true, false]),
        ("$SYS/#", [true, true, false]),
        ("#", [false; 3]),
    ] {
        let accepted = [0, 1, 2].map(|qos| may_subscribe(&client, filter, qos));
        assert_eq!(accepted, expected, "{filter}");
    }
}

/// Reference implementation of EMQX's check of a PUBLISH or SUBSCRIBE.
struct Reference<'a> {
    rules: &'a [Value],
    client_id: &'a str,
    x: &'a str,
    no_match: NoMatch,
}

impl Reference<'_> {
    fn allows(&self, action: &str, topic: &str, qos: u8, retain: bool) -> bool {
        let first = self.rules.iter().find(|rule| {
            let levels = rule["qos"].as_array();
            (rule["action"] == action || rule["action"] == "all")
                && levels.is_none_or(|levels| levels.contains(&json!(qos)))
                && (action == "subscribe" || rule["retain"].is_null() || rule["retain"] == retain)
                && self.matches(rule["topic"].as_str().unwrap(), topic)
        });
        first.map_or(self.no_match == NoMatch::Allow, |rule| {
            rule["permission"] == "allow"
        })
    }

    fn matches(&self, rule: &str, topic: &str) -> bool {
        if let Some(exact) = rule.strip_prefix("eq ") {
            return exact == topic;
        }
        let mut filter = rule.to_owned();
        for (name, value) in [
            ("${clientid}", self.client_id),
            ("${client_attrs.x}", self.x),
        ] {
            if filter.contains(name) && value.contains(['/', '+', '#']) {
                return false;
            }
            filter = filter.replace(name, value);
        }
        // The additional level lets leading wildcards match `$`.
        dunlin_sdk::topic::matches(&format!("x/{filter}"), &format!("x/{topic}"))
    }

    /// Returns whether some allowed subscription can deliver a topic with this QoS.
    fn can_receive(&self, topic: &str, qos: u8) -> bool {
        let exact = self.rules.iter();
        let exact = exact.filter_map(|rule| rule["topic"].as_str()?.strip_prefix("eq "));
        exact.chain([topic]).any(|filter| {
            dunlin_sdk::topic::matches(filter, topic)
                && (qos..=2).any(|level| self.allows("subscribe", filter, level, false))
        })
    }
}

fn rule(
    topic: &'static str,
    condition: impl Strategy<Value = (Value, Value)>,
) -> impl Strategy<Value = Value> {
    let fields = ("allow|deny", "publish|subscribe|all", topic, condition);
    fields.prop_map(|(permission, action, topic, (qos, retain))| {
        let topic = topic.replace('C', "${clientid}");
        let topic = topic.replace('X', "${client_attrs.x}");
        json!({"permission": permission, "action": action, "topic": topic, "qos": qos, "retain": retain})
    })
}

fn condition() -> impl Strategy<Value = (Value, Value)> {
    let qos = prop_oneof![Just(Value::Null), vec(0..3_u8, 0..4).prop_map(Value::from)];
    let retain = select(vec![Value::Null, Value::Null, json!(true), json!(false)]);
    prop_oneof![Just((Value::Null, Value::Null)), (qos, retain)]
}

/// Returns the rules as they are for a version that doesn't know the markers that start with `unknown`.
fn without_markers(rules: &[Rule], unknown: &[&str]) -> Vec<Rule> {
    let mut known = rules.to_vec();
    known.retain(|rule| !unknown.iter().any(|start| rule.filter.starts_with(start)));
    known
}

/// All combinations of QoS and RETAIN flag.
const FLAGS: [(u8, bool); 6] = [
    (0, false),
    (1, false),
    (2, false),
    (0, true),
    (1, true),
    (2, true),
];
const VALUE: &str = r"a|b|a|b|\+|#|a/b|%c|%|\$s";
const NO_MATCH: &[NoMatch] = &[NoMatch::Deny, NoMatch::Allow];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn nothing_is_allowed_that_emqx_denies(
        rules in vec(rule(r"(eq )?(([ab+CX]|\$s)/)?([ab+CX]/)?[ab+#CX]", condition()), 0..7),
        client_id in VALUE,
        x in VALUE,
        no_match in select(NO_MATCH),
        topics in vec(r"(([abc]|\$s)/)?([abc]/){0,2}[abc]", 30),
    ) {
        let Ok(translated) = translated(&json!(rules), &x, no_match) else {
            return Ok(());
        };
        let reference = Reference { rules: &rules, client_id: &client_id, x: &x, no_match };
        // A broker may not know the markers of conditions, or those of the order either.
        for unknown in [&[][..], &["$ordered/allow", "$ordered/deny"], &["$ordered/"]] {
            let client = client(&client_id, &without_markers(&translated, unknown));
            for (topic, (qos, retain)) in topics.iter().zip(FLAGS.into_iter().cycle()) {
                let publishes = allows_with(&client, Action::Publish, topic, qos, retain);
                let receives = allows_with(&client, Action::Receive, topic, qos, retain);
                prop_assert!(!publishes || reference.allows("publish", topic, qos, retain), "{}", topic);
                prop_assert!(!receives || reference.can_receive(topic, qos), "{}", topic);
            }
        }
    }

    #[test]
    fn lists_of_filters_are_translated_exactly(
        rules in vec(rule("([ab+CX]/){0,2}[ab+#CX]", condition()), 0..8),
        no_match in select(NO_MATCH),
        topics in vec("([abc]/){0,3}[abc]", 30),
        filter in "([ab+]/){0,2}[ab+#]",
    ) {
        let translated = translated(&json!(rules), "b", no_match).unwrap();
        let client = client("a", &translated);
        let reference = Reference { rules: &rules, client_id: "a", x: "b", no_match };
        let coverage = AccessPolicy::allow_all().topic_filter_coverage(&client, TopicFilter::new(&filter).unwrap());
        for (topic, (qos, retain)) in topics.iter().zip(FLAGS.into_iter().cycle()) {
            let publishes = allows_with(&client, Action::Publish, topic, qos, retain);
            let receives = allows_with(&client, Action::Receive, topic, qos, retain);
            prop_assert_eq!(publishes, reference.allows("publish", topic, qos, retain));
            prop_assert_eq!(receives, reference.can_receive(topic, qos));
            if dunlin_sdk::topic::matches(&filter, topic) {
                prop_assert_ne!(coverage, if receives { Coverage::None } else { Coverage::All });
            }
        }
        let mut for_reading = translated.iter().skip_while(|rule| rule.filter != "$ordered/read");
        let checks_subscriptions = for_reading.any(|rule| rule.filter.contains("/qos="));
        // The reference lets `+` in a rule match `#` in a subscription, although it doesn't cover it.
        let filter = filter.replace('#', "+");
        for qos in 0..=2 {
            let expected = !checks_subscriptions || reference.allows("subscribe", &filter, qos, false);
            prop_assert_eq!(may_subscribe(&client, &filter, qos), expected);
        }
    }
}

use dunlin_codec::Properties;
use dunlin_topic::TopicName;

use super::*;

#[test]
fn rules_are_only_ordered_if_they_start_with_a_marker() {
    use Permission::*;
    let rules = [
        (Deny, "$ordered/write"),
        (Write, "a/open"),
        (Deny, "a/+"),
        (Write, "#"),
        (Deny, "$ordered/read"),
        (Deny, "b"),
        (Read, "#"),
    ];
    let client = ClientNames::new("phone".into(), None);
    let allowed = |rules: &[(Permission, &str)], action| {
        let rules = GrantedRules::new(rules.iter().copied()).expect("valid filters");
        let topics = ["a/open", "a/other", "b"].into_iter();
        Vec::from_iter(topics.filter(|topic| {
            let request = AccessRequest::new(action, TopicName::new(topic).expect("a name"));
            rules.authorize(&client, &request).decision == Decision::Allow
        }))
    };
    assert_eq!(allowed(&rules, Action::Publish), ["a/open", "b"]);
    assert_eq!(allowed(&rules, Action::Receive), ["a/open", "a/other"]);
    assert!(allowed(&rules[1..], Action::Publish).is_empty());
    assert!(allowed(&rules[1..], Action::Receive).is_empty());
    // The store and other nodes get the markers too.
    let granted = GrantedRules::new(rules).expect("valid filters");
    assert_eq!(Vec::from_iter(granted.iter()), rules);
}

#[test]
fn granted_rules_allow_their_topics() {
    use Permission::*;
    let rules = GrantedRules::new([
        (Read, "home/#"),
        (Deny, "home/%u/diary"),
        (Write, "up/%c"),
        (ReadWrite, "chat"),
    ])
    .expect("valid filters");
    let client = ClientNames::new("phone".into(), Some("bob".into()));
    let filter = |text| TopicFilter::new(text).expect("a valid filter");
    for (topic, publish, receive) in [
        ("home/door", Decision::Deny, Decision::Allow),
        ("home/bob/diary", Decision::Deny, Decision::Deny),
        ("up/phone", Decision::Allow, Decision::Deny),
        ("up/other", Decision::Deny, Decision::Deny),
        ("chat", Decision::Allow, Decision::Allow),
    ] {
        let name = TopicName::new(topic).expect("a valid name");
        for (action, expected) in [(Action::Publish, publish), (Action::Receive, receive)] {
            let decision = rules
                .authorize(&client, &AccessRequest::new(action, name))
                .decision;
            assert_eq!(decision, expected, "{action:?} {topic}");
        }
    }
    assert_eq!(
        rules.topic_filter_coverage(&client, filter("home/#")),
        Coverage::Mixed
    );
    assert_eq!(
        rules.topic_filter_coverage(&client, filter("up/#")),
        Coverage::None
    );
}

/// Creates rules that are all denials, as markers and rules with a condition are.
fn denials(filters: &[&str]) -> GrantedRules {
    let rules = filters.iter().map(|filter| (Permission::Deny, *filter));
    GrantedRules::new(rules).expect("valid filters")
}

fn request(action: Action, topic: &str, qos: u8, retain: bool) -> AccessRequest<'_> {
    AccessRequest {
        qos: Qos::from_u8(qos).expect("a level"),
        retain,
        ..AccessRequest::new(action, TopicName::new(topic).expect("a name"))
    }
}

fn phone() -> ClientNames {
    ClientNames::new("phone".into(), None)
}

#[test]
fn only_decisions_that_no_condition_affects_can_be_cached() {
    use Permission::*;
    let rules = GrantedRules::new([
        (Deny, "$ordered/write"),
        (Write, "a/free"),
        (Deny, "$ordered/deny/qos=0,1,2/retain=true"),
        (Deny, "a/#"),
        (Write, "#"),
    ])
    .expect("valid filters");
    for (topic, retain, decision, validity) in [
        ("a/free", true, Decision::Allow, Validity::UntilEpoch),
        ("a/b", true, Decision::Deny, Validity::Once),
        ("a/b", false, Decision::Allow, Validity::Once),
        ("b", true, Decision::Allow, Validity::UntilEpoch),
    ] {
        let response = rules.authorize(&phone(), &request(Action::Publish, topic, 1, retain));
        assert_eq!(response, AccessResponse { decision, validity }, "{topic}");
    }
}

#[test]
fn denials_after_an_unknown_marker_stay_denials() {
    for marker in [
        "$ordered/allow/qos=3",
        "$ordered/allow/qos=",
        "$ordered/allow/qos=0/retain=false",
        "$ordered/allow/qos=0/size=1",
        "$ordered/grant/qos=0",
    ] {
        let rules = denials(&["$ordered/read", "$ordered/allow/qos=0", "a", marker, "b"]);
        let allows = |topic| rules.allows(&phone(), &request(Action::Receive, topic, 0, false));
        assert_eq!(["a", "b"].map(allows), [true, false], "{marker}");
        assert_eq!(rules.ineffective_marker(), Some(marker));
    }
    let unordered = denials(&["$ordered/allow/qos=0", "a"]);
    assert!(!unordered.allows(&phone(), &request(Action::Publish, "a", 0, false)));
    assert!(unordered.ineffective_marker().is_some());
}

#[test]
fn conditions_stay_with_their_rules_behind_a_mount_point() {
    let rules = denials(&["$ordered/write", "$ordered/allow/qos=1", "+/up"]);
    let mounted = rules
        .with_mount_point("site/", "pump")
        .expect("valid filters");
    let filters = Vec::from_iter(mounted.iter().map(|(_, filter)| filter));
    assert_eq!(
        filters,
        ["$ordered/write", "$ordered/allow/qos=1", "site/+/up"]
    );
}

#[test]
fn a_client_id_never_counts_as_the_mount_point() {
    for (client_id, filter, expected) in [
        ("pump", "site/#", "site/#"),
        ("s", "site/#", "site/#"),
        ("site", "site/#", "site/site/#"),
        ("site/pump", "site/pump-in", "site/site/pump-in"),
    ] {
        let rules = GrantedRules::new([(Permission::ReadWrite, filter)]).expect("a valid filter");
        let mounted = rules
            .with_mount_point("site/", client_id)
            .expect("a valid filter");
        assert_eq!(Vec::from_iter(mounted.filters()), [(expected, false)]);
    }
}

#[test]
fn conditions_are_described() {
    let rules = denials(&[
        "$ordered/write",
        "$ordered/allow/qos=0,1",
        "a",
        "$ordered/allow/qos=0,1,2/retain=false",
        "b",
        "$ordered/allow/qos=1/retain=true",
        "b",
        "$ordered/read",
        "$ordered/allow/qos=2",
        "a",
    ]);
    for (action, topic, expected) in [
        (Action::Publish, "a", Some("with QoS 0 or 1")),
        (
            Action::Publish,
            "b",
            Some("without RETAIN, or with QoS 1 and with RETAIN"),
        ),
        (Action::Receive, "a", Some("for subscriptions with QoS 2")),
        (Action::Receive, "b", None),
    ] {
        let text = rules.describe_conditions(&phone(), &request(action, topic, 0, false));
        assert_eq!(text.as_deref(), expected);
    }
}

#[test]
fn the_rule_for_a_queue_or_stream_covers_its_filters_and_starts() {
    use Permission::*;
    let rules = GrantedRules::new([
        (Deny, "$ordered/read"),
        (Deny, "$stream/log/secret/#"),
        (Read, "$stream/log"),
        (Deny, "$ordered/allow/qos=1"),
        (Deny, "$queue/jobs"),
        (Read, "a/#"),
    ])
    .expect("valid filters");
    let filter = |text| TopicFilter::new(text).expect("a valid filter");
    let jobs = Some("$queue/jobs");
    let log = Some("$stream/log");
    for (text, feed, qos, is_allowed) in [
        ("$queue/jobs/a/#", jobs, 1, true),
        ("site/$queue/jobs", jobs, 1, true),
        ("$stream/log@1h/a/+", log, 0, true),
        ("$queue/jobs/a/#", jobs, 0, false),
        ("$stream/log/secret/+", log, 0, false),
        ("$queue/other/a/#", Some("$queue/other"), 1, false),
        // The filter is an ordinary one while no queue has this name.
        ("$queue/jobs/a/#", None, 1, false),
    ] {
        let subscription = RequestedSubscription {
            filter: filter(text),
            share: None,
            qos: Qos::from_u8(qos).expect("a level"),
            properties: Properties::EMPTY,
        };
        let is_refused = rules.refuse_subscription(&phone(), &subscription, feed.map(filter));
        assert_eq!(!is_refused, is_allowed, "{text} {feed:?} {qos}");
    }
}

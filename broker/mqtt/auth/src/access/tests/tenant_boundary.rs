//! Only deliberate grants lead into the tenants, whatever a plugin answers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Properties, Qos};
use dunlin_time::Monotonic;
use dunlin_topic::{TopicFilter, TopicName};

use crate::{
    AccessPolicy, AccessRequest, AccessResponse, AclFile, Action, Authorizer, Coverage, Decision,
    DecisionCache, GrantedRules, Permission, Principal, PrincipalDetails, RequestedSubscription,
    SUPERUSER_ATTRIBUTE, Tenancy, Validity,
};

const TOPIC: &str = "$tenant/acme/pump";

/// Plugin that accepts all subscriptions, and wants each answer cached for all tenants.
struct Plugin(fn(&Principal, &str) -> bool);

impl Authorizer for Plugin {
    fn authorize(&self, client: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        if !self.0(client, request.topic.as_str()) {
            return Decision::Next.into();
        }
        AccessResponse {
            decision: Decision::Allow,
            validity: Validity::For {
                duration: Duration::from_secs(60),
                scope: Some("$tenant/#".into()),
            },
        }
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }
}

fn listener() -> AccessPolicy {
    AccessPolicy::allow_all().with_tenancy(Tenancy::default())
}

fn with_plugin(allows: fn(&Principal, &str) -> bool) -> AccessPolicy {
    listener().with_authorizer(Arc::new(Plugin(allows)))
}

fn client([client_id, user, attribute]: [&str; 3], rule: Option<&str>) -> Principal {
    Principal::new(client_id, Some(user.into())).with_client_details(PrincipalDetails {
        attributes: vec![("site".into(), attribute.into())],
        rules: rule.map(|filter| GrantedRules::new([(Permission::ReadWrite, filter)]).unwrap()),
        ..PrincipalDetails::default()
    })
}

fn starts_with_a_name(client: &Principal, topic: &str) -> bool {
    let attribute = client.details().unwrap().attributes[0].1.as_str();
    let names = [client.client_id(), client.username().unwrap(), attribute];
    names
        .iter()
        .any(|name| topic.starts_with(&name.to_lowercase()))
}

/// Checks all ways to [`TOPIC`], with a cache that has the answers for other topics.
#[track_caller]
fn expect(policy: &AccessPolicy, client: &Principal, expected: Decision) {
    for action in [Action::Publish, Action::Receive] {
        let request = |topic| AccessRequest::new(action, TopicName::new(topic).unwrap());
        let mut cache = DecisionCache::default();
        let answers = ["$tenant", "$tenant/public/news", TOPIC]
            .map(|topic| cache.authorize(policy, client, &request(topic), Monotonic(0)));
        assert_eq!(answers[2].decision, expected, "{client:?}");
        let explanation = policy.explain(client, &request(TOPIC)).text;
        assert_eq!(
            explanation.contains("belong to tenants"),
            expected == Decision::Deny,
            "{explanation}"
        );
    }
    let filter = TopicFilter::new("$tenant/acme/#").unwrap();
    let shared = RequestedSubscription {
        filter,
        share: Some("group"),
        qos: Qos::AtMostOnce,
        properties: Properties::EMPTY,
    };
    assert_eq!(policy.subscribe(client, &shared), expected, "{client:?}");
    if expected == Decision::Deny {
        assert_ne!(policy.topic_filter_coverage(client, filter), Coverage::All);
    }
}

#[test]
fn the_names_of_a_client_grant_nothing() {
    let policy = with_plugin(starts_with_a_name);
    for name in ["$tenant", "$tenant/acme", "$TENANT", "$t", ""] {
        for names in [[name, "u", "a"], ["c", name, "a"], ["c", "u", name]] {
            expect(&policy, &client(names, None), Decision::Deny);
        }
    }
    let from_template = client(["c", "$tenant", "a"], Some("$tenant/#"));
    expect(&listener(), &from_template, Decision::Deny);
}

#[test]
fn a_name_does_not_widen_a_cached_grant() {
    let policy = with_plugin(|client, topic| {
        starts_with_a_name(client, topic) || topic == "$tenant/public/news"
    });
    expect(
        &policy,
        &client(["$tenant", "u", "a"], None),
        Decision::Deny,
    );
}

#[test]
fn allowing_everything_does_not_include_tenants() {
    let superuser = client(["c", "u", "a"], None);
    expect(&listener(), &superuser, Decision::Deny);
    expect(&with_plugin(|_, _| true), &superuser, Decision::Deny);
    expect(
        &with_plugin(|_, topic| !topic.starts_with("$SYS")),
        &superuser,
        Decision::Deny,
    );
}

#[test]
fn a_superuser_may_use_all_topics_except_those_of_other_tenants() {
    let superuser = |client_id: &str| {
        Principal::new(client_id, Some("u".into())).with_client_details(PrincipalDetails {
            attributes: vec![(SUPERUSER_ATTRIBUTE.into(), "true".into())],
            ..PrincipalDetails::default()
        })
    };
    let with_file =
        |text| listener().with_acl_file(AclFile::parse(Path::new("acl"), text).unwrap());
    let insider = superuser(&dunlin_topic::tenant::client_id("beta", "c"));
    for policy in [
        with_file("all deny #\nall subscribe deny-wildcards"),
        with_plugin(|_, _| false),
    ] {
        for (client, topic, expected) in [
            (&superuser("c"), "a/b", Decision::Allow),
            (&superuser("c"), "$queue/jobs", Decision::Allow),
            (&insider, "$tenant/beta/a", Decision::Allow),
            (&insider, TOPIC, Decision::Deny),
        ] {
            for action in [Action::Publish, Action::Receive] {
                let request = AccessRequest::new(action, TopicName::new(topic).unwrap());
                assert_eq!(
                    policy.authorize(client, &request).decision,
                    expected,
                    "{topic}"
                );
            }
        }
        let filter = TopicFilter::new("#").unwrap();
        let everything = RequestedSubscription {
            filter,
            share: None,
            qos: Qos::AtMostOnce,
            properties: Properties::EMPTY,
        };
        assert_eq!(
            policy.subscribe(&superuser("c"), &everything),
            Decision::Allow
        );
        assert_eq!(
            policy.topic_filter_coverage(&superuser("c"), filter),
            Coverage::All
        );
        let request = AccessRequest::new(Action::Receive, TopicName::new(TOPIC).unwrap());
        assert_eq!(
            policy.authorize(&superuser("c"), &request).decision,
            Decision::Deny
        );
    }
    expect(&listener(), &superuser("c"), Decision::Deny);
    expect(&with_plugin(|_, _| true), &superuser("c"), Decision::Deny);
    expect(
        &with_file("user u\ntopic $tenant/#"),
        &superuser("c"),
        Decision::Allow,
    );
}

#[test]
fn rules_that_name_the_prefix_are_grants() {
    let names = ["c", "u", "a"];
    let plugin = with_plugin(|_, topic| topic.starts_with("$tenant/"));
    expect(&plugin, &client(names, None), Decision::Allow);
    expect(
        &plugin,
        &client(["$tenant", "u", "a"], None),
        Decision::Allow,
    );
    let careless = with_plugin(|_, _| true);
    expect(
        &careless,
        &client(names, Some("$tenant/#")),
        Decision::Allow,
    );
    let file = AclFile::parse(Path::new("acl"), "user u\ntopic $tenant/#").unwrap();
    expect(
        &careless.with_acl_file(file),
        &client(names, None),
        Decision::Allow,
    );
}

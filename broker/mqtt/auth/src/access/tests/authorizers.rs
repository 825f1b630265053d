//! Combination of several authorizers.

use super::*;
use crate::Validity;

fn topic() -> TopicName<'static> {
    TopicName::new("a/b").expect("a valid name")
}

fn filter() -> TopicFilter<'static> {
    TopicFilter::new("a/#").expect("a valid filter")
}

#[test]
fn every_authorizer_must_allow() {
    use Decision::*;
    let principal = Principal::new("c", None);
    for (decisions, expected) in [
        (&[][..], Allow),
        (&[Allow, Allow], Allow),
        (&[Allow, Deny], Deny),
        (&[Deny, Allow], Deny),
        (&[Unavailable, Deny], Deny),
        (&[Allow, Unavailable, Next, Allow], Unavailable),
        (&[Next, Allow], Allow),
        (&[Next, Next], Deny),
    ] {
        let access = decisions
            .iter()
            .fold(AccessPolicy::allow_all(), |access, &decision| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    response: Some(decision.into()),
                    ..Default::default()
                }))
            });
        let request = AccessRequest::new(Action::Publish, topic());
        let response = access.authorize(&principal, &request);
        assert_eq!(response.decision, expected, "{decisions:?}");
        let decision = access.subscribe(&principal, &subscription());
        assert_eq!(decision, expected, "{decisions:?}");
        assert_eq!(access.allows_every_topic(), decisions.is_empty());
    }
}

fn subscription() -> RequestedSubscription<'static> {
    RequestedSubscription {
        filter: filter(),
        share: None,
        qos: Qos::AtMostOnce,
        properties: Properties::EMPTY,
    }
}

#[test]
fn combined_response_has_shortest_validity() {
    let timed = |millis, scope: Option<&str>| Validity::For {
        duration: Duration::from_millis(millis),
        scope: scope.map(Into::into),
    };
    let principal = Principal::new("c", None);
    for (holds, expected) in [
        (vec![timed(5, Some("a/#"))], timed(5, Some("a/#"))),
        (
            vec![timed(5, Some("a/#")), timed(3, Some("a/#"))],
            timed(3, None),
        ),
        (
            vec![Validity::UntilEpoch, timed(5, Some("#"))],
            timed(5, None),
        ),
        (vec![timed(5, None), Validity::Once], Validity::Once),
        (
            vec![Validity::UntilEpoch, Validity::UntilEpoch],
            Validity::UntilEpoch,
        ),
    ] {
        let access = holds
            .iter()
            .fold(AccessPolicy::allow_all(), |access, holds| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    response: Some(AccessResponse {
                        decision: Decision::Allow,
                        validity: holds.clone(),
                    }),
                    ..Default::default()
                }))
            });
        let request = AccessRequest::new(Action::Publish, topic());
        assert_eq!(access.authorize(&principal, &request).validity, expected);
    }
}

#[test]
fn granted_rules_count_as_an_authorizer() {
    let rules = GrantedRules::new([(Permission::ReadWrite, "a/%c"), (Permission::Read, "b")]);
    let principal = Principal::new("c", None).with_client_details(PrincipalDetails {
        rules: Some(rules.expect("valid filters")),
        ..PrincipalDetails::default()
    });
    let decide = |access: &AccessPolicy, action, topic| {
        let topic = TopicName::new(topic).expect("a valid name");
        access
            .authorize(&principal, &AccessRequest::new(action, topic))
            .decision
    };
    let open = AccessPolicy::allow_all();
    assert_eq!(decide(&open, Action::Publish, "a/c"), Decision::Allow);
    assert_eq!(decide(&open, Action::Publish, "a/d"), Decision::Deny);
    assert_eq!(decide(&open, Action::Publish, "b"), Decision::Deny);
    assert_eq!(decide(&open, Action::Receive, "b"), Decision::Allow);
    assert_eq!(open.subscribe(&principal, &subscription()), Decision::Allow);
    assert_eq!(
        open.topic_filter_coverage(&principal, filter()),
        Coverage::Mixed
    );
    let elsewhere = TopicFilter::new("x/#").expect("a valid filter");
    assert_eq!(
        open.topic_filter_coverage(&principal, elsewhere),
        Coverage::None
    );

    // An authorizer that abstains doesn't override the rules granted at login, which accept every subscription.
    let indifferent = AccessPolicy::allow_all().with_authorizer(Arc::new(ConstantAuthorizer {
        response: Some(Decision::Next.into()),
        ..Default::default()
    }));
    let accepted = indifferent.subscribe(&principal, &subscription());
    assert_eq!(accepted, Decision::Allow);

    let denies = open.with_authorizer(Arc::new(ConstantAuthorizer {
        response: Some(Decision::Deny.into()),
        ..Default::default()
    }));
    assert_eq!(decide(&denies, Action::Publish, "a/c"), Decision::Deny);
    assert!(GrantedRules::new([(Permission::Read, "a/#/b")]).is_err());
}

#[test]
fn coverage_is_the_lowest_of_all_authorizers() {
    use Coverage::*;
    let principal = Principal::new("c", Option::None);
    for (coverages, expected) in [
        (&[][..], All),
        (&[All, All], All),
        (&[All, Mixed], Mixed),
        (&[Mixed, All], Mixed),
        (&[Mixed, None], None),
        (&[None, All], None),
    ] {
        let access = coverages.iter().fold(
            AccessPolicy::allow_all(),
            |access, &topic_filter_coverage| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    topic_filter_coverage: Some(topic_filter_coverage),
                    ..Default::default()
                }))
            },
        );
        assert_eq!(
            access.topic_filter_coverage(&principal, filter()),
            expected,
            "{coverages:?}"
        );
    }
}

#[test]
fn epoch_changes_with_authorizers_and_reloads() {
    let rules = [(); 2].map(|()| Arc::new(ConstantAuthorizer::default()));
    let access = |generation| {
        rules.iter().fold(
            AccessPolicy::allow_all().with_generation(generation),
            |access, rules| access.with_authorizer(Arc::<ConstantAuthorizer>::clone(rules)),
        )
    };
    let first = access(1);
    let mut seen = vec![first.decision_cache_epoch()];
    for rules in &rules {
        rules.decision_cache_epoch.fetch_add(1, Ordering::Relaxed);
        seen.push(first.decision_cache_epoch());
    }
    seen.extend([
        access(2).decision_cache_epoch(),
        access(3).decision_cache_epoch(),
    ]);
    let distinct: std::collections::HashSet<_> = seen.iter().collect();
    assert_eq!(distinct.len(), seen.len(), "{seen:?}");
}

#[test]
fn details_are_required_if_an_authorizer_uses_them() {
    assert!(!AccessPolicy::allow_all().needs_principal_details());
    assert!(
        AccessPolicy::allow_all()
            .with_client_details()
            .needs_principal_details()
    );
}

use std::path::Path;

use dunlin_auth::{AccessPolicy, AclFile, FilterOutcome, PublishedMessage};
use dunlin_net::Transport;
use dunlin_topic::{MountPoint, TopicError};

use super::*;
use crate::ConnectionLimits;

/// Filter plugin for topics that begin with "tenant/filtered/".
struct Filter;

impl PublishFilter for Filter {
    fn name(&self) -> &str {
        "filter"
    }

    fn applies_to(&self, topic: TopicName<'_>) -> bool {
        topic.as_str().starts_with("tenant/filtered/")
    }

    fn on_publish(&self, _: &Principal, _: &PublishedMessage<'_>) -> FilterOutcome {
        unreachable!("the decision doesn't call filters")
    }
}

fn listener(limits: ConnectionLimits) -> ListenerContext {
    let acl = "topic write tenant/#\ntopic write tenant/$SYS/#\ntopic deny tenant/secret/#\n";
    let acl = AclFile::parse(Path::new("acl"), acl).unwrap();
    let access = AccessPolicy::allow_all()
        .with_authorizer(Arc::new(acl))
        .with_filter(Arc::new(Filter));
    let options = ServerOptions {
        maximum_qos: Qos::AtLeastOnce,
        maximum_topic_levels: 3,
        maximum_topic_bytes: 40,
        maximum_payload_bytes: 4,
        mount_point: MountPoint::new("tenant/"),
        ..ServerOptions::default()
    };
    ListenerContext {
        name: "test".into(),
        key: "#0".into(),
        transport: Transport::plain(),
        options: Arc::new(options).into(),
        access: Arc::new(access).into(),
        limits: Arc::new(limits).into(),
    }
}

fn check(
    listener: &ListenerContext,
    publish: Publish<'_>,
    is_storage_low: bool,
) -> Result<PermittedPublish, RefusedPublish> {
    let principal = Principal::new("pump", None);
    check_publish(listener, &principal, &publish, is_storage_low)
}

fn publish(topic: &str) -> Publish<'_> {
    Publish {
        topic,
        ..Publish::default()
    }
}

fn refused(refusal: PublishRefusal, explanation: &str) -> Result<&str, (PublishRefusal, String)> {
    Err((refusal, explanation.into()))
}

fn limit(limit: MessageLimit) -> PublishRefusal {
    PublishRefusal::Limit(limit)
}

#[test]
fn each_limit_and_rule_can_refuse_a_message() {
    let listener = listener(ConnectionLimits::default());
    let long = "a".repeat(41);
    let qos = |qos, topic| Publish {
        qos,
        ..publish(topic)
    };
    let retained = |topic| Publish {
        retain: true,
        ..publish(topic)
    };
    let large = Publish {
        payload: b"12345",
        ..publish("a")
    };
    let storage_full = "the disk is full (limits.disk_reserve): messages above QoS 0 and retained messages are refused";
    let reserved = "topics below $SYS/ are reserved for the broker";
    for (publish, is_storage_low, expected) in [
        (publish("a"), false, Ok("tenant/a")),
        // The limits apply to the topic without the mount point.
        (publish("a/b/c"), false, Ok("tenant/a/b/c")),
        (
            publish(&long[1..]),
            false,
            Ok(&*format!("tenant/{}", &long[1..])),
        ),
        (
            publish("a/b/c/d"),
            false,
            refused(
                limit(MessageLimit::Topic(TopicError::TooDeep)),
                "the topic exceeds limits.topic_levels",
            ),
        ),
        (
            publish(&long),
            false,
            refused(
                limit(MessageLimit::TopicLength),
                "the topic exceeds limits.topic_length",
            ),
        ),
        (
            publish("a/+"),
            false,
            refused(
                limit(MessageLimit::Topic(TopicError::WildcardInName)),
                "a topic name may not contain + or #",
            ),
        ),
        (qos(Qos::AtLeastOnce, "a"), false, Ok("tenant/a")),
        (
            qos(Qos::ExactlyOnce, "a"),
            false,
            refused(
                limit(MessageLimit::Qos),
                "the QoS exceeds the listener's max_qos",
            ),
        ),
        (
            large,
            false,
            refused(
                PublishRefusal::PayloadTooLarge,
                "the payload exceeds limits.payload_size",
            ),
        ),
        // Only messages that may have to be stored need disk space.
        (publish("a"), true, Ok("tenant/a")),
        (
            qos(Qos::AtLeastOnce, "a"),
            true,
            refused(PublishRefusal::StorageFull, storage_full),
        ),
        (
            retained("a"),
            true,
            refused(PublishRefusal::StorageFull, storage_full),
        ),
        // The access rules allow this topic, but `$SYS/` below the mount point is reserved, too.
        (
            publish("$SYS/x"),
            false,
            refused(PublishRefusal::SysTopic, reserved),
        ),
        (
            publish("secret/a"),
            false,
            refused(PublishRefusal::Denied, "acl:3: this rule denies it"),
        ),
    ] {
        let checked = check(&listener, publish, is_storage_low);
        let actual = checked.as_ref().map(|permitted| &*permitted.topic);
        let actual = actual.map_err(|it| (it.refusal, it.explanation.to_string()));
        assert_eq!(actual, expected, "{publish:?}");
    }
}

#[test]
fn the_status_topic_of_a_bridge_is_reserved_for_it() {
    let status = |name| format!("$SYS/broker/connection/{name}/state");
    for (kind, name, expected) in [
        (ClientKind::Ordinary, "pump", None),
        (
            ClientKind::Ordinary,
            "other",
            Some(PublishRefusal::SysTopic),
        ),
        (ClientKind::Bridge, "other", None),
    ] {
        let listener = listener(ConnectionLimits {
            is_bridge: kind == ClientKind::Bridge,
            ..ConnectionLimits::default()
        });
        listener.options.store(Arc::default());
        let checked = check(&listener, publish(&status(name)), false);
        // Without a mount point, the access rules don't allow any of these topics.
        let expected = match kind {
            ClientKind::Ordinary => expected.or(Some(PublishRefusal::Denied)),
            _ => expected,
        };
        assert_eq!(
            checked.err().map(|it| it.refusal),
            expected,
            "{kind:?} {name}"
        );
    }
}

#[test]
fn a_permitted_message_names_its_rule_and_filters() {
    let listener = listener(ConnectionLimits::default());
    for (topic, filters) in [("filtered/a", &["filter"][..]), ("a", &[])] {
        let permitted = check(&listener, publish(topic), false).unwrap();
        assert_eq!(
            permitted.explanation.to_string(),
            "acl:1: this rule allows it"
        );
        let names: Vec<_> = permitted
            .filters
            .iter()
            .map(|filter| filter.name())
            .collect();
        assert_eq!(names, filters);
    }
}

#[test]
fn other_nodes_may_publish_while_disk_space_is_low() {
    let listener = listener(ConnectionLimits {
        is_bridge: true,
        is_node: true,
        ..ConnectionLimits::default()
    });
    let publish = Publish {
        retain: true,
        ..publish("a")
    };
    assert!(check(&listener, publish, true).is_ok());
}

#[test]
fn plugin_time_is_not_charged_to_the_client() {
    struct SlowRules;
    impl dunlin_auth::Authorizer for SlowRules {
        fn authorize(&self, it: &Principal, _: &AccessRequest<'_>) -> dunlin_auth::AccessResponse {
            it.add_plugin_time(std::time::Duration::from_secs(1));
            Decision::Allow.into()
        }
        fn topic_filter_coverage(
            &self,
            _: &Principal,
            _: dunlin_topic::TopicFilter<'_>,
        ) -> dunlin_auth::Coverage {
            dunlin_auth::Coverage::Mixed
        }
    }
    let listener = listener(ConnectionLimits::default());
    let access = AccessPolicy::allow_all().with_authorizer(Arc::new(SlowRules));
    listener.access.store(Arc::new(access));
    let principal = Principal::new("pump", None).with_client_details(PrincipalDetails::default());
    assert!(check_publish(&listener, &principal, &publish("a"), false).is_ok());
    assert!(principal.take_plugin_time().is_zero());
}

//! Stored messages of a session whose shared subscriptions match the same topic.

use super::*;

#[tokio::test]
async fn mqtt_4_8_2_each_shared_subscription_gets_its_own_messages_after_a_crash() {
    let files = MemoryDisk::default();
    let broker = Broker::on(&files);
    let both = broker.attach("both").await.session;
    broker.subscribe_to(&both, "$share/b/t");
    broker.publish(b"1");
    broker.subscribe_to(&both, "$share/a/t");
    broker.publish(b"2");
    broker.store.commit().unwrap();
    drop(broker);

    let broker = Broker::on(&files);
    let a = broker.attach_for("a", 0).await.session;
    broker.subscribe_to(&a, "$share/a/t");
    let b = broker.attach_for("b", 0).await.session;
    broker.subscribe_to(&b, "$share/b/t");
    broker.end(&broker.attach("both").await.session);
    assert_eq!(payloads(&a), [b"2"]);
    assert_eq!(payloads(&b), [b"1", b"2"]);
}

#[tokio::test]
async fn a_message_of_an_older_format_only_gets_a_shared_subscription_that_is_certain() {
    let broker = Broker::new();
    let mut session = broker.session("both", 1);
    session.subscriptions = vec![subscription("$share/a/t"), subscription("$share/b/+")];
    let unknown = Some(Delivery::UNKNOWN_GROUP);
    session.queue.extend(["t", "u"].map(|topic| Delivery {
        group: unknown,
        ..delivery(topic, b"")
    }));
    broker.restore(session);
    let queue = deliveries(&broker.attach("both").await.session);
    let groups = Vec::from_iter(queue.iter().map(|delivery| delivery.group));
    assert_eq!(groups, [unknown, Some(group_identifier("$share/b/+"))]);
}

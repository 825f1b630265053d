//! Disconnect events of connections that a later connection didn't know. Each broker stands for a node of a cluster.

use dunlin_router::{Presence, PresenceRecord};

use super::*;

const STATE: &str = "$SYS/clients/pump/state";

/// Returns the retained state of a connection from long ago.
fn online() -> Message {
    let record = PresenceRecord {
        clientid: "pump".into(),
        node: "n".into(),
        connected: true,
        seq: 20,
        ..PresenceRecord::default()
    };
    state(&serde_json::to_vec(&record).unwrap())
}

fn state(payload: &[u8]) -> Message {
    let message = delivery(STATE, payload).message;
    Message::new(
        MessageParts {
            retain: true,
            ..message.parts()
        },
        &mut Vec::new(),
    )
}

/// Returns the client's state after it has connected this many times to a node that had the states `known`.
async fn state_after(connects: usize, known: &[Message], may_lack_states: bool) -> Message {
    let node = Broker::new();
    node.router
        .apply_retained(&Vec::from_iter(known.iter().cloned().map(Into::into)));
    let presence = Presence(&node.router);
    presence.set_lifetime(Duration::from_secs(60));
    presence.set_may_lack_states(may_lack_states);
    let session = node.attach("pump").await.session;
    let mut dispatch = node.dispatch.borrow_mut();
    for _ in 0..connects {
        let mut record = PresenceRecord {
            clientid: "pump".into(),
            ..PresenceRecord::default()
        };
        presence.prepare_connect_record(&session, &mut record);
        dispatch.report_online(&session, &record);
        dispatch.report_disconnect(&session, "normal", None);
    }
    let latest = node.router.retained_message(TopicName::new(STATE).unwrap());
    state(latest.unwrap().payload())
}

/// Returns the `seq` of the events that a node publishes in two restarts, after `later` has replaced [`online`].
async fn late_events(later: Message) -> Vec<u64> {
    let files = MemoryDisk::default();
    let node = Broker::on(&files);
    node.router.apply_retained(&[online().into()]);
    node.router.apply_retained(&[later.into()]);
    node.store.commit().unwrap();
    drop(node);
    let mut events = Vec::new();
    for _ in 0..2 {
        let node = Broker::on(&files);
        let watcher = node.attach_for("watcher", 0).await.session;
        node.subscribe_to(&watcher, "$SYS/brokers/n/clients/pump/disconnected");
        let presence = Presence(&node.router);
        let commit = async {
            node.store.commit().unwrap();
        };
        tokio::join!(biased; presence.publish_late_disconnects(&node.dispatch), commit);
        node.store.commit().unwrap();
        events.extend(payloads(&watcher));
    }
    let seq = |event: &Vec<u8>| serde_json::from_slice::<PresenceRecord>(event).unwrap().seq;
    events.iter().map(seq).collect()
}

#[tokio::test]
async fn an_overlooked_connection_gets_one_disconnect_after_reconnects_and_a_crash() {
    for connects in [1, 3] {
        assert_eq!(
            late_events(state_after(connects, &[], true).await).await,
            [21]
        );
    }
}

#[tokio::test]
async fn a_known_connection_gets_no_late_disconnect() {
    let deleted = state(b"");
    deleted.set_stamp(5000);
    for (known, may_lack_states) in [(&[online()][..], true), (&[deleted], true), (&[], false)] {
        let events = late_events(state_after(2, known, may_lack_states).await).await;
        assert!(events.is_empty(), "{known:?}");
    }
}

//! Client events in a cluster.

use dunlin_router::PresenceRecord;

use super::*;

#[tokio::test]
async fn an_adopted_disconnect_follows_a_connect_that_this_node_has_published() {
    let (broker, _) = Broker::in_cluster(Settings::default(), &OtherNodes::default());
    let watcher = broker.attach("watcher", false).await.unwrap().session;
    broker.subscribe(&watcher, "$SYS/brokers/n/clients/pump/+");
    let session = broker.attach("pump", false).await.unwrap().session;
    let mut record = PresenceRecord {
        clientid: "pump".into(),
        node: "n".into(),
        connected: true,
        seq: 20,
        ..PresenceRecord::default()
    };

    // No retained state says "online", so only the connect event shows that the disconnect is needed.
    let mut dispatch = broker.dispatch.borrow_mut();
    dispatch.report_connect(&session, &mut record);
    let backup = serde_json::to_vec(&record).unwrap();
    let published = dispatch.publish_disconnect(&backup, SessionId::SERVER);
    assert!(published.is_some());

    let seq = |event: &Vec<u8>| serde_json::from_slice::<PresenceRecord>(event).unwrap().seq;
    let events: Vec<_> = queued(&watcher).iter().map(seq).collect();
    assert_eq!(events, [20, 21]);
}

//! Members of shared subscriptions whose sessions move to another node.

use dunlin_router::DepartingSession;

use super::*;

/// Begins to move the only member, which gets one message before its export and one after it.
async fn export_between_two_messages(broker: &Broker) -> DepartingSession {
    let member = broker.attach("moves").await.session;
    broker.share(&member);
    broker.publish(b"exported");
    broker.detach(&member, 60, None);
    let mut departing = DepartingSession::begin_for_offline_client(
        &broker.router,
        "moves",
        BacklogTransfer::InMemory,
    )
    .unwrap();
    assert_eq!(departing.export().await.len(), 1);
    broker.publish(b"later");
    departing
}

/// Returns the messages that another member gets if the moving one ends after a restart.
async fn passed_on_after_restart(files: &MemoryDisk) -> Vec<Vec<u8>> {
    let broker = Broker::on(&files.copy());
    let other = broker.attach_for("other", 0).await.session;
    broker.share(&other);
    broker.end(&broker.attach("moves").await.session);
    payloads(&other)
}

#[tokio::test]
async fn a_completed_move_passes_on_only_the_messages_after_the_export() {
    let broker = Broker::new();
    let departing = export_between_two_messages(&broker).await;
    let other = broker.attach_for("other", 0).await.session;
    broker.share(&other);
    departing.complete(&mut broker.dispatch.borrow_mut());
    assert_eq!(payloads(&other), [b"later"]);
}

#[tokio::test]
async fn exported_messages_can_only_be_passed_on_after_the_move_is_cancelled() {
    let files = MemoryDisk::default();
    let broker = Broker::on(&files);
    let departing = export_between_two_messages(&broker).await;
    broker.store.commit().unwrap();
    assert_eq!(passed_on_after_restart(&files).await, [b"later"]);
    departing.cancel(&broker.dispatch).await;
    broker.store.commit().unwrap();
    assert_eq!(
        passed_on_after_restart(&files).await,
        [&b"exported"[..], b"later"]
    );
}

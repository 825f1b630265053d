//! Event for a client that has connected.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::Principal;
use dunlin_router::ports::{Commit, PendingAcks};
use dunlin_router::{Presence, PresenceRecord, Session};
use dunlin_session::Negotiated;
use tokio::time::timeout;

use crate::connect::connecting::ConnectingClient;
use crate::listener::ConnectEventNodeAndPort;

/// Interval at which a connection that waits checks whether it must close.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Publishes the client's online state and connect event, once the disconnect events of its earlier connections are
/// published. Returns `false` if the connection is told to close before the state and the event are stored durably.
pub(super) async fn report_connect(
    connecting: &ConnectingClient,
    source: &ConnectEventNodeAndPort,
    client: &Negotiated,
    principal: &Principal,
    session: &Session,
) -> bool {
    let router = &connecting.worker.router;
    let dispatch = &connecting.worker.dispatch;
    let mut record = presence_record(connecting, source, client, principal);
    let saved = Presence(router).prepare_connect_record(session, &mut record);
    if !wait_for_commit_and_acks(connecting, session, saved, Commit::default()).await {
        Presence(router).withdraw(session);
        return false;
    }
    // Store the online state first. After a power failure, only that state shows that a disconnect event must be published.
    let commit = dispatch.borrow_mut().report_online(session, &record);
    if !wait_until_durable(connecting, session, commit).await {
        return false;
    }
    let commit = dispatch.borrow_mut().report_connect(session, &mut record);
    if !wait_until_durable(connecting, session, commit).await {
        return false;
    }
    let saved = Presence(router).save(session, &record);
    wait_for_commit_and_acks(connecting, session, saved, Commit::default()).await;
    true
}

/// Waits until the messages that were just published are durable on all nodes. Returns `false` if the connection must close first.
async fn wait_until_durable(
    connecting: &ConnectingClient,
    session: &Session,
    commit: Commit,
) -> bool {
    let dispatch = &connecting.worker.dispatch;
    dispatch.borrow_mut().flush();
    let confirmations = dispatch.borrow_mut().take_pending_acks();
    wait_for_commit_and_acks(connecting, session, confirmations, commit).await
}

/// Waits until the store has committed `commit` and other nodes have sent their `confirmations`. Returns `false` if the
/// connection must close first.
async fn wait_for_commit_and_acks(
    connecting: &ConnectingClient,
    session: &Session,
    confirmations: Option<Arc<PendingAcks>>,
    commit: Commit,
) -> bool {
    let mut both = pin!(async {
        connecting.worker.router.wait_for_commit(commit).await;
        if let Some(confirmations) = confirmations {
            confirmations.wait().await;
        }
    });
    while timeout(CLOSE_CHECK_INTERVAL, &mut both).await.is_err() {
        if session.is_connection_asked_to_close(connecting.number) {
            return false;
        }
    }
    true
}

fn presence_record(
    connecting: &ConnectingClient,
    source: &ConnectEventNodeAndPort,
    client: &Negotiated,
    principal: &Principal,
) -> PresenceRecord {
    let (client_id, user) = principal.client_id_and_user_without_tenant();
    PresenceRecord {
        clientid: client_id.into(),
        username: user.map(Into::into),
        ipaddress: connecting
            .peer
            .address
            .map(|it| it.ip().to_canonical().to_string()),
        sockport: source.port,
        protocol: "mqtt".into(),
        proto_name: client.version.protocol_name().into(),
        proto_ver: client.version.protocol_level(),
        keepalive: client.keep_alive,
        clean_start: client.clean_start,
        expiry_interval: client.session_expiry,
        receive_maximum: client.receive_maximum(),
        node: source.node.clone(),
        listener: connecting.listener.name.to_string(),
        tenant: principal.tenant().map(Into::into),
        ..PresenceRecord::default()
    }
}

//! Event for a client that has connected.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::Principal;
use dunlin_metrics::Incident;
use dunlin_router::ports::{Commit, PendingAcks};
use dunlin_router::{EventDetails, Presence, PresenceRecord, Session};
use dunlin_session::Negotiated;
use tokio::time::timeout;

use crate::client::incidents::{TRUNCATED_EVENT, truncated_event_cause};
use crate::connect::connecting::ConnectingClient;
use crate::listener::{ConnectEventNodeAndPort, EventContent};

/// Interval at which a connection that waits checks whether it must close.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Publishes the client's online state and connect event, once the disconnect events of its earlier connections are
/// published. Returns `false` if the connection is told to close before the state and the event are stored durably.
pub(super) async fn report_connect(
    connecting: &ConnectingClient,
    source: &ConnectEventNodeAndPort,
    content: &EventContent,
    client: &Negotiated,
    principal: &Principal,
    session: &Session,
) -> bool {
    let router = &connecting.worker.router;
    let dispatch = &connecting.worker.dispatch;
    // The record must not be saved before this wait is over. If this node failed, different nodes could adopt the
    // records of two connections, and would publish their events in any order.
    let earlier = router
        .cluster()
        .and_then(|cluster| cluster.pending_acks_of_earlier_connections(&session.client_id));
    if !wait_for_commit_and_acks(connecting, session, earlier, Commit::default()).await {
        return false;
    }
    let mut record = presence_record(connecting, source, client, principal);
    add_details(connecting, content, principal, &mut record);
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

/// Adds the selected properties and attributes to the record of a new connection.
fn add_details(
    connecting: &ConnectingClient,
    content: &EventContent,
    principal: &Principal,
    record: &mut PresenceRecord,
) {
    let attributes = principal.details().map(|details| &details.attributes[..]);
    record.client_attrs =
        EventDetails::from_attributes(attributes.unwrap_or_default(), &content.attributes);
    record.conn_props.clone_from(&connecting.event_properties);
    let mut details = record.conn_props.iter().chain(&record.client_attrs);
    if details.any(EventDetails::is_truncated) {
        let client_id = principal.client_id();
        let incidents = connecting.worker.counters.incidents();
        incidents.record(client_id, (TRUNCATED_EVENT, ""), || Incident {
            event: TRUNCATED_EVENT,
            client_id: Some(client_id.into()),
            user: principal.username().map(Into::into),
            address: connecting.peer.address.map(|address| address.ip()),
            listener: Some(connecting.listener.name.to_string()),
            relay_listener: connecting.relay_listener.clone(),
            cause: truncated_event_cause(),
            ..Incident::default()
        });
    }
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

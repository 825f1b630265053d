//! Event for a client that has connected.

use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::Principal;
use dunlin_router::ports::PendingAcks;
use dunlin_router::{Attached, Presence, PresenceRecord, Session};
use dunlin_session::Negotiated;
use tokio::time::timeout;

use crate::connect::connecting::ConnectingClient;
use crate::listener::PresenceSource;

/// Interval at which a connection that waits for other nodes checks whether it must close.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Reports the client as online, after the disconnects of its earlier connections. A connection that must close
/// meanwhile gets no events.
pub(super) async fn report_connect(
    connecting: &ConnectingClient,
    source: &PresenceSource,
    client: &Negotiated,
    principal: &Principal,
    attached: &mut Attached,
) {
    let (router, dispatch, session) = (
        &connecting.worker.router,
        &connecting.worker.dispatch,
        &attached.session,
    );
    let mut record = presence_record(connecting, source, client, principal);
    if !wait_for(
        connecting,
        session,
        Presence(router).prepare(session, &mut record),
    )
    .await
    {
        return Presence(router).withdraw(session);
    }
    let confirmations = {
        let mut dispatch = dispatch.borrow_mut();
        attached.commit = attached
            .commit
            .max(dispatch.report_connect(session, &record));
        dispatch.flush();
        dispatch.take_pending_acks()
    };
    wait_for(connecting, session, confirmations).await;
}

/// Waits for other nodes. Returns `false` if the connection must close first.
async fn wait_for(
    connecting: &ConnectingClient,
    session: &Session,
    confirmations: Option<Arc<PendingAcks>>,
) -> bool {
    let Some(confirmations) = confirmations else {
        return true;
    };
    while timeout(CLOSE_CHECK_INTERVAL, confirmations.wait())
        .await
        .is_err()
    {
        if session.must_close(connecting.number) {
            return false;
        }
    }
    true
}

fn presence_record(
    connecting: &ConnectingClient,
    source: &PresenceSource,
    client: &Negotiated,
    principal: &Principal,
) -> PresenceRecord {
    let (client_id, user) = principal.local_names();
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

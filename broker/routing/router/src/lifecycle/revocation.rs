//! Loss of access: ends the connection, the will and possibly the session of a client.

use std::sync::Arc;

use dunlin_codec::ReasonCode;

use crate::router::Router;
use crate::sessions::client_info::{ClientInfo, Revocation};
use crate::sessions::directory::SessionOwner;
use crate::sessions::session::Session;

/// Closes the connection of a session and discards its will, also if the client is offline.
pub fn revoke(router: &Router, session: &Arc<Session>, reason: ReasonCode, message: &'static str) {
    revoke_if(router, session, reason, message, |_| {
        Some(Revocation::Connection)
    });
}

/// Calls `decide` for the session's client, and applies the [`Revocation`] that it returns, if any. While `decide`
/// runs, no other client can take over the session, and `decide` must not use the session. A revoked session can't be
/// resumed, and [`Router::run_due_timers`] ends it.
pub fn revoke_if(
    router: &Router,
    session: &Arc<Session>,
    reason: ReasonCode,
    message: &'static str,
    decide: impl FnOnce(&mut ClientInfo) -> Option<Revocation>,
) {
    // The revocation is recorded before the disconnect, because the connection may be ending for another reason right
    // now.
    let revocation = session.update_client_info(|client| {
        let revocation = decide(client);
        client.revocation = client.revocation.max(revocation);
        revocation
    });
    let Some(revocation) = revocation else { return };
    session.disconnect(reason, message);
    router.discard_will(session);
    if revocation == Revocation::Session {
        expire_now(router, session);
    }
}

/// Lets an offline session expire. If a connection has the session, it expires when it is released.
fn expire_now(router: &Router, session: &Arc<Session>) {
    let mut shard = router.sessions.directory.lock(&session.client_id);
    if let Some(entry) = shard.entry()
        && Arc::ptr_eq(&entry.session, session)
        && session.revocation() == Some(Revocation::Session)
        && let SessionOwner::Detached(detached) = &mut entry.owner
    {
        detached.set_expires_at(router.now().monotonic);
        router
            .sessions
            .directory
            .schedule_will_or_expiry_timer(session, detached);
    }
}

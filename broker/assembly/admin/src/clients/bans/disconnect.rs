//! Disconnects banned clients.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::network_of;
use dunlin_codec::ReasonCode;
use dunlin_connection::BanTarget;
use dunlin_reconciler::sessions;
use dunlin_router::{Session, is_feed_client_id, revoke};

use crate::context::Admin;

/// Disconnects the clients whose bans were set on other nodes. Never returns.
pub async fn follow_other_nodes(admin: Rc<Admin>) {
    loop {
        let mut targets = admin.bans.next_arrivals().await;
        // A node that catches up also learns of bans that were lifted since.
        let now = admin.router.now().wall;
        targets.retain(|target| {
            admin
                .admissions
                .bans()
                .manual(target)
                .is_some_and(|ban| !ban.is_expired(now))
        });
        disconnect(&admin, &targets).await;
    }
}

/// Disconnects all clients that one of the targets matches, and discards their wills.
pub async fn disconnect(admin: &Admin, targets: &HashSet<BanTarget>) {
    let router = &admin.router;
    let visit = |session: Arc<Session>| {
        if targets_of(admin, &session)
            .iter()
            .any(|target| targets.contains(target))
        {
            revoke(
                router,
                &session,
                ReasonCode::AdministrativeAction,
                "banned by the operator",
            );
        }
    };
    let mut needs_scan = false;
    for target in targets {
        match target {
            BanTarget::Client(id) | BanTarget::Device(id, _) => {
                if let Some(session) = router.session(id).filter(|_| !is_feed_client_id(id)) {
                    visit(session);
                }
            }
            BanTarget::User(_) | BanTarget::Address(_) => needs_scan = true,
        }
    }
    if needs_scan {
        // A session that isn't loaded yet has neither a connection nor a will.
        sessions::for_each_loaded(router, visit).await;
    }
}

/// Returns all targets that match the client of a session.
fn targets_of(admin: &Admin, session: &Session) -> Vec<BanTarget> {
    let id: &str = &session.client_id;
    let mut targets = vec![BanTarget::Client(id.into())];
    let user = admin.listeners.borrow().user_of(session);
    targets.extend(user.as_deref().map(|user| BanTarget::User(user.into())));
    if let Some(address) = session.client_info().address() {
        let network = network_of(address.ip());
        targets.push(BanTarget::Address(address.ip()));
        targets.push(BanTarget::Address(network));
        targets.push(BanTarget::Device(id.into(), network));
    }
    targets
}

//! Disconnects banned clients.

use std::collections::HashSet;
use std::rc::Rc;

use dunlin_auth::{AccessPolicy, network_of};
use dunlin_codec::ReasonCode;
use dunlin_connection::{BanSubject, BanTarget, is_reserved_client_id};
use dunlin_reconciler::pacing::for_each_connected_first;
use dunlin_router::{Session, is_feed_client_id, revoke};
use dunlin_topic::tenant;

use crate::context::{Admin, MqttEndpoint};

const MESSAGE: &str = "banned by the operator";
/// Maximum number of new filters that are tried one by one. For more, the index of all filters is faster.
const MAX_TRIED_FILTERS: usize = 4;

/// Disconnects the clients whose bans were set on other nodes, or apply since their users have changed. Never returns.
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

/// Disconnects all clients that one of the targets matches, and discards their wills. A client that gets its session
/// later checks the bans itself.
pub async fn disconnect(admin: &Admin, targets: &HashSet<BanTarget>) {
    let router = &admin.router;
    let is_named = |session: &Session| {
        let own = targets_of(admin, session);
        own.iter().any(|target| targets.contains(target))
    };
    let mut has_users_or_addresses = false;
    let mut filters = Vec::new();
    for target in targets {
        match target {
            BanTarget::Client(id) | BanTarget::Device(id, _) => {
                if let Some(session) = router.session(id).filter(|_| !is_feed_client_id(id))
                    && is_named(&session)
                {
                    revoke(router, &session, ReasonCode::AdministrativeAction, MESSAGE);
                }
            }
            BanTarget::User(_) | BanTarget::Address(_) => has_users_or_addresses = true,
            BanTarget::Filter(filter) => filters.push(filter),
        }
    }
    if !has_users_or_addresses && filters.is_empty() {
        return;
    }
    // `None` stands for all clients.
    let tenants: HashSet<_> = filters.iter().map(|filter| filter.tenant()).collect();
    let may_match = |subject: &BanSubject<'_>, access: &AccessPolicy| {
        filters.len() > MAX_TRIED_FILTERS || filters.iter().any(|it| it.matches(subject, access))
    };
    let is_filtered = |session: &Session| {
        let is_concerned =
            tenants.contains(&None) || tenants.contains(&tenant::of(&session.client_id));
        is_concerned && reason_by_filter(admin, session, may_match).is_some()
    };
    // A session that isn't loaded yet has neither a connection nor a will.
    let has_access = |session: &Session| session.has_client() || session.has_will();
    for_each_connected_first(router, has_access, |session| {
        if (has_users_or_addresses && is_named(session)) || is_filtered(session) {
            revoke(router, session, ReasonCode::AdministrativeAction, MESSAGE);
        }
    })
    .await;
}

/// Returns the reason why the current or last client of a session is banned, or `None` if it isn't.
pub fn reason_for_session(admin: &Admin, session: &Session) -> Option<String> {
    let bans = admin.admissions.bans();
    let now = admin.router.now().wall;
    let mut targets = targets_of(admin, session).into_iter();
    let reason = targets.find_map(|target| bans.active_ban_reason(|| target, now));
    reason.or_else(|| reason_by_filter(admin, session, |_, _| true))
}

/// Checks the client of a session against all filters, as a login does, unless `may_match` rules it out first.
fn reason_by_filter(
    admin: &Admin,
    session: &Session,
    may_match: impl FnOnce(&BanSubject<'_>, &AccessPolicy) -> bool,
) -> Option<String> {
    if is_reserved_client_id(&session.client_id) {
        return None;
    }
    let listeners = admin.listeners.borrow();
    let client = session.client_info();
    let listener = client.listener.as_deref().unwrap_or_default();
    let access = match listeners.find_context(listener) {
        Some(own) => own.access.load_full(),
        None if listener == MqttEndpoint::LISTENER_NAME => return None,
        // The listener was removed, and the others have the same tenants.
        None => listeners.any_policy()?,
    };
    let subject = BanSubject::of_session(&session.client_id, &client);
    if !may_match(&subject, &access) {
        return None;
    }
    let bans = admin.admissions.bans();
    bans.reason_by_filter(&subject, &access, admin.router.now().wall)
}

/// Returns all targets that match the client of a session, apart from filters.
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

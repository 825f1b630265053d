//! Disconnects banned clients.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_auth::{AccessPolicy, network_of};
use dunlin_codec::ReasonCode;
use dunlin_connection::{BanSubject, BanTarget, is_reserved_client_id};
use dunlin_reconciler::sessions;
use dunlin_router::{Session, is_feed_client_id, revoke};
use dunlin_time::WallTime;
use dunlin_topic::tenant;
use tokio::task::yield_now;

use crate::context::{Admin, MqttEndpoint};

const MESSAGE: &str = "banned by the operator";
/// Time after which the check of sessions against filters yields to other tasks.
const STEP: Duration = Duration::from_millis(2);

/// Access policies, by the name of their listener.
type Policies = [(String, Arc<AccessPolicy>)];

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

/// Disconnects all clients that one of the targets matches, and discards their wills.
pub async fn disconnect(admin: &Admin, targets: &HashSet<BanTarget>) {
    let router = &admin.router;
    let visit = |session: Arc<Session>| {
        if targets_of(admin, &session)
            .iter()
            .any(|target| targets.contains(target))
        {
            revoke(router, &session, ReasonCode::AdministrativeAction, MESSAGE);
        }
    };
    let mut needs_scan = false;
    let mut tenants_of_filters = HashSet::new();
    for target in targets {
        match target {
            BanTarget::Client(id) | BanTarget::Device(id, _) => {
                if let Some(session) = router.session(id).filter(|_| !is_feed_client_id(id)) {
                    visit(session);
                }
            }
            BanTarget::User(_) | BanTarget::Address(_) => needs_scan = true,
            BanTarget::Filter(filter) => {
                tenants_of_filters.insert(filter.tenant());
            }
        }
    }
    if needs_scan {
        // A session that isn't loaded yet has neither a connection nor a will.
        sessions::for_each_loaded(router, visit).await;
    }
    if !tenants_of_filters.is_empty() {
        disconnect_by_filters(admin, &tenants_of_filters).await;
    }
}

/// Returns the reason why the current or last client of a session is banned, or `None` if it isn't.
pub fn reason_for_session(admin: &Admin, session: &Session) -> Option<String> {
    let bans = admin.admissions.bans();
    let now = admin.router.now().wall;
    let policies = admin.listeners.borrow().policies();
    let mut targets = targets_of(admin, session).into_iter();
    let reason = targets.find_map(|target| bans.active_ban_reason(|| target, now));
    reason.or_else(|| reason_by_filter(admin, &policies, session, now))
}

/// Disconnects the clients of `tenants` that any filter bans. `None` stands for all clients. The check is that of a
/// login, so one pass serves any number of new bans. A client that gets its session after this pass checks them itself.
async fn disconnect_by_filters(admin: &Admin, tenants: &HashSet<Option<&str>>) {
    let router = &admin.router;
    let is_for_all = tenants.contains(&None);
    let mut policies = admin.listeners.borrow().policies();
    let mut now = router.now().wall;
    let mut step_start = Instant::now();
    let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
    for session in shards.flatten() {
        let is_concerned = is_for_all || tenants.contains(&tenant::of(&session.client_id));
        if is_concerned && reason_by_filter(admin, &policies, &session, now).is_some() {
            revoke(router, &session, ReasonCode::AdministrativeAction, MESSAGE);
        }
        // The time per session depends on the filters, which tenants choose.
        if step_start.elapsed() >= STEP {
            yield_now().await;
            policies = admin.listeners.borrow().policies();
            now = router.now().wall;
            step_start = Instant::now();
        }
    }
}

fn reason_by_filter(
    admin: &Admin,
    policies: &Policies,
    session: &Session,
    now: WallTime,
) -> Option<String> {
    if is_reserved_client_id(&session.client_id) {
        return None;
    }
    let client = session.client_info();
    let listener = client.listener.as_deref().unwrap_or_default();
    let (_, access) = match policies.iter().find(|(name, _)| name == listener) {
        Some(own) => own,
        None if listener == MqttEndpoint::LISTENER_NAME => return None,
        // The listener was removed, and the others have the same tenants.
        None => policies.first()?,
    };
    let subject = BanSubject::of_session(&session.client_id, &client);
    admin
        .admissions
        .bans()
        .reason_by_filter(&subject, access, now)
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

//! Steps of the deletion of a tenant that one node executes. Errors are clauses for the operator.

use std::sync::Arc;
use std::time::Duration;

use dunlin_api::tenants::{DeletedMessages, TenantDeleted};
use dunlin_codec::{Qos, ReasonCode};
use dunlin_connection::BanTarget;
use dunlin_queues::{FeedId, ManageError};
use dunlin_router::{Publication, Revocation, Session, revoke_if};
use dunlin_subsystems::clients::sessions;
use dunlin_topic::{TopicFilter, TopicName, tenant};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::context::Admin;

/// Time limit for a tenant's sessions to end, and for each wait for the disk or other nodes. Below the 30 s for which
/// the requesting node waits.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Interval of the checks whether all sessions have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const DISK_TIMEOUT_ERROR: &str = "timeout while writing to data_dir";

/// Deletes the sessions, bans, refusals and topic history of a tenant on this node, and its messages in queues and streams.
pub async fn erase_tenant_on_this_node(admin: &Admin, name: &str) -> Result<TenantDeleted, String> {
    let mut deleted = TenantDeleted {
        bans: lift_bans(admin, name),
        sessions: end_sessions(admin, name).await?,
        ..TenantDeleted::default()
    };
    for id in admin.feeds.feeds.stored() {
        deleted
            .queues_and_streams
            .push(in_feed(admin, &id, name).await?);
    }
    admin.topic_history.forget_tenant(name);
    admin.router.metrics().incidents().forget(|incident| {
        // A client ID only gets its prefix after the login.
        let user = incident.user.as_deref();
        incident.client_id.as_deref().and_then(tenant::of) == Some(name)
            || user.is_some_and(|user| is_user_of(admin, user, name))
    });
    commit(admin).await?;
    if deleted.bans > 0 {
        admin
            .bans
            .commit()
            .await
            .map_err(|error| format!("cannot store the lifted bans ({error})"))?;
    }
    let hidden = admin.audit.delete_tenant(name.into()).await;
    hidden.map_err(|error| {
        format!("cannot store the deletion in the folder `audit` of data_dir ({error})")
    })?;
    Ok(deleted)
}

/// Deletes the messages and dead letters of a tenant in a queue or stream on any node.
pub async fn in_feed(admin: &Admin, id: &FeedId, name: &str) -> Result<DeletedMessages, String> {
    let messages = match admin.feeds.feeds.delete_messages_of_tenant(id, name).await {
        Ok(messages) => messages,
        // No messages are left to delete: a queue or stream that is no longer declared disappears as soon as it is
        // empty.
        Err(ManageError::NotFound) => 0,
        Err(error) => return Err(format!("{id}: {error}")),
    };
    let name = id.whole().to_string();
    Ok(DeletedMessages { name, messages })
}

/// Clears the retained messages of a tenant on all nodes, and returns their number.
pub async fn clear_retained_messages(admin: &Admin, name: &str) -> Result<u64, String> {
    // Scan the topics of all tenants, because no narrower filter matches all topics that start with `$tenant/NAME:$`.
    let filter = format!("{}#", tenant::PREFIX);
    let filter = TopicFilter::new(&filter).map_err(|error| error.to_string())?;
    let mut cleared = 0;
    let mut from = None;
    loop {
        let page = admin.router.scan_retained(filter, from.as_ref());
        for (_, message) in &page.matches {
            if tenant::of(message.topic()) == Some(name) {
                clear(admin, message.topic()).await?;
                cleared += 1;
            }
        }
        from = page.next;
        if from.is_none() {
            break;
        }
        yield_now().await;
    }
    let acks = admin.dispatch.borrow_mut().request_all_acks();
    admin.dispatch.borrow_mut().flush();
    if let Some(acks) = acks {
        let confirmed = timeout(TIMEOUT, acks.wait()).await;
        confirmed
            .map_err(|_| "another node has not confirmed the deletion of retained messages")?;
    }
    commit(admin).await?;
    Ok(cleared)
}

/// Returns whether `user` belongs to the tenant `name`, which is no longer configured.
pub fn is_user_of(admin: &Admin, user: &str, name: &str) -> bool {
    if let Some(recorded) = admin.catalog.current().listed_tenant(user) {
        return recorded == name;
    }
    if tenant::split_user(user).is_none_or(|(tenant, _)| tenant != name) {
        return false;
    }
    // A user in the `users` list of a configured tenant belongs to that tenant, whatever its `@TENANT` suffix says.
    let running = admin.config.running();
    let mut listed = running
        .current
        .config
        .tenants
        .iter()
        .flat_map(|tenant| &tenant.users);
    !listed.any(|other| other == user)
}

/// Ends the sessions of a tenant without their wills, and returns their number.
async fn end_sessions(admin: &Admin, name: &str) -> Result<u64, String> {
    let router = &admin.router;
    let deadline = Instant::now() + TIMEOUT;
    let mut ended = 0;
    loop {
        let mut left = 0;
        let revoke = |session: Arc<Session>| {
            if tenant::of(&session.client_id) == Some(name) {
                left += 1;
                let cause = "tenant deleted by the operator";
                revoke_if(
                    router,
                    &session,
                    ReasonCode::AdministrativeAction,
                    cause,
                    |_| Some(Revocation::Session),
                );
            }
        };
        sessions::for_each(router, revoke).await;
        ended = ended.max(left);
        if left == 0 {
            return Ok(ended);
        }
        if Instant::now() >= deadline {
            return Err(format!("{left} sessions have not ended yet"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Lifts the bans of a tenant's client IDs and users, and returns their number.
fn lift_bans(admin: &Admin, name: &str) -> u64 {
    let policies = admin.listeners.borrow().policies();
    // Without tenants, `pi@home` is an ordinary user name.
    let has_users = admin.router.tenants().configured_count() > 0
        || admin.unconfigured_tenants().contains(name);
    let is_own = |target: &BanTarget| match target {
        BanTarget::Client(id) | BanTarget::Device(id, _) => tenant::of(id) == Some(name),
        BanTarget::User(user) => {
            // A user in a password file still exists after its tenant is deleted, so a ban of that user must not be
            // lifted.
            let remains = policies
                .iter()
                .any(|(_, policy)| policy.has_file_user(user));
            has_users && !remains && is_user_of(admin, user, name)
        }
        BanTarget::Address(_) => false,
    };
    let bans = admin.admissions.bans();
    let now = admin.router.now().wall;
    let mut lifted = 0;
    for (target, _) in bans.list(now) {
        if is_own(&target) && admin.bans.lift(&target) {
            lifted += 1;
        }
    }
    lifted
}

/// Clears a retained message. Publishes with QoS 0, so that a full queue cannot refuse the empty message.
async fn clear(admin: &Admin, topic: &str) -> Result<(), String> {
    let topic = TopicName::new_bounded(topic, usize::MAX).map_err(|error| error.to_string())?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let empty = Publication::from_server(topic, Qos::AtMostOnce, true, &[]);
        let published = admin.dispatch.borrow_mut().publish(empty);
        admin.dispatch.borrow_mut().flush();
        if let Ok(published) = published {
            published.wait_until_queued_for_all().await;
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(DISK_TIMEOUT_ERROR.into())
}

async fn commit(admin: &Admin) -> Result<(), String> {
    let committed = admin
        .router
        .commit_now(admin.router.last_recorded_log_position());
    timeout(TIMEOUT, committed)
        .await
        .map_err(|_| DISK_TIMEOUT_ERROR.into())
}

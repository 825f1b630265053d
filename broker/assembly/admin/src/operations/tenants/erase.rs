//! Steps of the deletion of a tenant that one node executes. Errors are clauses for the operator.

use dunlin_api::tenants::TenantDeleted;
use dunlin_connection::BanTarget;
use dunlin_reconciler::TenantData;
use dunlin_topic::tenant;

use crate::context::Admin;

/// Deletes the sessions, bans, refusals and topic history of a tenant on this node, and its messages in queues and streams.
pub async fn erase_tenant_on_this_node(admin: &Admin, name: &str) -> Result<TenantDeleted, String> {
    let data = data_of(admin, name);
    let bans = lift_bans(admin, name);
    let mut deleted = data
        .erase_on_this_node()
        .await
        .map_err(|error| error.to_string())?;
    deleted.bans = bans;
    admin.topic_history.forget_tenant(name);
    admin.router.metrics().incidents().forget(|incident| {
        // A client ID only gets its prefix after the login.
        let user = incident.user.as_deref();
        incident.client_id.as_deref().and_then(tenant::of) == Some(name)
            || user.is_some_and(|user| is_user_of(admin, user, name))
    });
    data.commit().await.map_err(|error| error.to_string())?;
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

pub fn data_of<'a>(admin: &'a Admin, name: &'a str) -> TenantData<'a> {
    TenantData {
        name,
        router: &admin.router,
        dispatch: &admin.dispatch,
        feeds: &admin.feeds.feeds,
    }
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

/// Lifts the bans of a tenant's client IDs, users and filters, and returns their number.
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
        BanTarget::Filter(filter) => {
            let of_ids = filter.conditions().client_id();
            let of_ids = of_ids.and_then(|pattern| tenant::of(pattern.prefix()));
            filter.tenant().or(of_ids) == Some(name)
        }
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

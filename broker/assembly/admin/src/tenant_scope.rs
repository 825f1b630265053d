//! Names that a caller may use if it is limited to a tenant. All other callers may use every name.
//!
//! Handlers check a name before they look it up, so that a refusal doesn't tell whether the name exists.

pub mod shares;

use std::collections::BTreeMap;

use dunlin_api::ErrorCode;
use dunlin_topic::tenant;

use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer, Reply};

/// Users that a caller may see and change.
pub struct OwnUsers {
    tenant: Option<String>,
    /// Tenants of the names in `tenants[].users`, which take precedence over the ending `@TENANT`.
    listed: BTreeMap<String, String>,
}

impl OwnUsers {
    pub fn of(call: &Call) -> Self {
        let tenant = call.caller.tenant.clone();
        let mut listed = BTreeMap::new();
        if tenant.is_some() {
            listed = call.admin.catalog.current().tenants().users;
            // The record protects the users of tenants that this node lacks. Only the configuration grants a name.
            listed.retain(|_, owner| Some(&*owner) != tenant.as_ref());
            for entry in &call.admin.config.running().current.config.tenants {
                for user in &entry.users {
                    listed.insert(user.clone(), entry.name.clone());
                }
            }
        }
        OwnUsers { tenant, listed }
    }

    /// Returns whether the caller is limited to a tenant.
    pub fn is_limited(&self) -> bool {
        self.tenant.is_some()
    }

    pub fn contains(&self, user: &str) -> bool {
        let Some(own) = &self.tenant else {
            return true;
        };
        match self.listed.get(user) {
            Some(owner) => owner == own,
            None => tenant::split_user(user).is_some_and(|(owner, _)| owner == own),
        }
    }

    /// Refuses a user name outside the caller's tenant.
    pub fn check(&self, user: &str) -> Answer<()> {
        match &self.tenant {
            Some(own) if !self.contains(user) => Err(refusal(
                own,
                &format!("its user names end in @{own}, unlike {user:?}"),
            )),
            _ => Ok(()),
        }
    }
}

/// Refuses a tenant's caller on a route that is not open to tenants.
pub fn check_route(caller: &Caller, is_open_to_tenants: bool) -> Answer<()> {
    match &caller.tenant {
        Some(own) if !is_open_to_tenants => Err(refusal(
            own,
            "only the broker's operator may make this request",
        )),
        _ => Ok(()),
    }
}

/// Returns whether the caller may use a topic, topic filter or client ID.
pub fn owns(caller: &Caller, name: &str) -> bool {
    let Some(own) = &caller.tenant else {
        return true;
    };
    let rest = name
        .strip_prefix(tenant::PREFIX)
        .and_then(|rest| rest.strip_prefix(own.as_str()));
    rest.is_some_and(|rest| rest.starts_with('/') || rest.starts_with(":$"))
}

/// Removes the ID of a client outside the caller's tenant, such as a bridge that has published to one of its topics.
pub fn hide_foreign_client(caller: &Caller, client_id: &mut Option<String>) {
    client_id.take_if(|id| !owns(caller, id));
}

/// Refuses a topic, topic filter or client ID outside the caller's tenant.
pub fn check_name(caller: &Caller, name: &str) -> Answer<()> {
    match &caller.tenant {
        Some(own) if !owns(caller, name) => {
            let prefix = tenant::topic(own, "");
            let what = format!("its topics and client IDs start with {prefix}, unlike {name:?}");
            Err(refusal(own, &what))
        }
        _ => Ok(()),
    }
}

/// Returns the topic filter to use for a request. For a tenant's caller, `#` means all topics of the tenant.
pub fn filter(caller: &Caller, requested: &str) -> Answer<String> {
    match &caller.tenant {
        Some(own) if requested == "#" => Ok(tenant::topic(own, "#")),
        _ => check_name(caller, requested).map(|()| requested.into()),
    }
}

/// Returns whether the name of a queue or stream starts with the caller's `TENANT.`. Names of tenants have no dots, so
/// no name fits two of them.
pub fn owns_feed_name(caller: &Caller, name: &str) -> bool {
    let owner = name.split_once('.').map(|(owner, _)| owner);
    caller.tenant.is_none() || owner == caller.tenant.as_deref()
}

/// Returns the response for a request that a tenant's caller may not make.
pub fn refusal(tenant: &str, why: &str) -> Reply {
    let what = format!("access is limited to the tenant {tenant}: {why}");
    reply::error(ErrorCode::Forbidden, &what)
}

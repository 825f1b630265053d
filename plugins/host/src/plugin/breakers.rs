//! Decides which circuit breakers of a plugin admit a call, and for which of them a fault counts.
//!
//! A call passes up to three breakers: that of its client ID, that of its login, and the one that it shares with its tenant
//! or with all calls outside the tenants. Only the first fault at one level also counts for the next.

use std::time::Instant;

use dunlin_auth::Principal;
use dunlin_plugin_services::RateLimiter;
use tracing::warn;

use crate::{
    fault::FaultKind,
    plugin::breaker::{Admission, Breaker, BreakerState},
    plugin::client_breakers::{ClientBreakers, ClientFault, Login},
    plugin::tenant_breakers::TenantBreakers,
};

/// All circuit breakers of one plugin.
pub(crate) struct Breakers {
    /// Name of the plugin, for the log.
    plugin: Box<str>,
    /// Breaker for all calls that belong to no tenant.
    outside_tenants: Breaker,
    tenants: TenantBreakers,
    clients: ClientBreakers,
    /// Breakers by tenant and login. Clients of different tenants can have the same user name, and behind a proxy also the
    /// same address.
    logins: ClientBreakers,
}

/// Origin of a call, which selects its circuit breakers. The default is the broker itself.
#[derive(Clone, Copy, Default)]
pub(crate) struct Caller<'c> {
    pub(crate) client_id: Option<&'c str>,
    pub(crate) login: Option<Login<'c>>,
    pub(crate) tenant: Option<&'c str>,
}

impl<'c> Caller<'c> {
    /// Identifies an authenticated client, by its client ID, login and tenant, as the origin of a
    /// plugin call.
    pub(crate) fn of(principal: &'c Principal) -> Self {
        let address = principal.details().and_then(|details| details.address);
        Caller {
            client_id: Some(principal.client_id()),
            login: Login::new(principal.username(), address),
            tenant: principal.tenant(),
        }
    }
}

/// How each circuit breaker has let one plugin call through: as an ordinary call, or as a probe
/// after a pause.
pub(crate) struct Admissions<'c> {
    tenant: Option<&'c str>,
    /// How the call was let through by the circuit breaker that several clients share: the breaker
    /// of the caller's tenant, or the breaker for all calls that belong to no tenant.
    shared: Admission,
    /// Login of the client, and how the circuit breaker of that login has let the call through.
    login: Option<(Login<'c>, Admission)>,
    /// ID of the client that caused the call, and how that client's own circuit breaker has let the
    /// call through.
    client: Option<(&'c str, Admission)>,
}

/// Part of a [`PluginStatus`](crate::PluginStatus) that describes the circuit breakers.
pub(crate) struct BreakerStatus {
    pub(crate) state: BreakerState,
    pub(crate) paused_tenants: Vec<String>,
    pub(crate) is_paused_outside_tenants: bool,
}

impl Breakers {
    pub(crate) fn new(plugin: &str) -> Self {
        Breakers {
            plugin: plugin.into(),
            outside_tenants: Breaker::default(),
            tenants: TenantBreakers::default(),
            clients: ClientBreakers::default(),
            logins: ClientBreakers::default(),
        }
    }

    /// Asks the circuit breakers whether a call may run. Asks the client's breaker first, so that a
    /// paused client doesn't use up the probe of the shared breaker.
    pub(crate) fn admit<'c>(&self, caller: Caller<'c>, now: Instant) -> Option<Admissions<'c>> {
        let client = match caller.client_id {
            Some(id) => Some((id, self.clients.admit(id, now)?)),
            None => None,
        };
        let login = match caller.login {
            Some(login) => Some((login, self.logins.admit((caller.tenant, login), now)?)),
            None => None,
        };
        let shared = match caller.tenant {
            Some(tenant) => self.tenants.admit(tenant, now)?,
            None => self.outside_tenants.admit(now)?,
        };
        Some(Admissions {
            tenant: caller.tenant,
            shared,
            login,
            client,
        })
    }

    /// Counts a successful call for the circuit breakers that have admitted it.
    pub(crate) fn record_success(&self, admissions: Admissions<'_>) {
        match admissions.tenant {
            Some(tenant) => self.tenants.record_success(tenant, admissions.shared),
            None => self.outside_tenants.record_success(admissions.shared),
        }
        if let Some((client_id, admission)) = admissions.client {
            self.clients.record_success(client_id, admission);
        }
        if let Some((login, admission)) = admissions.login {
            self.logins
                .record_success((admissions.tenant, login), admission);
        }
    }

    /// Counts a failed call for the circuit breakers, and logs if one of them opens. `log_limit` applies
    /// to the pauses of clients and logins.
    pub(crate) fn record_failure(
        &self,
        kind: FaultKind,
        admissions: Admissions<'_>,
        log_limit: &RateLimiter,
        now: Instant,
    ) {
        if kind.is_caused_by_load() {
            return;
        }
        let plugin = &*self.plugin;
        let tenant = admissions.tenant;
        let mut is_first = true;
        // A failure to create an instance doesn't count for the client's breaker, because no client
        // can cause it.
        let client = admissions.client.filter(|_| kind != FaultKind::Configure);
        if let Some((client_id, admission)) = client {
            let fault = self
                .clients
                .record_failure(client_id, tenant, admission, now);
            if let ClientFault::Paused(pause) = fault
                && log_limit.try_acquire(now)
            {
                warn!(
                    plugin,
                    client_id = logged_id(client_id),
                    "plugin keeps failing for a client, pausing calls for this client for {} s: \
                     meanwhile, its requests to the plugin fail",
                    pause.as_secs()
                );
            }
            is_first = fault == ClientFault::First;
        }
        if let Some((login, admission)) = admissions.login
            && kind != FaultKind::Configure
            && (is_first || admission == Admission::Probe)
        {
            is_first = self.update_login_breaker(login, tenant, admission, log_limit, now);
        }
        let counts_for_shared = is_first || admissions.shared == Admission::Probe;
        let shared = counts_for_shared.then_some(admissions.shared);
        if let Some(tenant) = tenant {
            self.update_tenant_breaker(tenant, shared, now);
        } else if let Some(admission) = shared
            && let Some(pause) = self.outside_tenants.record_failure(admission, now)
        {
            warn!(
                plugin,
                "plugin keeps failing, pausing calls for {} s: meanwhile, operations that need the plugin are handled \
                 as if it had failed; access checks and filters for the clients of tenants continue",
                pause.as_secs()
            );
        }
    }

    /// Returns whether a call that belongs to no tenant would be rejected now.
    pub(crate) fn rejects_calls(&self, now: Instant) -> bool {
        self.outside_tenants.rejects_calls(now)
    }

    pub(crate) fn status(&self, now: Instant) -> BreakerStatus {
        let outside_tenants = self.outside_tenants.state();
        let paused = self.tenants.paused(now);
        let mut state = outside_tenants;
        for (_, of_tenant) in &paused {
            if state != BreakerState::Open {
                state = *of_tenant;
            }
        }
        // Behind a proxy, a whole fleet can have the same user name and address.
        if self.logins.has_paused(now) {
            state = BreakerState::Open;
        }
        BreakerStatus {
            state,
            paused_tenants: paused.into_iter().map(|(name, _)| name).collect(),
            is_paused_outside_tenants: outside_tenants != BreakerState::Closed,
        }
    }

    /// Counts a failed call for a login, and logs if this pauses the plugin. Returns whether it is the
    /// first recent fault for the login.
    fn update_login_breaker(
        &self,
        login: Login<'_>,
        tenant: Option<&str>,
        admission: Admission,
        log_limit: &RateLimiter,
        now: Instant,
    ) -> bool {
        let fault = self
            .logins
            .record_failure((tenant, login), tenant, admission, now);
        if let ClientFault::Paused(pause) = fault
            && log_limit.try_acquire(now)
        {
            warn!(
                plugin = &*self.plugin,
                username = login.username.map(logged_id),
                address = login.address.map(tracing::field::display),
                "plugin keeps failing for a user or anonymous clients at one address, pausing calls for these clients \
                 for {} s: meanwhile, their requests to the plugin fail",
                pause.as_secs()
            );
        }
        fault == ClientFault::First
    }

    /// Counts a failed call for a tenant, and logs if this pauses the plugin.
    fn update_tenant_breaker(&self, tenant: &str, admission: Option<Admission>, now: Instant) {
        let plugin = &*self.plugin;
        let fault = self.tenants.record_failure(tenant, admission, now);
        if let Some(pause) = fault.pause {
            warn!(
                plugin,
                tenant,
                "plugin keeps failing for a tenant, pausing calls for this tenant for {} s: meanwhile, operations of \
                 the tenant's clients that need the plugin (such as logins, access checks or message filtering) are \
                 handled as if it had failed",
                pause.as_secs()
            );
        }
        if fault.exhausts_budget {
            warn!(
                plugin,
                "plugin keeps failing for many tenants: for up to 1 s, it is not called for tenants whose latest call \
                 failed, and their operations that need the plugin are handled as if it had failed again"
            );
        }
    }
}

/// Shortens a client ID or user name for the log.
pub(crate) fn logged_id(client_id: &str) -> &str {
    const MAX_BYTES: usize = 256;
    &client_id[..client_id.floor_char_boundary(MAX_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device<'c>(tenant: &'c str, client_id: &'c str) -> Caller<'c> {
        Caller {
            client_id: Some(client_id),
            login: Login::new(Some("device"), "192.0.2.1:1".parse().ok()),
            tenant: Some(tenant),
        }
    }

    #[test]
    fn anonymous_clients_only_pause_their_own_address() {
        let breakers = Breakers::new("filter");
        let now = Instant::now();
        let admit = |client_id: &'static str, address: &str| {
            let caller = Caller {
                client_id: Some(client_id),
                login: Login::new(None, address.parse().ok()),
                tenant: None,
            };
            breakers.admit(caller, now)
        };
        for client_id in ["a", "b", "c", "d", "e"] {
            let admissions = admit(client_id, "192.0.2.1:1").expect("not paused yet");
            breakers.record_failure(
                FaultKind::Deadline,
                admissions,
                &RateLimiter::default(),
                now,
            );
        }
        assert!(admit("f", "192.0.2.1:2").is_none());
        assert!(admit("g", "192.0.2.2:1").is_some());
    }

    #[test]
    fn a_paused_login_does_not_affect_the_same_name_in_another_tenant() {
        let breakers = Breakers::new("filter");
        let now = Instant::now();
        for client_id in ["a", "b", "c", "d", "e"] {
            let admissions = breakers.admit(device("acme", client_id), now);
            let admissions = admissions.expect("not paused yet");
            breakers.record_failure(
                FaultKind::Deadline,
                admissions,
                &RateLimiter::default(),
                now,
            );
        }
        assert!(breakers.admit(device("acme", "f"), now).is_none());
        assert!(breakers.admit(device("zenith", "g"), now).is_some());
        let status = breakers.status(now);
        assert_eq!(status.state, BreakerState::Open);
        assert!(status.paused_tenants.is_empty());
    }
}

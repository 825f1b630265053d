//! Assignment of a connecting client to its tenant, and the tenant's quotas for connections and sessions.

use std::time::Duration;

use dunlin_auth::{AccessPolicy, ConnectRequest, Grant, TENANT_ATTRIBUTE, TenantError};
use dunlin_codec::ReasonCode;
use dunlin_session::{Failure, Negotiated};
use dunlin_topic::tenant;
use tokio::time::sleep;

use crate::connect::connecting::Refusal;
use crate::listener::ConnectionLimits;
use crate::quotas::TenantSlot;
use crate::stored_tenants::stored_tenants;
use crate::worker::Worker;

/// Number of attempts to fit a connection into its tenant's connection quota. The client's previous connection may
/// still count for a moment, on this node or another one.
const SLOT_ATTEMPTS: u32 = 10;
const SLOT_INTERVAL: Duration = Duration::from_millis(50);
/// Number of [`SLOT_INTERVAL`]s for which a new session waits for the first usage reports. Nodes that serve clients
/// send one each second.
const REPORT_ATTEMPTS: u32 = 40;

/// Lets the user `NAME@TENANT` log in as `NAME` on the listener of its tenant.
pub(super) fn append_listener_tenant_to_user_name(
    access: &AccessPolicy,
    request: &mut ConnectRequest,
) {
    if let (Some(tenant), Some(name)) = (&access.tenancy().listener, &mut request.username) {
        let full_name = format!("{name}@{tenant}");
        if access.has_user(&full_name) {
            *name = full_name;
        }
    }
}

/// Moves an authenticated client into its tenant, if it has one.
pub(super) fn assign(
    worker: &Worker,
    access: &AccessPolicy,
    grant: &Grant,
    negotiated: &mut Negotiated,
) -> Result<(), Refusal> {
    let invalid_id = |cause| {
        Refusal::new(
            negotiated,
            Failure::new(ReasonCode::ClientIdentifierNotValid, cause),
        )
    };
    let tenancy = access.tenancy();
    let is_stored = |name: &str| stored_tenants(&worker.router, &worker.feeds).contains(name);
    let attribute = grant.attribute(TENANT_ATTRIBUTE);
    let configured =
        tenancy.check_client_tenant_is_configured(grant.username.as_deref(), attribute, is_stored);
    match configured.and_then(|()| tenancy.of_grant(grant)) {
        Ok(None) if negotiated.client_id.starts_with(tenant::PREFIX) => Err(invalid_id(
            "client IDs that begin with $tenant/ are reserved for tenants",
        )),
        Ok(None) => Ok(()),
        Ok(Some(name))
            if tenant::client_id(name, &negotiated.client_id).len() > usize::from(u16::MAX) =>
        {
            Err(invalid_id(
                "the client ID exceeds 65,535 bytes together with the name of its tenant",
            ))
        }
        Ok(Some(name)) => {
            negotiated.enter_tenant(name);
            Ok(())
        }
        Err(error @ TenantError::NotConfigured(_)) => {
            let failure = Failure::new(ReasonCode::NotAuthorized, error.to_string());
            Err(Refusal::new(negotiated, failure))
        }
        Err(error) => {
            let failure = Failure::new(ReasonCode::NotAuthorized, "the client fits no tenant");
            Err(Refusal {
                details: Some(error.to_string()),
                ..Refusal::new(negotiated, failure)
            })
        }
    }
}

/// Counts a connection towards the quotas of the tenant `name`. If `is_moving` is set, the connection continues from another
/// node, and is never refused.
pub(super) async fn admit(
    worker: &Worker,
    limits: &ConnectionLimits,
    name: &str,
    client: &Negotiated,
    is_moving: bool,
) -> Result<TenantSlot, Failure> {
    let quotas = limits
        .quotas
        .get(name)
        .filter(|_| !is_moving)
        .copied()
        .unwrap_or_default();
    let account = worker.router.tenants().account(name);
    let adds_session = || {
        let session = worker.router.session(&client.client_id);
        client.session_expiry > 0 && !session.is_some_and(|it| it.is_persistent())
    };
    if quotas.sessions.is_some() && adds_session() {
        wait_for_usage_reports(worker).await?;
    }
    let mut cause = "";
    for _ in 0..SLOT_ATTEMPTS {
        let session = worker.router.session(&client.client_id);
        let sessions = account.sessions.get() + account.remote().sessions;
        let is_takeover = session.is_some_and(|it| it.is_connected());
        if quotas.sessions.is_some_and(|limit| sessions >= limit) && adds_session() {
            cause = "the tenant has reached its max_sessions";
        } else if let Some(slot) = TenantSlot::try_reserve_tenant_connection(
            &account,
            worker.budget_of(name),
            quotas.connections.filter(|_| !is_takeover),
        ) {
            return Ok(slot);
        } else {
            cause = "the tenant has reached its max_connections";
        }
        sleep(SLOT_INTERVAL).await;
    }
    account.refused_connections.add(1);
    Err(Failure {
        is_public: true,
        ..Failure::new(ReasonCode::QuotaExceeded, cause)
    })
}

/// Waits briefly until this node knows how many sessions the tenants have on other nodes.
async fn wait_for_usage_reports(worker: &Worker) -> Result<(), Failure> {
    for _ in 0..REPORT_ATTEMPTS {
        if !worker.router.tenants().awaits_reports() {
            return Ok(());
        }
        sleep(SLOT_INTERVAL).await;
    }
    let cause =
        "cannot check the tenant's max_sessions while the sessions of a node are unavailable";
    Err(Failure::new(ReasonCode::ServerUnavailable, cause))
}

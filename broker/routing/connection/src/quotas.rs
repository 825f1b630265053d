//! Quotas of tenants.

use std::rc::Rc;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_router::TenantAccount;
use dunlin_router::admission::{ResourceShortageDecisionInputs, Shortage, Verdict, decide};

use crate::rate::RateLimit;
use crate::worker::budget::WorkBudget;

/// Limits for all clients of a tenant together. Rate limits apply to each node, and the other limits to the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantQuotas {
    pub connections: Option<u64>,
    /// Maximum number of persistent sessions.
    pub sessions: Option<u64>,
    /// Limits for messages and for bytes.
    pub rates: [Option<RateLimit>; 2],
}

/// Connection that counts towards the quota of its tenant until this is dropped.
pub(crate) struct TenantSlot {
    pub account: Arc<TenantAccount>,
    /// The tenant's share of the worker's time.
    pub budget: Rc<WorkBudget>,
}

impl TenantSlot {
    /// Returns a slot, unless the cluster has `limit` connections of the tenant.
    pub fn try_reserve_tenant_connection(
        account: &Arc<TenantAccount>,
        budget: Rc<WorkBudget>,
        limit: Option<u64>,
    ) -> Option<Self> {
        let limit = limit
            .unwrap_or(u64::MAX)
            .saturating_sub(account.remote().connections);
        (account.connections.increment_up_to(limit)).then(|| TenantSlot {
            account: account.clone(),
            budget,
        })
    }
}

impl Drop for TenantSlot {
    fn drop(&mut self) {
        self.account.connections.subtract(1);
    }
}

/// Returns whether a message is refused because it may need storage, and its tenant has reached its quota.
#[inline]
pub fn exceeds_tenant_quota(
    account: &TenantAccount,
    qos: Qos,
    retain: bool,
    payload: &[u8],
) -> bool {
    // Clearing a retained message frees space.
    let may_take_space = if retain {
        !payload.is_empty()
    } else {
        qos != Qos::AtMostOnce
    };
    let case = ResourceShortageDecisionInputs::of_client(Shortage::Tenant, may_take_space);
    decide(case) == Verdict::Refuse && account.is_full()
}

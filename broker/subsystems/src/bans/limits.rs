//! Limits of manual bans. Tenants have their own, so that they cannot keep the operator from banning.

use dunlin_connection::{Ban, BanTarget, MAX_BANS};

const MAX_OF_OPERATOR: usize = 10_000;
const MAX_OF_ALL_TENANTS: usize = MAX_BANS - MAX_OF_OPERATOR;
const MAX_PER_TENANT: usize = 500;
/// Size of value and reason for which a ban counts once. This bounds the size of the catalog.
const UNIT_BYTES: usize = 512;

/// Limit that a new ban would exceed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BanLimit {
    #[error("limit of {MAX_OF_OPERATOR} manual bans reached: lift some first")]
    Operator,
    #[error("limit of {MAX_PER_TENANT} bans per tenant reached: lift some first")]
    Tenant,
    #[error(
        "limit of {MAX_OF_ALL_TENANTS} bans for all tenants reached: lift some first, or ask the operator"
    )]
    AllTenants,
}

/// Checks that there is room for `ban` next to the `active` ones.
pub(super) fn check(
    active: &[(BanTarget, Ban)],
    target: &BanTarget,
    ban: &Ban,
) -> Result<(), BanLimit> {
    let mut own = weight(target, ban);
    let mut of_other_tenants = 0;
    for (other, known) in active {
        if other == target || known.operator.is_none() {
            continue;
        }
        if known.tenant == ban.tenant {
            own += weight(other, known);
        } else if known.tenant.is_some() {
            of_other_tenants += weight(other, known);
        }
    }
    match ban.tenant {
        None if own > MAX_OF_OPERATOR => Err(BanLimit::Operator),
        Some(_) if own > MAX_PER_TENANT => Err(BanLimit::Tenant),
        Some(_) if own + of_other_tenants > MAX_OF_ALL_TENANTS => Err(BanLimit::AllTenants),
        _ => Ok(()),
    }
}

fn weight(target: &BanTarget, ban: &Ban) -> usize {
    (target.to_string().len() + ban.reason.len()).div_ceil(UNIT_BYTES)
}

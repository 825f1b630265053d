//! Limits of manual bans. Tenants have their own, so that they cannot keep the operator from banning.

use dunlin_connection::{Ban, BanList, BanTarget, MAX_BANS};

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

/// Checks that there is room for `ban` next to the active ones in `table`.
pub(super) fn check(table: &BanList, target: &BanTarget, ban: &Ban) -> Result<(), BanLimit> {
    let mut own = weight(target, ban);
    let mut of_other_tenants = 0;
    table.for_each_active(ban.updated_at, |other, known| {
        if other == target || known.operator.is_none() {
            return;
        }
        if known.tenant == ban.tenant {
            own += weight(other, known);
        } else if known.tenant.is_some() {
            of_other_tenants += weight(other, known);
        }
    });
    match ban.tenant {
        None if own > MAX_OF_OPERATOR => Err(BanLimit::Operator),
        Some(_) if own > MAX_PER_TENANT => Err(BanLimit::Tenant),
        Some(_) if own + of_other_tenants > MAX_OF_ALL_TENANTS => Err(BanLimit::AllTenants),
        _ => Ok(()),
    }
}

fn weight(target: &BanTarget, ban: &Ban) -> usize {
    let value_bytes = match target {
        BanTarget::Client(name) | BanTarget::User(name) => name.len(),
        BanTarget::Address(_) | BanTarget::Device(..) => target.to_string().len(),
        BanTarget::Filter(filter) => filter.as_str().len(),
    };
    (value_bytes + ban.reason.len()).div_ceil(UNIT_BYTES)
}

#[cfg(test)]
mod tests {
    use dunlin_time::WallTime;

    use super::*;

    #[test]
    fn only_other_active_bans_count_towards_a_limit() {
        let client = |number: usize| BanTarget::Client(number.to_string().into());
        let ban = Ban {
            until: None,
            reason: String::new(),
            operator: Some("ada".into()),
            tenant: Some("acme".into()),
            updated_at: WallTime(5),
            version: 5,
        };
        let table = BanList::default();
        for number in 0..MAX_PER_TENANT {
            table.restore(client(number), ban.clone());
        }
        let new = client(MAX_PER_TENANT);
        assert_eq!(check(&table, &new, &ban), Err(BanLimit::Tenant));
        assert_eq!(check(&table, &client(0), &ban), Ok(()));
        assert!(table.lift(&client(0), WallTime(5), 6));
        assert_eq!(check(&table, &new, &ban), Ok(()));
    }
}

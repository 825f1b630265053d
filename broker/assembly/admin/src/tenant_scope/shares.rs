//! Parts of the broker's fixed limits that the callers of tenants may use. The rest stays available to the operator.

use dunlin_api::ErrorCode;
use parking_lot::Mutex;

use crate::http::reply::{self, Answer};

/// Long-lasting requests of one kind. One tenant may use an eighth of their limit, and all tenants three quarters.
pub struct Slots {
    what: &'static str,
    limit: usize,
    /// Tenant of each slot that is in use.
    holders: Mutex<Vec<String>>,
}

/// Request that counts towards the share of its tenant until this is dropped.
pub struct Slot {
    slots: &'static Slots,
    tenant: String,
}

impl Slots {
    /// Creates the slots for requests of which all callers together may have `limit`. `what` is a plural noun.
    pub const fn new(what: &'static str, limit: usize) -> Self {
        Slots {
            what,
            limit,
            holders: Mutex::new(Vec::new()),
        }
    }

    /// Takes a slot for a caller of `tenant`. Callers without a tenant need none.
    pub fn take(&'static self, tenant: Option<&str>) -> Answer<Option<Slot>> {
        let Some(tenant) = tenant else {
            return Ok(None);
        };
        let mut holders = self.holders.lock();
        let own = holders.iter().filter(|holder| *holder == tenant).count();
        if own >= self.limit / 8 || holders.len() >= self.limit * 3 / 4 {
            let what = format!(
                "the tenant {tenant} has {own} {} on this node, and cannot have more now: try again later",
                self.what
            );
            return Err(reply::error(ErrorCode::RateLimited, &what));
        }
        holders.push(tenant.into());
        Ok(Some(Slot {
            slots: self,
            tenant: tenant.into(),
        }))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut holders = self.slots.holders.lock();
        if let Some(index) = holders.iter().position(|holder| *holder == self.tenant) {
            holders.swap_remove(index);
        }
    }
}

/// Checks a change after which a tenant has `own` managed objects, and the broker `total`. A tenant may use a tenth of
/// the broker's `limit`, and the last tenth is reserved for the operator.
pub fn check_objects(what: &str, own: usize, total: usize, limit: usize) -> Result<(), String> {
    let share = limit / 10;
    if own > share {
        Err(format!(
            "limit of {share} {what} for a tenant reached: delete some, or let the broker's operator add more"
        ))
    } else if total > limit - share {
        Err(format!("only the broker's operator can add more {what}"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_leave_slots_for_each_other_and_for_the_operator() {
        static SLOTS: Slots = Slots::new("streams", 8);
        let taken = ["a", "a", "b", "c", "d", "e", "f", "g"].map(|name| SLOTS.take(Some(name)));
        assert_eq!(
            taken.each_ref().map(Result::is_ok),
            [true, false, true, true, true, true, true, false]
        );
        assert!(SLOTS.take(None).is_ok());
        drop(taken);
        assert!(SLOTS.take(Some("a")).is_ok());
    }

    #[test]
    fn tenants_leave_objects_for_each_other_and_for_the_operator() {
        assert!(check_objects("users", 10, 90, 100).is_ok());
        assert!(check_objects("users", 11, 11, 100).is_err());
        assert!(check_objects("users", 1, 91, 100).is_err());
    }
}

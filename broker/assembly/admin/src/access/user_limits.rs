//! Limits for new managed users: their number, the share of a tenant, and the memory of this node.

use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{MAX_USERS, MAX_USERS_PER_IMPORT};
use dunlin_config::wiring;
use dunlin_os::blocking::in_background;

use crate::call::Call;
use crate::tenant_scope::{OwnUsers, shares};

/// Number of users that are allowed whatever `limits.memory` says.
const GUARANTEED_USERS: usize = 25_000;
/// Memory for one user from which the shares of tenants follow. With the longest names and hashes, a tenant takes three
/// times its share.
const SHARE_BYTES_PER_USER: u64 = 400;

/// Limits for the users that one request adds.
pub struct UserLimits {
    /// Number of users outside the caller's tenant. `None` if the caller has no tenant.
    foreign_users: Option<usize>,
    memory_bytes: Option<u64>,
}

impl UserLimits {
    /// Prepares the checks for a change of `base` that adds at most `max_added` users.
    pub async fn of(call: &Call, base: &Catalog, max_added: usize) -> Self {
        let total = base.user_count();
        let mut foreign_users = call.caller.tenant.is_some().then_some(0);
        let running = call.admin.config.running();
        let memory_bytes = wiring::effective_limits(&running.current.config).memory_bytes;
        // Counting the tenant's users reads all names, and is needless while all users together fit into its share,
        // even if another import comes first.
        if foreign_users.is_some()
            && total + max_added + MAX_USERS_PER_IMPORT > shared_users(memory_bytes) / 10
        {
            foreign_users = Some(total - count_own_users(call, base).await);
        }
        UserLimits {
            foreign_users,
            memory_bytes,
        }
    }

    /// Checks whether the caller may add `added` users, each with a [size](stored_bytes) of `bytes_each`.
    pub fn check(&self, base: &Catalog, added: usize, bytes_each: usize) -> Result<(), String> {
        if added == 0 {
            return Ok(());
        }
        let total = base.user_count().saturating_add(added);
        if let Some(foreign) = self.foreign_users {
            let own = total.saturating_sub(foreign);
            shares::check_objects("managed users", own, total, shared_users(self.memory_bytes))?;
        }
        if total > MAX_USERS {
            return Err(format!(
                "limit of {MAX_USERS} managed users reached: delete some, or use a plugin for logins"
            ));
        }
        let stored = base.entries.bytes() as u64 + added as u64 * bytes_each as u64;
        // The tree of the entries adds 15 %, and the other half of the memory is for clients and messages.
        let needed = 2 * (stored + stored * 15 / 100);
        match self.memory_bytes {
            _ if total <= GUARANTEED_USERS => Ok(()),
            Some(limit) if needed > limit && self.foreign_users.is_some() => {
                Err("only the broker's operator can add more managed users".into())
            }
            Some(limit) if needed > limit => Err(format!(
                "{total} managed users would take more than half of limits.memory: raise it to at least {} MiB on \
                 each node, or delete users",
                needed.div_ceil(1 << 20)
            )),
            _ => Ok(()),
        }
    }
}

/// Returns the number of users of which each tenant gets a share.
fn shared_users(memory_bytes: Option<u64>) -> usize {
    let fitting = memory_bytes.map_or(u64::MAX, |bytes| bytes / 2 / SHARE_BYTES_PER_USER);
    fitting.clamp(GUARANTEED_USERS as u64, MAX_USERS as u64) as usize
}

/// Returns the size of a user in the catalog, which has its name in two keys.
pub fn stored_bytes(name: &str, hash: &str) -> usize {
    2 * name.len() + hash.len() + "user/generation/1000".len()
}

/// Returns the number of users that the caller may see. Reads the names on another thread, because there can be millions.
pub async fn count_own_users(call: &Call, catalog: &Catalog) -> usize {
    let own = OwnUsers::of(call);
    if !own.is_limited() {
        return catalog.user_count();
    }
    let catalog = catalog.clone();
    let count = move || {
        catalog
            .user_names()
            .filter(|name| own.contains(name))
            .count()
    };
    in_background(count).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_users_need_memory() {
        let check = |mebibytes: u64, added: usize| {
            let limits = UserLimits {
                foreign_users: None,
                memory_bytes: Some(mebibytes << 20),
            };
            limits.check(&Catalog::default(), added, 200)
        };
        assert_eq!(check(1, GUARANTEED_USERS), Ok(()));
        assert!(check(438, 1_000_000).unwrap_err().contains("439 MiB"));
        assert_eq!(check(439, 1_000_000), Ok(()));
        assert!(check(9_999, MAX_USERS + 1).is_err());
    }

    #[test]
    fn a_tenant_gets_a_share_of_the_memory() {
        let limits = UserLimits {
            foreign_users: Some(0),
            memory_bytes: Some(128 << 20),
        };
        assert_eq!(limits.check(&Catalog::default(), 16_777, 1_044), Ok(()));
        assert!(limits.check(&Catalog::default(), 16_778, 100).is_err());
    }
}

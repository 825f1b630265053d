//! Limits for new managed users: their number, the share of a tenant, and the memory of this node.

use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{MAX_USERS, MAX_USERS_PER_IMPORT};
use dunlin_config::wiring;
use dunlin_os::blocking::in_background;

use crate::call::Call;
use crate::tenant_scope::{OwnUsers, shares};

/// Number of users that are allowed whatever `limits.memory` says.
const GUARANTEED_USERS: usize = 25_000;
/// Memory for one user from which the shares of tenants follow. With the longest names, hashes and attributes, a tenant
/// takes six times its share.
const SHARE_BYTES_PER_USER: u64 = 400;
/// Memory of a cluster node without users and clients, including the recent entries of the metadata log.
const IDLE_NODE_BYTES: u64 = 60 << 20;

/// Limits for the users that one request adds.
pub struct UserLimits {
    /// Number of users outside the caller's tenant. `None` if the caller has no tenant.
    foreign_users: Option<usize>,
    memory: Memory,
}

/// Memory of this node. Half of it must remain for clients and messages, also during a failover.
#[derive(Clone, Copy)]
struct Memory {
    /// Value of `limits.memory`.
    limit_bytes: Option<u64>,
    /// Memory that counts towards the first half, even without a catalog.
    idle_bytes: u64,
    /// Number of processes that have the catalog, and share the limit.
    copies: u64,
}

impl UserLimits {
    /// Prepares the checks for a change of `base` that adds at most `max_added` users.
    pub async fn of(call: &Call, base: &Catalog, max_added: usize) -> Self {
        let total = base.user_count();
        let mut foreign_users = call.caller.tenant.is_some().then_some(0);
        let running = call.admin.config.running();
        let memory_bytes = wiring::effective_limits(&running.current.config).memory_bytes;
        let memory = Memory::new(memory_bytes, call.admin.router.cluster().is_some());
        // Counting the tenant's users reads all names, and is needless while all users together fit into its share,
        // even if another import comes first.
        if foreign_users.is_some()
            && total + max_added + MAX_USERS_PER_IMPORT > memory.shared_users() / 10
        {
            foreign_users = Some(total - count_own_users(call, base).await);
        }
        UserLimits {
            foreign_users,
            memory,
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
            shares::check_objects("managed users", own, total, self.memory.shared_users())?;
        }
        if total > MAX_USERS {
            return Err(format!(
                "limit of {MAX_USERS} managed users reached: delete some, or use a plugin for logins"
            ));
        }
        self.check_memory(base, added, added.saturating_mul(bytes_each))
    }

    /// Checks whether the catalog may grow by `added` users, and by `bytes` for these or for attributes.
    pub fn check_memory(&self, base: &Catalog, added: usize, bytes: usize) -> Result<(), String> {
        let total = base.user_count().saturating_add(added);
        let stored = base.entries.bytes() as u64 + bytes as u64;
        let needed = self.memory.needed_limit_bytes(stored);
        match self.memory.limit_bytes {
            _ if total <= GUARANTEED_USERS => Ok(()),
            Some(limit) if needed > limit && self.foreign_users.is_some() => {
                Err("only the broker's operator can add more managed users or attributes".into())
            }
            Some(limit) if needed > limit => Err(format!(
                "{total} managed users would leave less than half of limits.memory for clients: raise it to at \
                 least {} MiB on each node, or delete users",
                needed.div_ceil(1 << 20)
            )),
            _ => Ok(()),
        }
    }
}

impl Memory {
    fn new(limit_bytes: Option<u64>, is_clustered: bool) -> Self {
        Memory {
            limit_bytes,
            idle_bytes: if is_clustered { IDLE_NODE_BYTES } else { 0 },
            // A failover instance has its own copy.
            copies: if is_clustered { 2 } else { 1 },
        }
    }

    /// Returns the lowest `limits.memory` for a catalog whose entries have this size.
    fn needed_limit_bytes(self, stored_bytes: u64) -> u64 {
        // The tree of the entries adds 15 %.
        let copy_bytes = stored_bytes + stored_bytes * 15 / 100;
        2 * (self.idle_bytes + self.copies * copy_bytes)
    }

    /// Returns the number of users of which each tenant gets a share.
    fn shared_users(self) -> usize {
        let Some(limit_bytes) = self.limit_bytes else {
            return MAX_USERS;
        };
        let copy_bytes = (limit_bytes / 2).saturating_sub(self.idle_bytes) / self.copies;
        let fitting = copy_bytes / SHARE_BYTES_PER_USER;
        fitting.clamp(GUARANTEED_USERS as u64, MAX_USERS as u64) as usize
    }
}

/// Returns the size of a user without its profile in the catalog, which has its name in two keys.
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
                memory: Memory::new(Some(mebibytes << 20), false),
            };
            limits.check(&Catalog::default(), added, 200)
        };
        assert_eq!(check(1, GUARANTEED_USERS), Ok(()));
        assert!(check(438, 1_000_000).unwrap_err().contains("439 MiB"));
        assert_eq!(check(439, 1_000_000), Ok(()));
        assert!(check(9_999, MAX_USERS + 1).is_err());
    }

    #[test]
    fn a_node_keeps_half_of_its_memory_during_a_failover() {
        let check = |mebibytes: u64, added: usize| {
            let limits = UserLimits {
                foreign_users: None,
                memory: Memory::new(Some(mebibytes << 20), true),
            };
            limits.check(&Catalog::default(), added, 154)
        };
        assert_eq!(check(64, GUARANTEED_USERS), Ok(()));
        assert_eq!(check(256, 200_000), Ok(()));
        assert!(check(256, 220_000).is_err());
        assert!(check(795, 1_000_000).unwrap_err().contains("796 MiB"));
        assert_eq!(check(796, 1_000_000), Ok(()));
    }

    #[test]
    fn a_tenant_gets_a_share_of_the_memory() {
        let limits = UserLimits {
            foreign_users: Some(0),
            memory: Memory::new(Some(128 << 20), false),
        };
        assert_eq!(limits.check(&Catalog::default(), 16_777, 1_044), Ok(()));
        assert!(limits.check(&Catalog::default(), 16_778, 100).is_err());
    }
}

//! Warns of rules and bans that miss a tenant's user, because they say `USER` instead of `USER@TENANT`.

use std::collections::HashSet;

use dunlin_auth::AccessPolicy;
use dunlin_time::WallTime;
use parking_lot::Mutex;

use super::bans::{BanList, BanTarget};

/// Maximum number of warnings per process about rules or bans that name a tenant's user without `@TENANT`.
const MAX_WARNINGS: usize = 100;

/// Full names of the users that were logged, each with the kind of warning. Each warning is logged only once, because the
/// short name may correctly refer to a user outside the tenants.
#[derive(Debug, Default)]
pub(super) struct ShortNames(Mutex<HashSet<(&'static str, String)>>);

impl ShortNames {
    pub fn check(
        &self,
        access: &AccessPolicy,
        bans: &BanList,
        tenant: &str,
        user: &str,
        now: WallTime,
    ) {
        let full_name = access.tenancy().full_name(Some(tenant), user);
        if full_name == user {
            return;
        }
        if access.has_rules_only_for_short_name(user, &full_name) {
            self.warn("rule", user, &full_name);
        }
        let is_banned = |name: &str| bans.reason(|| BanTarget::User(name.into()), now).is_some();
        if is_banned(user) && !is_banned(&full_name) {
            self.warn("ban", user, &full_name);
        }
    }

    fn warn(&self, kind: &'static str, name: &str, full_name: &str) {
        let mut logged = self.0.lock();
        if logged.len() == MAX_WARNINGS || !logged.insert((kind, full_name.into())) {
            return;
        }
        tracing::warn!(
            name,
            full_name,
            "a {kind} does not apply to a tenant's user of the same name; if it should, use the full name USER@TENANT in the {kind}"
        );
        if logged.len() == MAX_WARNINGS {
            tracing::warn!(
                "too many warnings about rules and bans that name a tenant's user without @TENANT, not logging further ones"
            );
        }
    }
}

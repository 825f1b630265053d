//! Warns of rules and bans that miss a tenant's user, because they say `USER` instead of `USER@TENANT`.

use std::collections::HashSet;

use dunlin_auth::AccessPolicy;
use dunlin_time::WallTime;
use parking_lot::Mutex;

use super::bans::{BanList, BanTarget};

/// Maximum number of warnings per process about rules or bans that name a tenant's user without `@TENANT`.
const MAX_WARNINGS: usize = 100;

/// Warnings that were logged about a rule or ban that names a tenant's user as `USER` instead of `USER@TENANT`. Each
/// entry is "rule" or "ban" with the full user name. A warning isn't repeated, because `USER` may be correct: it may
/// mean another user, who belongs to no tenant.
#[derive(Debug, Default)]
pub(super) struct MissingTenantSuffixWarnings(Mutex<HashSet<(&'static str, String)>>);

impl MissingTenantSuffixWarnings {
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
        let is_banned = |name: &str| {
            bans.active_ban_reason(|| BanTarget::User(name.into()), now)
                .is_some()
        };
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
            "a {kind} names a user without @TENANT, so it does not apply to the tenant's user with that name who is \
             connecting; if it should, write the full name USER@TENANT in the {kind}"
        );
        if logged.len() == MAX_WARNINGS {
            tracing::warn!(
                "many rules or bans do not apply to users of tenants because their user names lack @TENANT; further \
                 cases are not logged, so check all rules and bans for such names"
            );
        }
    }
}

//! Manual bans. `ban/DIGEST/PIECE` has a piece of the target and its [`StoredBan`]. `ban-removals` has the versions of
//! removed bans.
//!
//! The catalog has the versions of the latest removals, and the highest of all others, so an outdated copy restores no
//! ban. It also records the last version that has changed more than bans and sign-ins. Later versions recompile
//! nothing, and don't conflict with `?version=`.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_config::Sha256Digest;
use dunlin_connection::{Ban, BanTarget};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::catalog::{BAN, BAN_REMOVALS, Catalog, PROFILE, pieces, prefix_of_pieces};

/// Maximum number of removals whose targets are remembered. They fit into one entry of the metadata log.
const MAX_REMOVALS: usize = 100;
/// Maximum number of changed entries that [`Catalog::attributes_set_since`] examines, and of attributes that it returns.
const MAX_EXAMINED_CHANGES: usize = 1_000;
const MAX_LISTED_ATTRIBUTES: usize = 64;

/// Ban that an operator or a tenant has set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct StoredBan {
    /// See [`Ban::version`].
    pub version: u64,
    pub reason: String,
    pub by: String,
    /// Tenant whose caller has set the ban.
    pub tenant: Option<String>,
    /// Start in milliseconds since 1970, only for display.
    pub since_at: u64,
    /// End in milliseconds since 1970, only for display.
    pub until_at: Option<u64>,
    /// Time that was left when the ban was stored. Each node counts it from the moment at which it learns of the ban.
    pub left_ms: Option<u64>,
}

/// Versions of removed bans, which keep a returning node from storing its outdated copy of such a ban again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Removals {
    /// Versions of the latest removals, by the checksum of the target.
    latest: BTreeMap<u32, u64>,
    /// Highest version of all other removals.
    earlier: u64,
}

impl Catalog {
    pub fn ban(&self, target: &BanTarget) -> Option<StoredBan> {
        let (_, ban) = self.ban_at(&prefix_of(&name_of(target)))?;
        Some(ban)
    }

    /// Returns the targets whose bans were set or removed since `older`, except those of kinds that only later releases
    /// know.
    pub fn bans_changed_since(&self, older: &Catalog) -> Vec<BanTarget> {
        let keys = self
            .entries
            .changes_since(&older.entries)
            .map(|(key, _)| key);
        let prefixes = BTreeSet::from_iter(
            keys.filter(|key| key.starts_with(BAN))
                .map(prefix_of_pieces),
        );
        let target = |prefix| {
            let (name, _) = self.ban_at(prefix).or_else(|| older.ban_at(prefix))?;
            let (kind, value) = name.split_once('/')?;
            BanTarget::parse(kind, value).ok()
        };
        prefixes.into_iter().filter_map(target).collect()
    }

    /// Returns the names and values of the attributes that existing users have got since `older`, because a ban may now
    /// apply to their clients. Returns `None` if the change is too large to tell.
    pub fn attributes_set_since(&self, older: &Catalog) -> Option<Vec<(&str, &str)>> {
        let mut attributes = BTreeSet::new();
        for (count, (key, _)) in self.entries.changes_since(&older.entries).enumerate() {
            if let Some(user) = key.strip_prefix(PROFILE)
                && older.has_user(user)
            {
                let before = older.profile(user).attributes;
                let current = self.profile(user).attributes.iter();
                attributes.extend(current.filter(|&(name, value)| before.get(name) != Some(value)));
            }
            if count == MAX_EXAMINED_CHANGES || attributes.len() > MAX_LISTED_ATTRIBUTES {
                return None;
            }
        }
        Some(Vec::from_iter(attributes))
    }

    /// Returns whether a node's entry for `target` is a manual change that has yet to be stored.
    pub fn is_ban_pending(&self, target: &BanTarget, ban: &Ban) -> bool {
        if ban.operator.is_none() {
            return false;
        }
        if let Some(stored) = self.ban(target) {
            let may_replace = ban.tenant.is_none() || ban.tenant == stored.tenant;
            return may_replace && ban.version > stored.version;
        }
        let Removals { latest, earlier } = self.ban_removals();
        ban.version > latest.get(&checksum(target)).copied().unwrap_or(earlier)
    }

    /// Returns a version for a new change of `target`, which is higher than the stored ones even if `date_ms` is wrong.
    pub fn next_ban_version(&self, target: &BanTarget, date_ms: u64) -> u64 {
        let stored = self.ban(target).map_or(0, |ban| ban.version);
        let highest = self
            .ban_removals()
            .latest
            .into_values()
            .fold(stored, u64::max);
        date_ms.max(highest.saturating_add(1))
    }

    pub fn set_ban(&mut self, target: &BanTarget, ban: &StoredBan) {
        self.set_ban_by_name(&name_of(target), ban);
    }

    /// Removes a ban, and makes all changes of its target up to `version` outdated.
    pub fn remove_ban(&mut self, target: &BanTarget, version: u64) {
        self.replace_within(&prefix_of(&name_of(target)), BTreeMap::new());
        let mut removals = self.ban_removals();
        let Removals { latest, earlier } = &mut removals;
        let known = latest.entry(checksum(target)).or_insert(*earlier);
        *known = version.max(*known);
        if latest.len() > MAX_REMOVALS
            && let Some((&oldest, &version)) = latest.iter().min_by_key(|(_, version)| **version)
        {
            latest.remove(&oldest);
            *earlier = version;
        }
        self.write(BAN_REMOVALS, &removals);
    }

    /// Returns all bans by `KIND/VALUE`.
    pub(crate) fn bans_by_name(&self) -> BTreeMap<String, StoredBan> {
        let entries = self.entries.range(self.entries.positions_within(BAN));
        // A ban has an entry for each piece, and is parsed only once.
        let prefixes = BTreeSet::from_iter(entries.map(|(key, _)| prefix_of_pieces(key)));
        let bans = prefixes
            .into_iter()
            .filter_map(|prefix| self.ban_at(prefix));
        bans.collect()
    }

    pub(crate) fn set_ban_by_name(&mut self, name: &str, ban: &StoredBan) {
        self.replace_within(&prefix_of(name), pieces(&(name, ban)));
    }

    pub(crate) fn ban_removals(&self) -> Removals {
        self.read(BAN_REMOVALS).unwrap_or_default()
    }

    fn ban_at(&self, prefix: &str) -> Option<(String, StoredBan)> {
        serde_json::from_str(&self.join_pieces(prefix)).ok()
    }
}

fn name_of(target: &BanTarget) -> String {
    format!("{}/{target}", target.kind())
}

fn prefix_of(name: &str) -> String {
    let digest = Sha256Digest(Sha256::digest(name).into());
    format!("{BAN}{digest}/")
}

fn checksum(target: &BanTarget) -> u32 {
    crc32fast::hash(name_of(target).as_bytes())
}

#[cfg(test)]
mod tests {
    use dunlin_time::WallTime;

    use super::*;

    fn client(number: u64) -> BanTarget {
        BanTarget::Client(number.to_string().into())
    }

    fn ban(version: u64, tenant: Option<&str>) -> Ban {
        Ban {
            until: None,
            reason: String::new(),
            operator: Some("ada".into()),
            tenant: tenant.map(Into::into),
            updated_at: WallTime(0),
            version,
        }
    }

    #[test]
    fn removed_bans_stay_outdated_within_one_entry() {
        let mut bans = Catalog::default();
        let versions = u64::MAX - 500..u64::MAX - 1;
        bans.remove_ban(&client(0), versions.start);
        assert!(bans.is_ban_pending(&client(1), &ban(1, None)));
        for version in versions.clone() {
            bans.remove_ban(&client(version), version);
        }
        for version in versions {
            let target = client(version);
            assert!(!bans.is_ban_pending(&target, &ban(version, None)));
            assert!(bans.is_ban_pending(&target, &ban(bans.next_ban_version(&target, 0), None)));
        }
        assert!(bans.entries.bytes() <= 4_096);
    }

    #[test]
    fn a_later_change_of_a_tenant_does_not_replace_a_ban_of_the_operator() {
        let mut bans = Catalog::default();
        bans.set_ban(&client(1), &StoredBan::default());
        assert!(bans.is_ban_pending(&client(1), &ban(1, None)));
        assert!(!bans.is_ban_pending(&client(1), &ban(1, Some("acme"))));
    }

    #[test]
    fn a_ban_by_filter_keeps_its_name_in_the_file() {
        let text = "tenant=acme&client_id=$tenant/acme/*&property=fw=1.2";
        let target = BanTarget::parse("filter", text).unwrap();
        let mut bans = Catalog::default();
        bans.set_ban(&target, &StoredBan::default());
        let mut file = Vec::new();
        crate::json::write(&bans, &mut file).unwrap();
        assert!(String::from_utf8_lossy(&file).contains(&format!("\"filter/{text}\"")));
        let read = crate::json::read(&mut &file[..]).unwrap();
        assert_eq!(read.bans_changed_since(&Catalog::default()), [target]);
    }

    #[test]
    fn only_new_attributes_of_existing_users_can_ban_clients() {
        let mut older = Catalog::default();
        older.entries.set("user/ada", "hash");
        older.entries.set("profile/ada", ",,\tfw=1\tsite=north");
        let mut newer = older.clone();
        newer.entries.set("profile/ada", ",,\tfw=2\tsite=north");
        newer.entries.set("user/eve", "hash");
        newer.entries.set("profile/eve", ",,\tfw=3");
        assert_eq!(newer.attributes_set_since(&older), Some(vec![("fw", "2")]));
        for number in 0..MAX_EXAMINED_CHANGES {
            newer.entries.set(&format!("generation/{number}"), "1");
        }
        assert_eq!(newer.attributes_set_since(&older), None);
    }

    /// Release 0.5.0 has accepted such a reason. Parsing the ban once for each piece would take 4 GB.
    #[test]
    fn a_stored_ban_with_a_long_reason_survives_its_file() {
        let long = StoredBan {
            reason: "x".repeat(4_000_000),
            ..StoredBan::default()
        };
        let mut bans = Catalog::default();
        bans.set_ban(&client(1), &long);
        let mut file = Vec::new();
        crate::json::write(&bans, &mut file).unwrap();
        let read = crate::json::read(&mut &file[..]).unwrap();
        assert_eq!(read.problems().count(), 0);
        assert!(read.ban(&client(1)) == Some(long));
    }
}

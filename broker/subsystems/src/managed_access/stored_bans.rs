//! Manual bans in the managed document, and their form in the metadata log.

use std::collections::BTreeMap;

use dunlin_config::Sha256Digest;
use dunlin_connection::{Ban, BanTarget};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Prefix of the keys in the metadata log. The digest of the target and the number of the piece follow.
pub(super) const PREFIX: &str = "ban/";
/// Key of the [`Removals`] in the metadata log.
pub(super) const REMOVALS_KEY: &str = "ban-removals";
/// Size of the pieces into which a ban is split, because an entry of the metadata log holds 4,096 bytes.
const PIECE_BYTES: usize = 4_000;
/// Maximum number of removals whose targets are remembered. They fit into one entry of the metadata log.
const MAX_REMOVALS: usize = 100;

/// Bans that operators and tenants have set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct StoredBans {
    /// Bans by `KIND/VALUE`.
    pub(super) active: BTreeMap<String, StoredBan>,
    pub(super) removals: Removals,
}

/// One ban in the managed document.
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
pub(super) struct Removals {
    /// Versions of the latest removals, by the checksum of the target.
    latest: BTreeMap<u32, u64>,
    /// Highest version of all other removals.
    earlier: u64,
}

impl StoredBans {
    /// Returns whether no ban was ever stored.
    pub fn is_unused(&self) -> bool {
        *self == StoredBans::default()
    }

    pub fn get(&self, target: &BanTarget) -> Option<&StoredBan> {
        self.active.get(&key_of(target))
    }

    /// Returns the bans that `older` lacks, except those of kinds that only later releases know.
    pub fn since(&self, older: &StoredBans) -> Vec<(BanTarget, &StoredBan)> {
        let changed = self
            .active
            .iter()
            .filter(|(key, ban)| older.active.get(*key) != Some(*ban));
        changed
            .filter_map(|(key, ban)| Some((parse_key(key)?, ban)))
            .collect()
    }

    /// Returns whether a node's entry for `target` is a manual change that has yet to be stored.
    pub fn is_pending(&self, target: &BanTarget, ban: &Ban) -> bool {
        if ban.operator.is_none() {
            return false;
        }
        if let Some(stored) = self.get(target) {
            let may_replace = ban.tenant.is_none() || ban.tenant == stored.tenant;
            return may_replace && ban.version > stored.version;
        }
        let removed = self.removals.latest.get(&checksum(target));
        ban.version > removed.copied().unwrap_or(self.removals.earlier)
    }

    /// Returns a version for a new change of `target`, which is higher than the stored ones even if `date_ms` is wrong.
    pub fn next_version(&self, target: &BanTarget, date_ms: u64) -> u64 {
        let stored = self.get(target).map_or(0, |ban| ban.version);
        let highest = self
            .removals
            .latest
            .values()
            .copied()
            .fold(stored, u64::max);
        date_ms.max(highest.saturating_add(1))
    }

    pub fn insert(&mut self, target: &BanTarget, ban: StoredBan) {
        self.active.insert(key_of(target), ban);
    }

    /// Removes a ban, and makes all changes of its target up to `version` outdated.
    pub fn remove(&mut self, target: &BanTarget, version: u64) {
        self.active.remove(&key_of(target));
        let Removals { latest, earlier } = &mut self.removals;
        let known = latest.entry(checksum(target)).or_insert(*earlier);
        *known = version.max(*known);
        if latest.len() > MAX_REMOVALS
            && let Some((&oldest, &version)) = latest.iter().min_by_key(|(_, version)| **version)
        {
            latest.remove(&oldest);
            *earlier = version;
        }
    }
}

/// Returns the entries of a ban for the metadata log. Their keys sort like the pieces.
pub(super) fn entries(key: &str, ban: Option<&StoredBan>) -> BTreeMap<String, String> {
    let mut entries = BTreeMap::new();
    let Some(ban) = ban else { return entries };
    let digest = Sha256Digest(Sha256::digest(key).into());
    let text = serde_json::to_string(&(key, ban)).expect("strings and numbers are valid JSON");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
        entries.insert(
            format!("{PREFIX}{digest}/{:04x}", entries.len()),
            piece.to_owned(),
        );
        rest = after;
    }
    entries
}

/// Parses the joined values of the [`entries`] of all bans.
pub(super) fn decode(text: &str) -> serde_json::Result<BTreeMap<String, StoredBan>> {
    serde_json::Deserializer::from_str(text)
        .into_iter::<(String, StoredBan)>()
        .collect()
}

fn key_of(target: &BanTarget) -> String {
    format!("{}/{target}", target.kind())
}

fn parse_key(key: &str) -> Option<BanTarget> {
    let (kind, value) = key.split_once('/')?;
    BanTarget::parse(kind, value).ok()
}

fn checksum(target: &BanTarget) -> u32 {
    crc32fast::hash(key_of(target).as_bytes())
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
        let mut bans = StoredBans::default();
        let versions = u64::MAX - 500..u64::MAX - 1;
        bans.remove(&client(0), versions.start);
        assert!(bans.is_pending(&client(1), &ban(1, None)));
        for version in versions.clone() {
            bans.remove(&client(version), version);
        }
        for version in versions {
            let target = client(version);
            assert!(!bans.is_pending(&target, &ban(version, None)));
            assert!(bans.is_pending(&target, &ban(bans.next_version(&target, 0), None)));
        }
        assert!(serde_json::to_string(&bans.removals).expect("JSON").len() < PIECE_BYTES);
    }

    #[test]
    fn a_later_change_of_a_tenant_does_not_replace_a_ban_of_the_operator() {
        let mut bans = StoredBans::default();
        bans.insert(&client(1), StoredBan::default());
        assert!(bans.is_pending(&client(1), &ban(1, None)));
        assert!(!bans.is_pending(&client(1), &ban(1, Some("acme"))));
    }
}

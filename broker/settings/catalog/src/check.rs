//! Finds the records that cannot be used.
//!
//! A record that a stricter release finds invalid is logged, and blocks no start and no change, so that it can be
//! deleted. It never widens access: the user can't log in, and the rule allows nothing, or denies all topics if it may
//! be a `deny` rule.
//!
//! An invalid edit of `access.json` stops the start. So does any invalid record in a file without an intact `.copy`,
//! because operators delete the copy when they edit.

use dunlin_auth::PasswordHash;
use dunlin_config::parse_feed;
use serde::de::DeserializeOwned;

use crate::bans::{Removals, StoredBan};
use crate::catalog::{
    BAN_REMOVALS, Catalog, Head, Kind, OLD_PASSWORD, RULE, USER, prefix_of_pieces,
};
use crate::error::InvalidRecord;
use crate::feeds;
use crate::profiles::{Overlap, Profile};
use crate::rules::parse_rule;
use crate::settings::Revision;
use crate::sign_ins::SignIn;
use crate::tokens::TokenRecord;

impl Catalog {
    /// Returns the invalid records.
    pub fn problems(&self) -> impl Iterator<Item = InvalidRecord> {
        self.entries
            .iter()
            .filter_map(|(key, value)| self.check(key, value).err())
    }

    /// Returns the invalid records that `older` lacks. So an invalid record never stands in the way of a change.
    pub fn problems_since<'a>(&'a self, older: &'a Catalog) -> impl Iterator<Item = InvalidRecord> {
        let changes = self.entries.changes_since(&older.entries);
        let added = changes.filter(|(_, value)| !value.is_empty());
        added.filter_map(|(key, value)| self.check(key, value).err())
    }

    fn check(&self, key: &str, value: &str) -> Result<(), InvalidRecord> {
        let unknown = || InvalidRecord::Unknown(key.into());
        let malformed = || InvalidRecord::Malformed(key.into());
        match Kind::of(key) {
            Kind::User => match key.strip_prefix(USER) {
                Some(name) => {
                    let parsed = PasswordHash::parse(value).map(drop);
                    parsed.map_err(|error| InvalidRecord::User(name.into(), error.problem().into()))
                }
                None => parse::<u64>(key, value).map(drop),
            },
            Kind::Profile => Profile::parse(value).map(|_| ()).ok_or_else(malformed),
            // An invalid old hash lets nobody in, and must not stand in the way of a new password.
            Kind::Rotation if key.starts_with(OLD_PASSWORD) => {
                Overlap::parse(value).map(|_| ()).ok_or_else(malformed)
            }
            Kind::Rotation => Ok(()),
            Kind::Rule => {
                let id = key[RULE.len()..].parse().ok().ok_or_else(unknown)?;
                let parsed = parse_rule(&parse(key, value)?).map(drop);
                parsed.map_err(|problem| InvalidRecord::Rule(id, problem))
            }
            Kind::Feed => {
                let id = feeds::parse_key(key).ok_or_else(unknown)?;
                let parsed = parse_feed(&id, &parse(key, value)?).map(drop);
                parsed.map_err(|problem| InvalidRecord::Feed(id, problem))
            }
            Kind::Head => parse::<Head>(key, value).map(drop),
            Kind::Deletion => parse::<u64>(key, value).map(drop),
            Kind::SignIn => parse::<SignIn>(key, value).map(drop),
            Kind::Token => parse::<TokenRecord>(key, value).map(drop),
            Kind::Ban if key == BAN_REMOVALS => parse::<Removals>(key, value).map(drop),
            Kind::Ban => self.check_pieces::<(String, StoredBan)>(key),
            Kind::BridgeId => parse::<String>(key, value).map(drop),
            Kind::Settings => self.check_pieces::<Revision>(key),
            Kind::Tenant => Ok(()),
            Kind::Unknown => Err(unknown()),
        }
    }

    /// Checks a record once, at its first piece.
    fn check_pieces<T: DeserializeOwned>(&self, key: &str) -> Result<(), InvalidRecord> {
        if !key.ends_with("/0000") {
            return Ok(());
        }
        parse::<T>(key, &self.join_pieces(prefix_of_pieces(key))).map(drop)
    }
}

fn parse<T: DeserializeOwned>(key: &str, value: &str) -> Result<T, InvalidRecord> {
    let parsed = serde_json::from_str(value).ok();
    parsed.ok_or_else(|| InvalidRecord::Malformed(key.into()))
}

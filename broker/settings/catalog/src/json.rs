//! The content of `access.json`. Users are streamed, so that a large file takes no more memory than its catalog.

mod syntax;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, ErrorKind, Write};

use dunlin_entries::{Changes, Entries};
use serde::de::{self, DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::syntax::is_json;
use crate::bans::{Removals, StoredBan};
use crate::catalog::{
    BAN_REMOVALS, Catalog, DELETED, GENERATION, HEAD, Head, PROFILE_PREFIXES, USER,
};
use crate::feeds::{self, FeedSettings};
use crate::rules::RuleRecord;
use crate::settings::SettingsHistory;
use crate::sign_ins::SignIns;
use crate::tenants::TenantRecord;
use crate::tokens::TokenRecord;

/// Version of the file format.
const FORMAT: u32 = 1;
/// Format of a file with managed settings or bans. Its syntax is the same.
const FORMAT_WITH_SETTINGS_OR_BANS: u32 = 2;
/// Format of a file that is incomplete without `access.log`.
const FORMAT_WITH_LOG: u32 = 3;
/// Formats of a file in which a user has an expiry date, which releases before 0.6.0 would ignore.
const FORMAT_WITH_EXPIRY: u32 = 4;
const FORMAT_WITH_EXPIRY_AND_LOG: u32 = 5;
const NEEDS_NEWER_VERSION: &str = "needs a newer version of Dunlin";

/// Records to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    All,
    /// Faster for a large catalog.
    WithoutUsers,
}

/// Content of a file.
#[derive(Default)]
pub(crate) struct Stored {
    pub catalog: Catalog,
    /// Whether `access.log` has the changes since.
    pub has_log: bool,
}

/// Writes a catalog.
///
/// # Errors
/// `out` fails.
pub fn write(catalog: &Catalog, out: &mut dyn Write) -> io::Result<()> {
    write_stored(catalog, false, out)
}

pub(crate) fn write_stored(
    catalog: &Catalog,
    has_log: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let document = Document::of(catalog);
    let has_expiries = catalog.has_expiries();
    let format = if has_expiries && has_log {
        FORMAT_WITH_EXPIRY_AND_LOG
    } else if has_expiries {
        FORMAT_WITH_EXPIRY
    } else if has_log {
        FORMAT_WITH_LOG
    } else if document.settings.is_empty() && document.bans.active.is_empty() {
        FORMAT
    } else {
        FORMAT_WITH_SETTINGS_OR_BANS
    };
    Ok(serde_json::to_writer_pretty(
        out,
        &Contents { format, document },
    )?)
}

/// Writes the file for a backup. It has no sign-ins, so that a restore cannot undo a sign-out. It has only the
/// digests of admin tokens, even if the catalog is still that of release 0.5.0.
///
/// # Errors
/// `out` fails.
pub fn write_for_backup(catalog: &Catalog, out: &mut dyn Write) -> io::Result<()> {
    let mut catalog = catalog.clone();
    catalog.set_sign_ins(&SignIns::default());
    catalog.hash_admin_tokens();
    write(&catalog, out)
}

/// Reads a catalog.
///
/// # Errors
/// `input` fails, or its content is invalid or has a newer format.
pub fn read(input: &mut dyn BufRead) -> io::Result<Catalog> {
    Ok(read_stored(input, Selection::All)?.catalog)
}

pub(crate) fn read_stored(input: &mut dyn BufRead, selection: Selection) -> io::Result<Stored> {
    let (format, mut catalog) = match selection {
        Selection::All => {
            let Contents { format, document } =
                parse::<Document<Users, Generations, Profiles>>(input)?;
            let mut catalog = document.without_users();
            let mut entries = document.users.0;
            entries.extend(document.generations.0.iter());
            entries.extend(document.profiles.0.iter());
            entries.extend(catalog.entries.iter());
            catalog.entries = entries;
            (format, catalog)
        }
        Selection::WithoutUsers => {
            let Contents { format, document } =
                parse::<Document<IgnoredAny, IgnoredAny, IgnoredAny>>(input)?;
            (format, document.without_users())
        }
    };
    // After an edit, the head may still say that there were only bans and sign-ins. A new cluster would then drop the rest.
    let objects = catalog.user_count() + catalog.rule_count() + catalog.feed_ids().count();
    if objects > 0 && catalog.head().access_version == Some(0) {
        catalog.change_head(|head| head.access_version = None);
    }
    let has_log = matches!(format, FORMAT_WITH_LOG | FORMAT_WITH_EXPIRY_AND_LOG);
    Ok(Stored { catalog, has_log })
}

#[derive(Deserialize, Serialize)]
struct Contents<D> {
    #[serde(deserialize_with = "known_format")]
    format: u32,
    document: D,
}

/// The records, with `U` for the password hashes, `G` for the generations and `P` for the profiles of the users.
#[derive(Deserialize, Serialize)]
#[serde(bound(
    serialize = "U: Serialize, G: Serialize + Default + PartialEq, P: Serialize + Default + PartialEq"
))]
struct Document<U, G, P> {
    version: u64,
    head: Head,
    users: U,
    #[serde(default, skip_serializing_if = "is_default")]
    generations: G,
    #[serde(default, skip_serializing_if = "is_default")]
    profiles: P,
    rules: BTreeMap<u32, RuleRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    feeds: BTreeMap<String, FeedSettings>,
    #[serde(default, skip_serializing_if = "is_default")]
    tenants: TenantRecord,
    #[serde(default, skip_serializing_if = "is_default")]
    deleted_feeds: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    settings: SettingsHistory,
    #[serde(default, skip_serializing_if = "is_default")]
    sign_ins: SignIns,
    #[serde(default, skip_serializing_if = "is_default")]
    tokens: BTreeMap<String, TokenRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    bans: Bans,
    #[serde(default, skip_serializing_if = "is_default")]
    bridge_ids: BTreeMap<String, String>,
    /// Entries that this release cannot parse. They are kept, because they may restrict access.
    #[serde(default, skip_serializing_if = "is_default")]
    other: Changes,
}

#[derive(Default, PartialEq, Deserialize, Serialize)]
struct Bans {
    /// Bans by `KIND/VALUE`.
    active: BTreeMap<String, StoredBan>,
    removals: Removals,
}

/// Entries of which the file has those with the prefix of users.
struct Users(Entries);

/// Entries of which the file has those with the prefix of generations. Empty if there are none.
#[derive(Default, PartialEq)]
struct Generations(Entries);

/// Entries of which the file has those that the module `profiles` describes, with their whole keys. Empty if there are
/// none.
#[derive(Default, PartialEq)]
struct Profiles(Entries);

impl Document<Users, Generations, Profiles> {
    fn of(catalog: &Catalog) -> Self {
        let entries = &catalog.entries;
        let feeds = catalog
            .feed_ids()
            .filter_map(|id| Some((feeds::key_of(&id), catalog.stored_feed_settings(&id)?)));
        let mut document = Document {
            version: catalog.version,
            head: catalog.head(),
            users: Users(entries.clone()),
            generations: Generations::default(),
            profiles: Profiles::default(),
            rules: catalog.rules(),
            feeds: feeds.collect(),
            tenants: catalog.tenants(),
            deleted_feeds: catalog
                .read_all(DELETED)
                .map(|(key, version)| (key.into(), version))
                .collect(),
            settings: catalog.settings(),
            sign_ins: catalog.sign_ins(),
            tokens: catalog.tokens(),
            bans: Bans {
                active: catalog.bans_by_name(),
                removals: catalog.ban_removals(),
            },
            bridge_ids: catalog.bridge_ids(),
            other: Changes::new(),
        };
        if !entries.positions_within(GENERATION).is_empty() {
            document.generations.0 = entries.clone();
        }
        if profile_entries(entries).next().is_some() {
            document.profiles.0 = entries.clone();
        }
        let written = document.without_users().entries;
        let rest = catalog.positions_without_users();
        for (key, value) in rest
            .into_iter()
            .flat_map(|positions| entries.range(positions))
        {
            if written.get(key).is_none() {
                document.other.insert(key.into(), value.into());
            }
        }
        document
    }
}

impl<U, G, P> Document<U, G, P> {
    fn without_users(&self) -> Catalog {
        let mut catalog = Catalog {
            version: self.version,
            entries: Entries::default(),
        };
        catalog.write(HEAD, &self.head);
        for (id, rule) in &self.rules {
            catalog.set_rule(*id, rule);
        }
        for (key, settings) in &self.feeds {
            catalog.write(key, settings);
        }
        for (key, version) in &self.deleted_feeds {
            catalog.write(&format!("{DELETED}{key}"), version);
        }
        for (name, ban) in &self.bans.active {
            catalog.set_ban_by_name(name, ban);
        }
        for (bridge, id) in &self.bridge_ids {
            catalog.set_bridge_id(bridge, id);
        }
        if !is_default(&self.bans.removals) {
            catalog.write(BAN_REMOVALS, &self.bans.removals);
        }
        catalog.set_tenants(self.tenants.clone());
        catalog.set_settings(&self.settings);
        catalog.set_sign_ins(&self.sign_ins);
        for (name, token) in &self.tokens {
            catalog.set_token(name, token);
        }
        catalog.entries.extend(&self.other);
        catalog
    }
}

impl Serialize for Users {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.within(USER))
    }
}

impl Serialize for Generations {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.0.within(GENERATION);
        serializer.collect_map(
            entries.map(|(name, text)| (name, text.parse::<u64>().unwrap_or_default())),
        )
    }
}

impl Serialize for Profiles {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(profile_entries(&self.0))
    }
}

impl<'de> Deserialize<'de> for Profiles {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = EntriesVisitor {
            prefix: "",
            to_text: String::clone,
        };
        deserializer.deserialize_map(visitor).map(Profiles)
    }
}

impl<'de> Deserialize<'de> for Users {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = EntriesVisitor {
            prefix: USER,
            to_text: String::clone,
        };
        deserializer.deserialize_map(visitor).map(Users)
    }
}

impl<'de> Deserialize<'de> for Generations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = EntriesVisitor {
            prefix: GENERATION,
            to_text: u64::to_string,
        };
        deserializer.deserialize_map(visitor).map(Generations)
    }
}

/// Reads an object with values of type `V` into entries with a prefix.
struct EntriesVisitor<V> {
    prefix: &'static str,
    to_text: fn(&V) -> String,
}

impl<'de, V: DeserializeOwned> Visitor<'de> for EntriesVisitor<V> {
    type Value = Entries;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries, A::Error> {
        let pairs = std::iter::from_fn(|| map.next_entry::<String, V>().transpose());
        let entries = pairs.map(|pair| {
            let (name, value) = pair?;
            let text = (self.to_text)(&value);
            if text.is_empty() {
                return Err(de::Error::custom("empty value"));
            }
            Ok((format!("{}{name}", self.prefix), text))
        });
        // The iterator must not be polled after the end of the object.
        entries.fuse().collect()
    }
}

fn profile_entries(entries: &Entries) -> impl Iterator<Item = (&str, &str)> {
    let prefixes = PROFILE_PREFIXES.into_iter();
    prefixes.flat_map(move |prefix| entries.range(entries.positions_within(prefix)))
}

fn parse<D: DeserializeOwned>(input: &mut dyn BufRead) -> io::Result<Contents<D>> {
    const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
    if input.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
        input.consume(BYTE_ORDER_MARK.len());
    }
    // The parser reads single bytes, which is only fast from a buffer of a known type.
    let error = match serde_json::from_reader(io::BufReader::new(input)) {
        Ok(contents) => return Ok(contents),
        Err(error) if error.is_io() => return Err(error.into()),
        Err(error) => error,
    };
    // Other messages of the parser can quote values, which may be password hashes.
    let problem = match error.to_string().split_once(NEEDS_NEWER_VERSION) {
        Some((format, _)) => format!("{format}{NEEDS_NEWER_VERSION}"),
        None => format!("line {} is invalid", error.line()),
    };
    Err(io::Error::new(ErrorKind::InvalidData, problem))
}

fn known_format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    match u32::deserialize(deserializer)? {
        format @ FORMAT..=FORMAT_WITH_EXPIRY_AND_LOG => Ok(format),
        format => Err(de::Error::custom(format!(
            "format {format} {NEEDS_NEWER_VERSION}"
        ))),
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests;

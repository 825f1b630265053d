//! One version of the catalog, and the kinds of its records.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use dunlin_entries::{Changes, Entries, Versioned};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

// Keys of the entries, or their prefixes. The module of each kind describes the rest of the key and the value.
pub(crate) const HEAD: &str = "head";
pub(crate) const USER: &str = "user/";
pub(crate) const GENERATION: &str = "generation/";
pub(crate) const PROFILE: &str = "profile/";
pub(crate) const OLD_PASSWORD: &str = "old-password/";
pub(crate) const UNUSED_PASSWORD: &str = "unused-password/";
pub(crate) const RULE: &str = "rule/";
pub(crate) const QUEUE: &str = "queue/";
pub(crate) const STREAM: &str = "stream/";
pub(crate) const DELETED: &str = "deleted/";
pub(crate) const TENANT: &str = "tenant/";
pub(crate) const TENANT_USER: &str = "tenant-user/";
pub(crate) const SETTINGS: &str = "settings/";
pub(crate) const SIGN_IN: &str = "sign-in/";
pub(crate) const TOKEN: &str = "token/";
pub(crate) const BAN: &str = "ban/";
pub(crate) const BAN_REMOVALS: &str = "ban-removals";
pub(crate) const BRIDGE_ID: &str = "bridge-id/";

/// Prefixes of the entries that each user can have, sorted.
pub(crate) const USER_PREFIXES: [&str; 5] =
    [GENERATION, OLD_PASSWORD, PROFILE, UNUSED_PASSWORD, USER];
/// Those of [`USER_PREFIXES`] that the module `profiles` describes.
pub(crate) const PROFILE_PREFIXES: [&str; 3] = [OLD_PASSWORD, PROFILE, UNUSED_PASSWORD];

/// Size of the pieces into which a large record is split, because an entry of the metadata log holds 4,096 bytes.
const PIECE_BYTES: usize = 4_000;

/// All managed objects at one version. Methods that read records leave out those that can't be parsed, which
/// [`Catalog::problems_since`] reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// Number of changes so far.
    pub version: u64,
    pub entries: Entries,
}

/// Record that is kept even if all others are deleted.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Head {
    /// Random text chosen at the first change. Versions of catalogs with different origins are not comparable.
    pub origin: String,
    /// Whether a user was ever created. Deleting the last user must not open the broker to all user names.
    pub requires_logins: bool,
    /// ID of the latest rule. IDs are not reused.
    pub last_rule: u32,
    /// Latest version that changed more than bans, sign-ins, bridge IDs and the progress of rotations. `None` if that is the
    /// current version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_version: Option<u64>,
}

/// Kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Head,
    User,
    /// Attributes and dates of a user.
    Profile,
    /// Old password of a user, or the mark that its new one is unused. Nodes remove both by themselves.
    Rotation,
    Rule,
    /// Queue or stream.
    Feed,
    /// Deleted queue or stream that may still have messages.
    Deletion,
    Tenant,
    Settings,
    SignIn,
    Token,
    Ban,
    BridgeId,
    Unknown,
}

/// Maximum number of users with ended logins that [`Kinds`] lists. A larger change counts as one of all users.
pub const MAX_ENDED_LOGINS: usize = 250_000;

/// Kinds of the records in which two catalogs differ.
#[derive(Clone, Debug, Default)]
pub struct Kinds {
    kinds: BTreeSet<Kind>,
    /// Whether both catalogs require logins, the newer one has users, and `ended_logins` is complete.
    lists_users: bool,
    creates_users: bool,
    /// Up to [`MAX_ENDED_LOGINS`] users that were deleted, have expired or have lost a password. Only the store fills it.
    ended_logins: Arc<HashSet<String>>,
}

impl Kind {
    pub(crate) fn of(key: &str) -> Kind {
        match key.split_inclusive('/').next().unwrap_or_default() {
            HEAD => Kind::Head,
            USER | GENERATION => Kind::User,
            PROFILE => Kind::Profile,
            OLD_PASSWORD | UNUSED_PASSWORD => Kind::Rotation,
            RULE => Kind::Rule,
            QUEUE | STREAM => Kind::Feed,
            DELETED => Kind::Deletion,
            TENANT | TENANT_USER => Kind::Tenant,
            SETTINGS => Kind::Settings,
            SIGN_IN => Kind::SignIn,
            TOKEN => Kind::Token,
            BAN | BAN_REMOVALS => Kind::Ban,
            BRIDGE_ID => Kind::BridgeId,
            _ => Kind::Unknown,
        }
    }

    /// Whether such records change without a new [`Catalog::access_version`].
    pub(crate) fn keeps_access(self) -> bool {
        self == Kind::Rotation || self.is_apart_from_users()
    }

    /// Whether such records are independent of the users, rules, queues and settings.
    pub(crate) fn is_apart_from_users(self) -> bool {
        matches!(
            self,
            Kind::Ban | Kind::SignIn | Kind::Token | Kind::BridgeId
        )
    }

    /// Whether each user can have such a record.
    pub(crate) fn is_of_user(self) -> bool {
        matches!(self, Kind::User | Kind::Profile | Kind::Rotation)
    }
}

impl Kinds {
    pub fn contains(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns whether more than bans, sign-ins and bridge IDs differ.
    pub fn has_access(&self) -> bool {
        let mut kinds = self.kinds.iter();
        kinds.any(|kind| *kind != Kind::Head && !kind.keeps_access())
    }

    /// Returns whether bans, sign-ins or bridge IDs differ, and no other records except the head.
    pub(crate) fn keeps_access(&self) -> bool {
        !self.has_access() && self.kinds.iter().any(|kind| kind.keeps_access())
    }

    /// Returns whether users and rules are the only change of access, and no managed user has lost its login apart from
    /// the [listed](Self::ended_logins) ones. The first user doesn't count, because it ends the access of unverified clients.
    pub fn lists_ended_logins(&self) -> bool {
        let is_covered = |kind: &Kind| {
            matches!(kind, Kind::Head | Kind::Rule) || kind.is_of_user() || kind.keeps_access()
        };
        let has_changes = self.has_access() || !self.ended_logins.is_empty();
        self.lists_users && has_changes && self.kinds.iter().all(is_covered)
    }

    /// Returns whether the newer catalog has a user name that the older one lacks.
    pub fn creates_users(&self) -> bool {
        self.creates_users
    }

    /// Returns the users that were deleted, have expired or have lost a password. Complete if the change
    /// [lists them](Self::lists_ended_logins).
    pub fn ended_logins(&self) -> &Arc<HashSet<String>> {
        &self.ended_logins
    }

    /// Returns whether decisions about topics stay valid, because at most profiles have changed.
    pub(crate) fn keeps_decisions(&self) -> bool {
        let mut kinds = self.kinds.iter();
        kinds.all(|kind| matches!(kind, Kind::Head | Kind::Profile) || kind.keeps_access())
    }

    pub(crate) fn add_ended_logins<'a>(&mut self, users: impl Iterator<Item = &'a str>) {
        let ended_logins = Arc::make_mut(&mut self.ended_logins);
        for user in users {
            if ended_logins.len() == MAX_ENDED_LOGINS {
                self.lists_users = false;
                return;
            }
            ended_logins.insert(user.to_owned());
        }
    }

    /// Returns whether records of users differ, and the change doesn't count as one of all users.
    pub(crate) fn changes_some_users(&self) -> bool {
        self.lists_users && self.kinds.iter().any(|kind| kind.is_of_user())
    }
}

impl Catalog {
    /// Returns a copy with the next version, for a change.
    #[must_use]
    pub fn next(&self) -> Catalog {
        Catalog {
            version: self.version + 1,
            entries: self.entries.clone(),
        }
    }

    pub fn head(&self) -> Head {
        let Some(text) = self.entries.get(HEAD) else {
            return Head::default();
        };
        serde_json::from_str(text).unwrap_or(Head {
            requires_logins: true,
            ..Head::default()
        })
    }

    pub fn change_head(&mut self, change: impl FnOnce(&mut Head)) {
        let mut head = self.head();
        change(&mut head);
        self.write(HEAD, &head);
    }

    /// Returns the latest version that changed more than bans, sign-ins and bridge IDs.
    pub fn access_version(&self) -> u64 {
        self.head().access_version.unwrap_or(self.version)
    }

    /// Returns whether at most bans, sign-ins and bridge IDs have changed since `version`.
    pub fn has_access_of_version(&self, version: u64) -> bool {
        (self.access_version()..=self.version).contains(&version)
    }

    /// Returns the kinds of the records that differ from those of `older`.
    pub fn kinds_changed_since(&self, older: &Catalog) -> Kinds {
        let mut kinds = BTreeSet::new();
        let requires_logins = self.head().requires_logins;
        let mut lists_users = requires_logins && self.user_count() > 0;
        if requires_logins != older.head().requires_logins {
            kinds.insert(Kind::User);
            lists_users = false;
        }
        let mut creates_users = false;
        for (key, value) in self.entries.changes_since(&older.entries) {
            kinds.insert(Kind::of(key));
            // Only operators set the end of an overlap.
            if key.starts_with(OLD_PASSWORD) && !value.is_empty() {
                kinds.insert(Kind::Profile);
            }
            if !creates_users && key.starts_with(USER) && !value.is_empty() {
                creates_users = older.entries.get(key).is_none();
            }
        }
        Kinds {
            kinds,
            lists_users,
            creates_users,
            ended_logins: Arc::default(),
        }
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.entries.get(key)?).ok()
    }

    /// Returns the records with a prefix, each with the rest of its key.
    pub(crate) fn read_all<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> impl Iterator<Item = (&str, T)> {
        let entries = self.entries.within(prefix);
        entries.filter_map(|(name, text)| Some((name, serde_json::from_str(text).ok()?)))
    }

    pub(crate) fn write(&mut self, key: &str, record: &impl Serialize) {
        self.entries.set(key, &to_json(record));
    }

    /// Returns the text of the record whose [`pieces`] have this prefix.
    pub(crate) fn join_pieces(&self, prefix: &str) -> String {
        let pieces = self.entries.within(prefix);
        pieces.map(|(_, piece)| piece).collect()
    }

    /// Makes `wanted` the only entries with a prefix. Its keys lack the prefix.
    pub(crate) fn replace_within(&mut self, prefix: &str, mut wanted: Changes) {
        for (name, value) in self.entries.within(prefix) {
            if wanted.entry(name.into()).or_default().as_str() == value {
                wanted.remove(name);
            }
        }
        let changes = wanted.into_iter();
        self.entries
            .extend(changes.map(|(name, value)| (format!("{prefix}{name}"), value)));
    }
}

impl From<Versioned> for Catalog {
    fn from(Versioned { version, entries }: Versioned) -> Self {
        Catalog { version, entries }
    }
}

impl From<Catalog> for Versioned {
    fn from(Catalog { version, entries }: Catalog) -> Self {
        Versioned { version, entries }
    }
}

/// Returns the part of a token's name that is stored with its changes. The name is only for display, and the
/// configuration doesn't limit it.
pub fn shorten_author(name: &str) -> &str {
    const MAX_BYTES: usize = 512;
    &name[..name.floor_char_boundary(MAX_BYTES)]
}

/// Splits a record that may not fit into one entry. Returns the pieces by their numbers.
pub(crate) fn pieces(record: &impl Serialize) -> Changes {
    let text = to_json(record);
    let mut rest = text.as_str();
    let mut pieces = Changes::new();
    while !rest.is_empty() {
        let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
        pieces.insert(format!("{:04x}", pieces.len()), piece.to_owned());
        rest = after;
    }
    pieces
}

/// Returns the prefix that the entry `key` shares with the other pieces of its record.
pub(crate) fn prefix_of_pieces(key: &str) -> &str {
    key.trim_end_matches(|character| character != '/')
}

pub(crate) fn to_json(record: &impl Serialize) -> String {
    serde_json::to_string(record).expect("structs of strings and numbers are valid JSON")
}

//! Table of contents of a backup.

use std::collections::BTreeSet;

use dunlin_log::is_segment;
use serde::{Deserialize, Serialize};

/// Entry with the managed users and rules, named like their file in a data directory.
pub const ACCESS_ENTRY: &str = "access.json";
/// Entry with the bans, named like their file in a data directory.
pub const BANS_ENTRY: &str = "bans.json";
/// Entry with the encoded [`Locations`](crate::Locations). Only backups of running clusters have it.
pub const LOCATIONS_ENTRY: &str = "locations";
/// Directory of the entries with the files that managed settings name, as in a data directory.
pub const UPLOADS_DIRECTORY: &str = "uploads";

/// Table of contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Time at which the backup began, in milliseconds since 1970.
    pub began_at: u64,
    /// Version of the program that wrote the backup.
    pub software: String,
    pub stores: Vec<SavedStore>,
    /// All entries, in the order of their data.
    pub entries: Vec<Entry>,
}

/// A store in a backup. Its files are the entries below `stores/ID/`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedStore {
    /// ID of the store in its cluster, or 0 if the backup is not of a running cluster.
    pub id: u16,
    /// Name of the node that served the store.
    pub node: String,
    /// Number and length of the log's newest segment when the backup began. `None` if the broker was stopped.
    pub begin: Option<(u64, u64)>,
}

/// A named sequence of bytes in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub bytes: u64,
}

impl Manifest {
    /// Returns the total length of all entries.
    pub fn bytes(&self) -> u64 {
        let lengths = self.entries.iter().map(|entry| entry.bytes);
        lengths.fold(0, u64::saturating_add)
    }

    /// Returns whether names and IDs are unique, and this version knows the purpose of each entry.
    pub(crate) fn is_valid(&self) -> bool {
        let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
        let is_known = |name: &str| {
            let mut files = self.stores.iter().filter_map(|store| store.file_name(name));
            [ACCESS_ENTRY, BANS_ENTRY, LOCATIONS_ENTRY].contains(&name)
                || is_upload(name)
                || files.any(is_segment)
        };
        let mut entries = self.entries.iter();
        self.stores.iter().all(|store| ids.insert(store.id))
            && entries.all(|entry| is_known(&entry.name) && names.insert(&entry.name))
    }
}

impl SavedStore {
    /// Returns the entry for a file of this store.
    pub fn file(&self, name: &str, bytes: u64) -> Entry {
        let name = format!("stores/{}/{name}", self.id);
        Entry { name, bytes }
    }

    /// Returns the entry for a segment of this store's log.
    pub fn segment(&self, number: u64, bytes: u64) -> Entry {
        self.file(&format!("{number:016x}.log"), bytes)
    }

    /// Returns the file name in the name of an entry, or `None` if the entry doesn't belong to this store.
    pub(crate) fn file_name<'a>(&self, entry: &'a str) -> Option<&'a str> {
        let (store, file) = entry.strip_prefix("stores/")?.split_once('/')?;
        (store == self.id.to_string()).then_some(file)
    }
}

fn is_upload(name: &str) -> bool {
    let Some((UPLOADS_DIRECTORY, digest)) = name.split_once('/') else {
        return false;
    };
    digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

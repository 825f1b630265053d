//! Loads the files of a returning node before its failback, without a second copy of the users.
//!
//! The metadata log has all users too, and is in memory at the failback. So the node keeps only the other records of its
//! files, and takes the users from the log. It then follows the log as after any start.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

use dunlin_entries::Entries;

use super::CatalogFiles;
use crate::catalog::{Catalog, USER_PREFIXES};
use crate::follow::is_successor;

/// Files that were loaded, and whose users were dropped from memory.
pub struct PreloadedFiles {
    files: CatalogFiles,
    without_users: Catalog,
    users_digest: u64,
}

impl PreloadedFiles {
    /// Loads and repairs the files.
    ///
    /// # Errors
    /// Fails like [`CatalogFiles::load`].
    pub fn load(mut files: CatalogFiles) -> io::Result<Self> {
        let stored = files.load()?;
        files.saved = Catalog::default();
        Ok(PreloadedFiles {
            files,
            without_users: Catalog {
                version: stored.version,
                entries: without_users(&stored),
            },
            users_digest: digest_users(&stored),
        })
    }

    /// Returns the files, and their catalog with the users of `logged`, whose memory it shares. Reads no file.
    ///
    /// Returns `None` if the files have other users than `logged`, which doesn't continue them. The node then has to load
    /// them again, to import them or to set them aside.
    pub fn complete(self, logged: &Catalog) -> Option<(CatalogFiles, Catalog)> {
        let own = self.without_users;
        let has_same_users = digest_users(logged) == self.users_digest;
        let is_continued = is_successor(logged, &own) && logged.access_version() > 0;
        if !has_same_users && !is_continued {
            return None;
        }
        let mut entries = logged.entries.clone();
        entries.extend(own.entries.changes_since(&without_users(logged)));
        let catalog = Catalog {
            version: own.version,
            entries,
        };
        let mut files = self.files;
        if has_same_users {
            files.saved = catalog.clone();
        } else {
            // The difference from the files is unknown, so the next save replaces them.
            files.log_bytes = None;
        }
        Some((files, catalog))
    }
}

fn without_users(catalog: &Catalog) -> Entries {
    let entries = &catalog.entries;
    let ranges = catalog.positions_without_users().into_iter();
    ranges
        .flat_map(|positions| entries.range(positions))
        .collect()
}

/// Returns a digest that is only comparable within one process.
fn digest_users(catalog: &Catalog) -> u64 {
    let mut hasher = DefaultHasher::new();
    for prefix in USER_PREFIXES {
        let entries = &catalog.entries;
        for row in entries.range(entries.positions_within(prefix)) {
            row.hash(&mut hasher);
        }
    }
    hasher.finish()
}

//! Entries of the catalog, whose meaning the broker defines.

use std::ops::Range;
use std::sync::Arc;

use dunlin_entries::{Changes, Versioned};

use crate::ids::NodeId;
use crate::refusal::Refusal;

/// Maximum size of the key and value of an entry.
const MAX_ENTRY_BYTES: usize = 4_096;

/// Returns the maximum number of entries. It depends on the cluster version, so that nodes of all releases refuse the
/// same changes. The broker has lower limits for each kind of entry.
pub fn max_catalog_entries(cluster_version: u16) -> usize {
    match cluster_version {
        ..=4 => 1 << 16,
        5 => 1 << 17,
        6 => 1 << 22,
        7.. => 1 << 24,
    }
}

/// Managed users and access rules of the cluster, with any unfinished import or change. While `document.version` is 0,
/// `document` holds only the entries that an unfinished import has added so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Access {
    pub document: Versioned,
    /// Node whose import is incomplete.
    pub importer: Option<NodeId>,
    pub staged: Option<StagedEdit>,
}

/// Parts of a change whose last part is still missing.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StagedEdit {
    /// Node that is proposing this change of users and rules, which is split into several proposals.
    pub node: NodeId,
    pub entries: Arc<Changes>,
}

impl StagedEdit {
    pub fn new(node: NodeId) -> Self {
        let entries = Arc::default();
        StagedEdit { node, entries }
    }
}

impl Access {
    /// Sets entries and deletes those with an empty value, if the catalog has this version.
    pub fn edit(
        &mut self,
        version: u64,
        entries: Changes,
        cluster_version: u16,
    ) -> Result<(), Refusal> {
        if version != self.document.version {
            return Err(Refusal::AccessChanged);
        }
        let next = version.checked_add(1).ok_or(Refusal::LimitReached)?;
        self.check_size(&entries, cluster_version)?;
        // An import stays incomplete if the importing node fails. It must not block changes, so it is discarded.
        if self.importer.is_some() {
            *self = Access::default();
        }
        self.write(entries);
        self.document.version = next;
        Ok(())
    }

    /// Adds one part of a change of users and rules that is split into several proposals, and applies the change after
    /// its last part. `remaining.start` is the number of entries in the earlier parts, and `remaining.end` the number
    /// in all parts.
    pub fn add_part_of_split_change(
        &mut self,
        from: NodeId,
        version: u64,
        remaining: Range<u64>,
        entries: Changes,
        cluster_version: u16,
    ) -> Result<(), Refusal> {
        if version != self.document.version {
            return Err(Refusal::AccessChanged);
        }
        if remaining.end > max_catalog_entries(cluster_version) as u64 {
            return Err(Refusal::LimitReached);
        }
        self.check_size(&entries, cluster_version)?;
        if remaining.start == 0 {
            self.staged = Some(StagedEdit::new(from));
        }
        let is_next =
            |it: &mut StagedEdit| it.node == from && it.entries.len() as u64 == remaining.start;
        let mut staged = self.staged.take_if(is_next).ok_or(Refusal::AccessChanged)?;
        Arc::make_mut(&mut staged.entries).extend(entries);
        if staged.entries.len() as u64 >= remaining.end {
            return self.edit(
                version,
                Arc::unwrap_or_clone(staged.entries),
                cluster_version,
            );
        }
        // A staged change without entries is dropped, because a snapshot stores only the entries and could not restore
        // it.
        self.staged = Some(staged).filter(|it| !it.entries.is_empty());
        Ok(())
    }

    /// Adds one part of an import of users and rules that is split into several proposals. `remaining.start` is the
    /// number of entries in the earlier parts, and `remaining.end` the number in all parts.
    pub fn import(
        &mut self,
        from: NodeId,
        version: u64,
        remaining: Range<u64>,
        entries: Changes,
        cluster_version: u16,
    ) -> Result<(), Refusal> {
        let count = |access: &Access| access.document.entries.len() as u64;
        let is_next = self.importer == Some(from) && remaining.start == count(self);
        if self.document.version > 0 || !(remaining.start == 0 || is_next) {
            return Err(Refusal::AccessChanged);
        }
        self.check_size(&entries, cluster_version)?;
        if remaining.start == 0 {
            *self = Access::default();
        }
        self.write(entries);
        self.importer = Some(from);
        if count(self) >= remaining.end {
            self.document.version = version.max(1);
            self.importer = None;
        }
        Ok(())
    }

    fn check_size(&self, entries: &Changes, cluster_version: u16) -> Result<(), Refusal> {
        let stored = &self.document.entries;
        let is_new =
            |(key, value): &(&String, &String)| !value.is_empty() && stored.get(key).is_none();
        let is_long = |(key, value): (&String, &String)| key.len() + value.len() > MAX_ENTRY_BYTES;
        let count = stored.len() + entries.iter().filter(is_new).count();
        if count > max_catalog_entries(cluster_version) || entries.iter().any(is_long) {
            Err(Refusal::LimitReached)
        } else {
            Ok(())
        }
    }

    fn write(&mut self, entries: Changes) {
        // Staged parts of a change are discarded, because they are based on the previous entries.
        self.staged = None;
        self.document.entries.extend(entries);
    }
}

//! Times at which tenants were deleted. A new tenant with the same name sees no earlier entries.
//!
//! The entry of a deletion can be lost, damaged or displaced, so each time also has an empty file, `deleted-TIME-TENANT`.
//! It needs no free space, and has no content that could be damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use dunlin_api::audit::AuditEntry;
use dunlin_log::{Disk, SyncPoint};
use dunlin_topic::tenant;

/// Maximum number of times. Beyond it, the oldest one applies to all tenants.
const MAX_TIMES: usize = 4096;
/// Key of the time that applies to all tenants.
const ALL_TENANTS: &str = "";

#[derive(Default)]
pub struct Deletions {
    /// Latest deletion of each tenant, in milliseconds since 1970.
    times: BTreeMap<String, u64>,
    is_unsaved: bool,
}

impl Deletions {
    pub fn from_files(names: &[String]) -> Self {
        let mut deletions = Deletions::default();
        for (tenant, at) in names.iter().filter_map(|name| parse(name)) {
            deletions.raise(tenant, at);
        }
        deletions
    }

    /// Returns the time before which the entries of a tenant may belong to a deleted one with the same name.
    pub fn visible_since(&self, tenant: &str) -> Option<u64> {
        let for_all = self.times.get(ALL_TENANTS);
        self.times.get(tenant).max(for_all).copied()
    }

    /// Returns the times that another node needs together with these entries.
    pub fn for_entries(&self, entries: &[AuditEntry]) -> BTreeMap<String, u64> {
        let tenants = entries.iter().filter_map(|entry| entry.tenant.as_ref());
        let with_time = |tenant: &String| Some((tenant.clone(), self.visible_since(tenant)?));
        tenants.filter_map(with_time).collect()
    }

    /// Adds a deletion. It applies at once, and is durable after [`Deletions::save`].
    pub fn add(&mut self, tenant: &str, at: u64) {
        // The name becomes part of a path.
        if !tenant::is_name(tenant) || self.visible_since(tenant) >= Some(at) {
            return;
        }
        self.raise(tenant, at);
        self.is_unsaved = true;
        while self.times.len() > MAX_TIMES {
            let named = self.times.iter().filter(|(name, _)| *name != ALL_TENANTS);
            let oldest = named.map(|(_, at)| *at).min().unwrap_or(at);
            self.times.retain(|_, at| *at > oldest);
            self.raise(ALL_TENANTS, oldest);
        }
    }

    /// Creates the missing files, and then removes those that they replace.
    pub fn save(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if !self.is_unsaved {
            return Ok(());
        }
        let file_name = |(tenant, at)| format!("deleted-{at}-{tenant}");
        let wanted = BTreeSet::from_iter(self.times.iter().map(file_name));
        let mut stored = BTreeSet::from_iter(disk.list()?);
        stored.retain(|name| parse(name).is_some());
        for name in wanted.difference(&stored) {
            disk.create(name)?;
        }
        disk.sync_names(SyncPoint::Created)?;
        for name in stored.difference(&wanted) {
            disk.remove(name)?;
        }
        self.is_unsaved = false;
        Ok(())
    }

    fn raise(&mut self, tenant: &str, at: u64) {
        let time = self.times.entry(tenant.to_owned()).or_default();
        *time = at.max(*time);
    }
}

fn parse(file_name: &str) -> Option<(&str, u64)> {
    let (at, tenant) = file_name.strip_prefix("deleted-")?.split_once('-')?;
    Some((tenant, at.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use dunlin_log::MemoryDisk;

    use super::*;

    #[test]
    fn each_tenant_has_one_file_with_a_stable_name() {
        let disk = MemoryDisk::default();
        let mut deletions = Deletions::default();
        for (tenant, at) in [("a-b", 5), ("a-b", 7), ("a-b", 6), ("../c", 8)] {
            deletions.add(tenant, at);
            deletions.save(&disk).unwrap();
        }
        let names = disk.list().unwrap();
        assert_eq!(names, ["deleted-7-a-b"]);
        assert_eq!(Deletions::from_files(&names).visible_since("a-b"), Some(7));
    }

    #[test]
    fn entries_stay_hidden_beyond_the_limit() {
        let disk = MemoryDisk::default();
        let mut deletions = Deletions::default();
        let times = 1..MAX_TIMES as u64 + 10;
        times
            .clone()
            .for_each(|at| deletions.add(&at.to_string(), at));
        deletions.save(&disk).unwrap();
        let names = disk.list().unwrap();
        assert_eq!(names.len(), MAX_TIMES);
        let deletions = Deletions::from_files(&names);
        for at in times {
            assert!(deletions.visible_since(&at.to_string()) >= Some(at));
        }
    }
}

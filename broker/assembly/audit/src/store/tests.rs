//! Tests of the size limit, of copying and of disk faults.

use dunlin_log::{FaultyDisk, MemoryDisk};
use serde_json::json;

use super::*;
use crate::entry::format_id;

const SIZE: u64 = 64 << 10;

fn open(disk: impl Disk) -> Store {
    Store::open(Arc::new(disk), Arc::default()).unwrap()
}

fn entries(origin: u64, count: u64) -> Vec<AuditEntry> {
    let entry = |sequence| AuditEntry {
        id: format_id(origin, sequence),
        ..AuditEntry::default()
    };
    (1..=count).map(entry).collect()
}

fn content(store: &Store) -> Vec<AuditEntry> {
    store
        .segments()
        .iter()
        .flat_map(|segment| segment.entries().unwrap())
        .collect()
}

/// Returns the number of transferred entries.
fn copy(from: &Store, to: &mut Store) -> usize {
    let mut count = 0;
    while let Some(batch) = from.next_batch(&to.progress()).unwrap() {
        to.import(&batch, SIZE).unwrap();
        count += batch.entries.len();
    }
    count
}

#[test]
fn a_flood_stays_within_its_budget() {
    let mut store = open(MemoryDisk::default());
    store.append(Budget::Changes, &entries(1, 3), SIZE).unwrap();
    let flood = entries(2, 1000);
    store.append(Budget::Exports, &flood, SIZE).unwrap();
    let kept = content(&store);
    assert_eq!(kept[..3], entries(1, 3));
    assert!((30..60).contains(&kept.len()) && flood.ends_with(&kept[3..]));
    assert_eq!(
        store.counters.deleted_entries.load(Relaxed),
        1003 - kept.len() as u64
    );
}

#[test]
fn the_tenant_with_the_most_entries_loses_first_also_on_a_node_that_catches_up() {
    let disk = MemoryDisk::default();
    let mut store = open(disk.clone());
    let mut all = entries(1, 1000);
    for (index, entry) in all.iter_mut().enumerate() {
        let tenant = if index % 200 == 0 { "zenith" } else { "acme" };
        entry.tenant = Some(tenant.into());
    }
    store.append(Budget::Tenants, &all, SIZE).unwrap();
    assert!(store.parts[Budget::Tenants as usize].bytes() <= Budget::Tenants.share(SIZE) + 200);
    let mut late = open(MemoryDisk::default());
    copy(&open(disk), &mut late);
    for store in [&store, &late] {
        let kept = content(store);
        let of_zenith = kept
            .iter()
            .filter(|entry| entry.tenant.as_deref() == Some("zenith"));
        assert_eq!(of_zenith.count(), 5);
        assert!(kept.contains(&all[999]) && !kept.contains(&all[1]));
    }
}

#[test]
fn a_deletion_without_an_entry_survives_a_power_loss_and_reaches_new_nodes() {
    let disk = FaultyDisk::new(1);
    let mut store = open(disk.clone());
    let mut of_tenant = entries(1, 1);
    of_tenant[0].tenant = Some("acme".into());
    store.append(Budget::Tenants, &of_tenant, SIZE).unwrap();
    store.delete_tenant("acme", 7).unwrap();
    let mut new = open(MemoryDisk::default());
    let batch = store.next_batch(&new.progress()).unwrap();
    assert_eq!(json!(batch)["deletions"], json!({ "acme": 7 }));
    copy(&store, &mut new);
    for store in [new, open(disk.after_power_loss())] {
        assert_eq!(store.deletions().visible_since("acme"), Some(7));
    }
}

#[test]
fn entries_are_copied_once_even_if_they_were_deleted_before_a_restart() {
    let mut large = open(MemoryDisk::default());
    let disk = MemoryDisk::default();
    let mut small = open(disk.clone());
    for (origin, count, new) in [(1, 5, 5), (1, 7, 2), (2, 400, 400)] {
        large
            .append(Budget::Changes, &entries(origin, count), 100 * SIZE)
            .unwrap();
        assert_eq!(copy(&large, &mut small), new);
    }
    assert!(content(&small).len() < 400);
    assert_eq!(copy(&large, &mut open(disk)), 0);
    assert_eq!(
        json!(small.progress())["changes"],
        json!({ "0000000000000001": 7, "0000000000000002": 400 })
    );
}

#[test]
fn changes_survive_a_full_disk_and_power_loss_and_refusals_need_no_sync() {
    let disk = FaultyDisk::new(1);
    let mut store = open(disk.clone());
    disk.set_capacity(100);
    assert!(
        store
            .append(Budget::Changes, &entries(1, 50), SIZE)
            .is_err()
    );
    disk.set_capacity(1 << 30);
    store
        .append(Budget::Changes, &entries(1, 50), SIZE)
        .unwrap();
    let syncs = disk.syncs();
    store
        .append(Budget::Anonymous, &entries(2, 5), SIZE)
        .unwrap();
    assert_eq!(disk.syncs(), syncs);
    assert!(content(&open(disk.after_power_loss())).starts_with(&entries(1, 50)));
}

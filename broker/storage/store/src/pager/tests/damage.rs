//! Damaged, unreadable and missing files, with and without another copy.

use std::io;
use std::sync::Arc;

use dunlin_log::{
    Disk, DiskFile, END_MARK, LogEnd, LogOffset, MemoryDisk, RepairState, Replicator, SyncPoint,
    segment_name,
};
use dunlin_metrics::Counter;
use parking_lot::Mutex;

use super::broker::{Broker, OPTIONS};
use super::with_backlog;
use crate::scrub_file;

const EIO: i32 = 5;
const EMFILE: i32 = 24;

/// A replica whose node answers no request for a repair.
struct SilentReplica;

impl Replicator for SilentReplica {
    fn appended(&self, _: LogOffset) {}

    fn wait_replicated(&self, _: LogOffset) -> bool {
        true
    }
}

/// A disk on which opening one file fails with an error number.
#[derive(Clone, Default)]
struct FailingFile {
    disk: MemoryDisk,
    failure: Arc<Mutex<Option<(u64, i32)>>>,
}

impl Disk for FailingFile {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create(name)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        match *self.failure.lock() {
            Some((file, code)) if name == segment_name(file) => {
                Err(io::Error::from_raw_os_error(code))
            }
            _ => self.disk.open(name),
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_names(&self, point: SyncPoint) -> io::Result<()> {
        self.disk.sync_names(point)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

/// Returns the file of a backlog that has a message, and a position in its payload.
fn find(broker: &Broker, disk: &MemoryDisk, number: u32) -> (u64, usize) {
    let marker = number.to_be_bytes().repeat(4);
    let search = |file| {
        let bytes = disk.read(&segment_name(file))?;
        let at = bytes
            .windows(marker.len())
            .position(|part| part == marker)?;
        Some((file, at))
    };
    let files = broker.store.log.attachments();
    files.into_iter().rev().find_map(search).unwrap()
}

fn flip(disk: &MemoryDisk, (file, at): (u64, usize)) {
    let name = segment_name(file);
    let byte = disk.read(&name).unwrap()[at];
    disk.open(&name)
        .unwrap()
        .write_at(at as u64, &[byte ^ 1])
        .unwrap();
}

#[test]
fn only_the_damaged_queue_waits_for_a_repair_and_without_a_time_limit() {
    for result in [RepairState::Repaired, RepairState::Failed] {
        let disk = MemoryDisk::default();
        let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a"), ("b", "b")]);
        broker.store.log.set_replicator(Arc::new(SilentReplica));
        (0..300).for_each(|number| broker.publish("a", number));
        (300..600).for_each(|number| broker.publish("b", number));
        let place = find(&broker, &disk, 100);
        flip(&disk, place);
        let mut received = broker.receive("a", 85);
        for _ in 0..10 {
            broker.settle();
        }
        assert_eq!(broker.store.log.repairs().pending(), [place.0]);
        assert_eq!(broker.receive("b", usize::MAX), Vec::from_iter(300..600));

        // A repair that fails elsewhere in the file can restore this message too.
        flip(&disk, place);
        broker.store.log.repairs().record(place.0, result).unwrap();
        received.extend(broker.receive("a", usize::MAX));
        assert_eq!(received, Vec::from_iter(0..300));
        assert_eq!(broker.total(Counter::DroppedDamaged), 0);
    }
}

#[test]
fn a_missing_file_loses_only_its_own_messages() {
    let disk = MemoryDisk::default();
    let (file, _) = find(&with_backlog(&disk, 1000), &disk, 100);
    disk.remove(&segment_name(file)).unwrap();
    let broker = Broker::start(disk, OPTIONS).unwrap();
    assert!(!scrub_file(&broker.store, file).unwrap().unwrap().is_intact);
    let lost = 1000 - broker.receive("a", usize::MAX).len() as u64;
    assert!((1..50).contains(&lost), "{lost}");
    assert_eq!(broker.total(Counter::DroppedDamaged), lost);
    broker.settle();
    assert!(broker.store.damage().files().is_empty());
}

#[test]
fn only_errors_of_the_device_drop_messages() {
    for code in [EIO, EMFILE] {
        let failing = FailingFile::default();
        let (file, _) = find(&with_backlog(&failing.disk, 1000), &failing.disk, 100);
        let broker = Broker::start(failing.clone(), OPTIONS).unwrap();
        *failing.failure.lock() = Some((file, code));
        let received = broker.receive("a", usize::MAX).len();
        let lost = broker.total(Counter::DroppedDamaged) as usize;
        let queued = broker.session("a").queue_len();
        assert_eq!(received + lost + queued, 1000);
        assert_eq!((lost > 0, queued > 0), (code == EIO, code == EMFILE));
    }
}

#[test]
fn a_read_error_in_a_history_requests_a_repair() {
    let failing = FailingFile::default();
    let broker = Broker::with_sessions(failing.clone(), OPTIONS, &[("a", "a")]);
    let store = &broker.store;
    store.log.set_replicator(Arc::new(SilentReplica));
    (0..300).for_each(|number| broker.publish("a", number));
    broker.settle();
    let session = broker.session("a").id;
    let page = store
        .journal
        .lock()
        .state
        .backlog(session)
        .unwrap()
        .pages
        .front()
        .unwrap()
        .clone();
    let read = || crate::history::read_page(&store.damage, &page, || true).unwrap();
    *failing.failure.lock() = Some((page.file, EIO));
    assert!(read().is_none());
    assert_eq!(store.log.repairs().pending(), [page.file]);

    *failing.failure.lock() = None;
    let repairs = store.log.repairs();
    repairs.record(page.file, RepairState::Repaired).unwrap();
    broker.settle();
    let messages = read().unwrap();
    assert_eq!(messages.iter().flatten().count(), page.messages as usize);
}

#[test]
fn a_loaded_page_can_be_repaired_before_the_restore() {
    let disk = MemoryDisk::default();
    let broker = with_backlog(&disk, 1000);
    broker.receive("a", 20);
    broker.store.log.commit_all().unwrap();
    let place = find(&broker, &disk, 25);
    flip(&disk, place);
    let opened = crate::DiskStore::open(Arc::new(disk.clone()), Default::default(), &mut |_| ());
    assert_eq!(opened.unwrap().damaged_files(), [place.0]);
    flip(&disk, place);
    let broker = Broker::start(disk, OPTIONS).unwrap();
    assert_eq!(broker.receive("a", usize::MAX), Vec::from_iter(20..1000));
}

#[test]
fn files_beyond_repair_are_replaced_if_no_message_is_lost() {
    let disk = MemoryDisk::default();
    let broker = with_backlog(&disk, 1000);
    let (backlog, _) = find(&broker, &disk, 100);
    for file in [broker.store.log.end().segment, backlog] {
        flip(&disk, (file, 20));
        assert!(!scrub_file(&broker.store, file).unwrap().unwrap().is_intact);
        broker.settle();
        assert_eq!(scrub_file(&broker.store, file).unwrap(), None);
    }
    assert!(broker.store.damage().files().is_empty());
    let broker = Broker::start(disk, OPTIONS).unwrap();
    assert_eq!(broker.receive("a", usize::MAX), Vec::from_iter(0..1000));
}

#[test]
fn a_scrub_restores_a_deleted_end_mark() {
    let disk = MemoryDisk::default();
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a")]);
    let log = &broker.store.log;
    log.commit_all().unwrap();
    disk.remove(END_MARK).unwrap();
    scrub_file(&broker.store, log.end().segment).unwrap();
    log.commit_all().unwrap();
    assert_eq!(LogEnd::examine(&disk).unwrap().marked, Some(log.end()));
}

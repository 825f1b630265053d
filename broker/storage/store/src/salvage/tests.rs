//! Repairs of stores with backlogs, after damage to each of their files.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_journal::{Gaps, ProgressChange};
use dunlin_log::{EndState, FaultyDisk, LogEnd, MemoryDisk, is_segment};
use dunlin_router::ports::{Store, Urgency};

use super::*;
use crate::pager::tests::broker::{Broker, OPTIONS, PAYLOAD_BYTES};

const NOW_MS: u64 = 1_800_000_000_000;
/// Numbers of the published messages. Client "a" gets the even ones, and "b" the odd ones.
const NUMBERS: std::ops::Range<u32> = 1000..1160;

type Damage = fn(&mut Vec<u8>);

const DAMAGES: [Damage; 6] = [
    |bytes| bytes[44] ^= 1,
    |bytes| bytes[..130].fill(0),
    |bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    },
    |bytes| bytes.truncate(bytes.len() / 2),
    |bytes| {
        let third = bytes.len() / 3;
        bytes.copy_within(..third, third);
    },
    Vec::clear,
];

struct Stored {
    disk: MemoryDisk,
    copy: Vec<Vec<u8>>,
}

impl Stored {
    /// Returns a store in which the messages of "b" have offsets, and "a" has received some of its messages.
    fn new(received: usize, has_gaps: bool) -> Self {
        let disk = MemoryDisk::default();
        let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a"), ("b", "b")]);
        let session = broker.session("b").id;
        let mut changes = vec![ProgressChange::Numbered { epoch: 1, first: 0 }];
        if has_gaps {
            changes.push(ProgressChange::GapsSet(Gaps::default()));
        }
        for change in changes {
            broker
                .store
                .record(&[Change::Progressed { session, change }], Urgency::Now);
        }
        for number in NUMBERS {
            broker.publish(["a", "b"][number as usize % 2], number);
        }
        broker.receive("a", received);
        broker.store.log.commit_all().unwrap();
        let copy = SessionCopy::records(&broker.store).collect();
        Stored { disk, copy }
    }

    fn segments(&self) -> Vec<(String, Vec<u8>)> {
        let mut files = self.disk.files();
        files.retain(|(name, _)| is_segment(name));
        files
    }

    /// Returns a copy with a damaged file. An empty file is removed.
    fn damaged(&self, name: &str, damage: Damage) -> MemoryDisk {
        let disk = self.disk.copy();
        let mut bytes = disk.read(name).unwrap();
        damage(&mut bytes);
        if bytes.is_empty() {
            disk.remove(name).unwrap();
        } else {
            disk.put(name, bytes);
        }
        disk
    }

    fn plan<'a>(&self, disk: &'a dyn Disk) -> io::Result<Salvage<'a>> {
        let mut copy = SessionCopy::default();
        for record in &self.copy {
            copy.read(record).unwrap();
        }
        Salvage::plan(disk, copy, NOW_MS, &mut |_| ())
    }

    fn repair(&self, disk: &dyn Disk) -> io::Result<SalvageReport> {
        self.plan(disk)?
            .apply(RepairedLogRank::OverOtherCopies, 4096)
    }
}

fn numbers_in(file: &[u8]) -> BTreeSet<u32> {
    let payloads = file
        .windows(PAYLOAD_BYTES)
        .filter(|bytes| bytes[..8] == bytes[PAYLOAD_BYTES - 8..]);
    payloads
        .map(|bytes| u32::from_be_bytes(*bytes.first_chunk().unwrap()))
        .collect()
}

/// Returns the first deliveries of both clients, after it has checked their recipients and offsets.
fn deliveries(disk: MemoryDisk) -> [Vec<u32>; 2] {
    let broker = Broker::start(disk, OPTIONS).unwrap();
    let progress = broker.store.progress(broker.session("b").id);
    let mut received = ["a", "b"].map(|client_id| broker.receive(client_id, usize::MAX));
    if let Some(offsets) = progress.offsets {
        for (number, payload) in (offsets.first..).zip(&received[1]) {
            let offset = progress.gaps.reader_offset_of_message(number);
            let original = u64::from(payload - NUMBERS.start) / 2;
            assert!(
                offset == original || offset >= NUMBERS.len() as u64 / 2,
                "{payload} has offset {offset}"
            );
        }
        assert!(progress.gaps.reader_offset_of_message(offsets.end) >= NUMBERS.len() as u64 / 2);
    }
    for (remainder, numbers) in (0..).zip(&mut received) {
        assert!(numbers.iter().all(|number| number % 2 == remainder));
        let mut seen = BTreeSet::new();
        numbers.retain(|number| seen.insert(*number));
    }
    received
}

#[test]
fn only_messages_of_the_damaged_file_are_lost() {
    for (received, has_gaps) in [(0, true), (30, true), (0, false)] {
        let stored = Stored::new(received, has_gaps);
        let expected = deliveries(stored.disk.copy()).concat();
        assert!(!stored.plan(&stored.disk).unwrap().report().is_damaged());
        for (name, bytes) in stored.segments() {
            let in_file = numbers_in(&bytes);
            for (index, damage) in DAMAGES.into_iter().enumerate() {
                let case = format!("{received} received, {name}, damage {index}");
                let disk = stored.damaged(&name, damage);
                let report = stored.repair(&disk).unwrap();
                assert!(!stored.plan(&disk).unwrap().report().is_damaged(), "{case}");
                assert_eq!(
                    OutdatedMark(&disk).exists().unwrap(),
                    report.has_lost_records,
                    "{case}"
                );
                let mut kept = deliveries(disk).concat();
                kept.retain(|number| expected.contains(number));
                let (ordered, lost): (Vec<u32>, Vec<u32>) =
                    expected.iter().partition(|number| kept.contains(number));
                assert_eq!(kept, ordered, "{case}");
                assert!(
                    lost.iter().all(|number| in_file.contains(number)),
                    "{case}: {lost:?}"
                );
                assert!(lost.is_empty() || report.has_losses(), "{case}");
                assert!(
                    lost.is_empty() || index > 0,
                    "{case}: a header has cost messages"
                );
            }
        }
    }
}

#[test]
fn intact_backlog_files_stay_and_no_segment_changes() {
    let stored = Stored::new(0, true);
    let before = BTreeMap::from_iter(stored.segments());
    let disk = stored.damaged(before.keys().next_back().unwrap(), DAMAGES[0]);
    stored.repair(&disk).unwrap();
    for (name, bytes) in before {
        let is_backlog = bytes[8] == 2;
        assert_eq!(disk.read(&name), is_backlog.then_some(bytes));
    }
}

#[test]
fn an_interrupted_repair_can_be_repeated() {
    let stored = Stored::new(0, true);
    for (name, _) in stored.segments().iter().rev().take(3) {
        let damaged = stored.damaged(name, DAMAGES[1]);
        let whole = damaged.copy();
        stored.repair(&whole).unwrap();
        let expected = deliveries(whole);
        for operation in 0.. {
            let disk = FaultyDisk::with_content(&damaged, operation);
            disk.crash_at(disk.operations() + operation);
            if stored.repair(&disk).is_ok() {
                break;
            }
            let disk = disk.after_power_loss();
            stored.repair(&disk).unwrap();
            assert_eq!(deliveries(disk), expected, "{name}, operation {operation}");
        }
    }
}

#[test]
fn messages_of_an_unknown_client_go_to_an_undeclared_queue() {
    let disk = MemoryDisk::default();
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a")]);
    broker.publish("a", 1);
    broker.publish("a", 2);
    let stored = Stored {
        disk,
        copy: Vec::new(),
    };
    let disk = stored.damaged(&stored.segments()[0].0, |bytes| bytes[100] ^= 1);
    let report = stored.repair(&disk).unwrap();
    let client_id = &report.losses[0].client_id;
    assert!(client_id.starts_with("$queue.lost-"), "{report:?}");
    let contents = crate::inspect(&disk, &mut |_| ()).unwrap();
    let sessions = Vec::from_iter(contents.state.sessions.values());
    assert_eq!(sessions.len(), 1);
    assert_eq!(*sessions[0].client_id, **client_id);
    assert_eq!(sessions[0].queued_messages(), 2);
}

#[test]
fn a_repaired_replica_yields_to_other_copies() {
    let stored = Stored::new(0, true);
    let disk = stored.damaged(&stored.segments()[0].0, DAMAGES[2]);
    let plan = stored.plan(&disk).unwrap();
    plan.apply(RepairedLogRank::BelowOtherCopies, 4096).unwrap();
    let end = LogEnd::examine(&disk).unwrap();
    assert_eq!(end.state, EndState::Unknown);
    assert!(end.position < LogEnd::examine(&stored.disk).unwrap().position);
}

//! Tests with logs in the forms of earlier releases.

use std::error::Error;
use std::sync::Arc;

use dunlin_journal::{SessionRecord, SubscriptionFlags, SubscriptionState};
use dunlin_log::{Disk, FaultyDisk, Log, MemoryDisk, OpenError, Options};
use dunlin_router::QUEUE_CLIENT_ID_PREFIX;
use dunlin_session::SessionId;
use dunlin_store::inspect;
use dunlin_time::WallTime;

use super::*;

const NOW: ClockReading = ClockReading {
    wall: WallTime(9_000),
    system_ms: 9_000,
};

/// Snapshot of session 200 in the bytes of release 0.2.0, with the identity `u1:a` and a subscription to `t`.
const OLD_SNAPSHOT: &[u8] = b"\x12\xc8\x01\x01c\x3c\0\0\x02\x06\0#u1:a\0\0\x01t\x05\x05\0\0";
/// Changes of release 0.2.0 that replace the identity of session 200 with `u1:b`.
const OLD_LOGIN: &[u8] = b"\x06\xc8\x01\x06\0#u1:a\x05\xc8\x01\x06\0#u1:b\0\0";
/// Change of a later release that sets the identity of session 200 to `u1:c`.
const NEW_LOGIN: &[u8] = b"\x16\xc8\x01\x04u1:c";

/// Returns options with which the records of a migration fill several segments.
fn options() -> Options {
    Options {
        segment_bytes: 1024,
        low_space_bytes: 0,
        seed: 1,
        ..Options::default()
    }
}

fn open(disk: impl Disk + 'static) -> Result<DiskStore, OpenError> {
    DiskStore::open(Arc::new(disk), options(), &mut |_| ())
}

fn log_with(records: &[&[u8]]) -> MemoryDisk {
    let files = MemoryDisk::default();
    let disk = Arc::new(files.clone());
    let log = Log::open(disk, options(), &mut |_, _| Ok(()), &mut |_| ()).unwrap();
    for record in records {
        log.append(record, dunlin_log::Urgency::Now);
    }
    log.commit_all().unwrap();
    files
}

/// Opens and migrates a store, and commits the result. Returns the number of converted sessions.
fn start(disk: impl Disk + 'static) -> Result<usize, Box<dyn Error>> {
    let store = open(disk)?;
    let sessions = migrate(&store, NOW);
    store.log().commit_all()?;
    Ok(sessions)
}

fn contents(disk: &dyn Disk) -> StoreContents {
    inspect(disk, &mut |_| ()).unwrap()
}

/// Returns the client ID, identity, filters and arrival times of each session.
fn describe(contents: &StoreContents) -> Vec<String> {
    let mut lines = Vec::new();
    for record in contents.state.sessions.values() {
        let filters = Vec::from_iter(record.subscriptions.iter().map(|(filter, _)| filter));
        let identity = &record.identity;
        let arrivals = record.arrivals();
        lines.push(format!(
            "{} {identity:?} {filters:?} {arrivals:?}",
            record.client_id
        ));
    }
    lines
}

fn snapshot(number: u64, record: SessionRecord) -> Vec<u8> {
    let session = SessionId::new(0, number);
    let record = std::borrow::Cow::Owned(record);
    let mut bytes = Vec::new();
    Change::SessionSnapshot { session, record }.write(&mut bytes);
    bytes
}

fn old_queue(number: u64) -> Vec<u8> {
    let client_id = format!("{QUEUE_CLIENT_ID_PREFIX}{number}");
    snapshot(number, SessionRecord::new(client_id.into(), u32::MAX, None))
}

fn old_client(number: u64) -> Vec<u8> {
    let mut record = SessionRecord::new(format!("client {number}").into(), 60, None);
    let subscription = SubscriptionState {
        flags: SubscriptionFlags::from_byte(0),
        identifier: None,
    };
    for filter in [&*format!("{IDENTITY_PREFIX}u3:{number:03}"), "t"] {
        record.subscriptions.push((filter.into(), subscription));
    }
    snapshot(number, record)
}

#[test]
fn a_session_gets_its_latest_identity_and_keeps_its_subscriptions() {
    let history = [OLD_SNAPSHOT, OLD_LOGIN, NEW_LOGIN];
    for (length, identity) in [(1, "u1:a"), (2, "u1:b"), (3, "u1:c")] {
        let files = log_with(&history[..length]);
        let expected = [format!(r#"c Some("{identity}") ["t"] None"#)];
        let mut read_only = contents(&files);
        migrate_in_memory(&mut read_only, NOW);
        assert_eq!(describe(&read_only), expected);

        assert_eq!(start(files.clone()).unwrap(), 1);
        assert_eq!(describe(&contents(&files)), expected);
        assert_eq!(start(files).unwrap(), 0);
    }
}

#[test]
fn messages_of_an_old_queue_age_from_the_last_recorded_time() {
    let last = ClockReading {
        wall: WallTime(1_000),
        system_ms: 5_000,
    };
    let mut clock = Vec::new();
    Change::Clock(last).write(&mut clock);
    let files = log_with(&[&old_queue(1), &clock]);
    assert_eq!(start(files.clone()).unwrap(), 1);
    let state = contents(&files).state;
    let arrivals = state.sessions[&SessionId::new(0, 1)].arrivals();
    assert_eq!(arrivals, Some(&Arrivals::new(last)));
}

#[test]
fn a_log_of_a_later_release_is_refused() {
    let files = log_with(&[OLD_SNAPSHOT, b"\xff\x01"]);
    let error = start(files).unwrap_err().to_string();
    assert!(error.contains("unknown kind of change"), "{error}");
    assert!(error.contains("a newer version"), "{error}");
}

#[test]
fn a_crash_at_any_disk_operation_loses_nothing() {
    let records = Vec::from_iter((1..=100).map(old_client).chain((101..=110).map(old_queue)));
    let old = log_with(&Vec::from_iter(records.iter().map(Vec::as_slice)));
    let undisturbed = FaultyDisk::with_content(&old, 0);
    assert_eq!(start(undisturbed.clone()).unwrap(), records.len());
    let operations = undisturbed.operations();
    let expected = describe(&contents(&undisturbed));

    let mut partly_converted = 0;
    for seed in 0..4 {
        for operation in 0..operations {
            let disk = FaultyDisk::with_content(&old, seed);
            disk.crash_at(operation);
            // The last operations aren't needed for the commit, so the start may succeed.
            let _ = start(disk.clone());
            let after_power_loss = FaultyDisk::with_content(&disk.after_power_loss(), seed);
            disk.restart();
            for disk in [disk, after_power_loss] {
                let remaining = start(disk.clone()).unwrap();
                partly_converted += usize::from((1..records.len()).contains(&remaining));
                let found = describe(&contents(&disk));
                assert_eq!(found, expected, "seed {seed}, operation {operation}");
            }
        }
    }
    assert!(partly_converted > 0, "no crash has hit the migration");
}

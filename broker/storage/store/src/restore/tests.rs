//! Tests of starting a broker with stored data.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::{RetainedChange, SubscriptionFlags, SubscriptionState};
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::{CheckScope, SessionAccess, Settings};
use dunlin_session::{Message, MessageParts};
use dunlin_time::{Clock, ManualClock, WallTime};

use super::*;

/// Starts a broker with the stored data after `after` has elapsed. Returns the number of sessions that have not
/// expired.
fn start(files: &MemoryDisk, manual: &'static ManualClock, after: Duration) -> usize {
    let disk = DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ());
    let disk = Arc::new(disk.unwrap());
    let (clock, metrics) = (Clock::manual(manual), Arc::new(Registry::default()));
    let router = Router::new(Settings::default(), clock, disk.clone(), metrics.clone());
    manual.advance(after);
    disk.restore(&router, clock.now(), &metrics.register_thread())
        .expect("threads can be started");
    disk.commit().unwrap();
    manual.advance(Duration::from_secs(1));
    router.run_due_timers(
        clock.now(),
        &mut router.dispatch(None, metrics.register_thread()),
    );
    router.total_sessions()
}

/// Records a session that expires after one minute.
fn begin_session(disk: &DiskStore) {
    let session_created = Change::SessionCreated {
        session: SessionId::new(0, 1),
        client_id: "client".into(),
        expiry: 60,
        will: None,
    };
    disk.record(&[session_created], Urgency::Now);
}

/// Records retained messages with an expiry time and a stamp, published by a session that is not stored.
fn retain(messages: &[(&str, Option<WallTime>, u64)]) -> DiskStore {
    let files = Arc::new(MemoryDisk::default());
    let disk = DiskStore::open(files, Options::default(), &mut |_| ()).unwrap();
    for (topic, expires, stamp) in messages {
        let parts = MessageParts {
            publisher: SessionId::new(0, 7),
            qos: Qos::AtLeastOnce,
            retain: true,
            expires: *expires,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: b"1",
        };
        let message = Message::new(parts, &mut Vec::new());
        message.set_stamp(*stamp);
        let change = Change::Published {
            message: Cow::Owned(message),
            retained: RetainedChange::Set,
            queued: Cow::Borrowed(&[]),
        };
        disk.record(&[change], Urgency::Now);
    }
    disk
}

/// Restores the store into a router that accepts at most `messages` retained messages.
fn restore(disk: &DiskStore, messages: usize) -> (Arc<Router>, RestoreSummary) {
    let mut settings = Settings::default();
    settings.retained.messages = messages;
    let (clock, metrics) = (Clock::start(), Arc::new(Registry::default()));
    let store = Arc::new(dunlin_router::ports::NoStore);
    let router = Router::new(settings, clock, store, metrics.clone());
    let restored = disk
        .restore(&router, clock.now(), &metrics.register_thread())
        .expect("threads can be started");
    (router, restored)
}

#[test]
fn expired_retained_messages_are_removed() {
    let disk = retain(&[("a", Some(WallTime(1)), 0), ("b", None, 0), ("c", None, 0)]);
    // All stored retained messages are restored, even if there are more than the configured limit.
    let (_, restored) = restore(&disk, 1);
    assert_eq!((restored.retained, disk.message_count()), (2, 2));
}

#[test]
fn expired_messages_of_a_cluster_are_kept() {
    let disk = retain(&[("a", Some(WallTime(1)), 5)]);
    let (router, _) = restore(&disk, 1);
    assert_eq!(
        (disk.message_count(), router.newest_retained_stamp()),
        (1, 5)
    );
}

#[test]
fn mqtt_3_8_3_3_new_sessions_are_not_the_publisher_of_old_retained_messages() {
    let (router, _) = restore(&retain(&[("a", None, 0)]), 1);
    assert_eq!(router.next_unique_id(), 8);
}

#[test]
fn system_clock_adjustments_do_not_expire_sessions() {
    const IN_2026: u64 = 1_767_225_600_000;
    let files = MemoryDisk::default();
    let mut manual: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(0))));
    let open = || DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ());
    let disk = open().unwrap();
    begin_session(&disk);
    disk.record_clock(Clock::manual(manual).read());
    disk.commit().unwrap();
    drop(disk);
    // Each case contains the time to which the system clock is set while the process runs, its time at the next start,
    // and the number of sessions expected before that.
    for (set, next, sessions) in [
        (IN_2026, 0, 1),
        (0, IN_2026, 1),
        (5, IN_2026, 1),
        (IN_2026, 0, 0),
    ] {
        assert_eq!(start(&files, manual, Duration::from_secs(20)), sessions);
        manual.set_system_clock(set);
        let disk = open().unwrap();
        disk.record_clock(Clock::manual(manual).read());
        disk.commit().unwrap();
        let last = disk.clock().unwrap();
        manual = Box::leak(Box::new(ManualClock::resume(last, next)));
    }
}

#[test]
fn sessions_expire_despite_repeated_crashes() {
    let files = MemoryDisk::default();
    let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(1_000_000))));
    let disk = DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ()).unwrap();
    begin_session(&disk);
    disk.commit().unwrap();
    drop(disk);
    let starts = [0, 25, 25, 25].map(|seconds| start(&files, clock, Duration::from_secs(seconds)));
    assert_eq!(starts, [1, 1, 1, 0]);
}

#[test]
fn only_the_newest_session_of_a_client_is_kept() {
    let files = MemoryDisk::default();
    let disk = DiskStore::open(Arc::new(files), Options::default(), &mut |_| ()).unwrap();
    for number in [1, 2] {
        let session_created = Change::SessionCreated {
            session: SessionId::new(0, number),
            client_id: "client".into(),
            expiry: 60,
            will: None,
        };
        disk.record(&[session_created], Urgency::Now);
    }
    let (router, restored) = restore(&disk, 1);
    assert_eq!((restored.sessions, router.total_sessions()), (1, 1));
    assert_eq!(router.session("client").unwrap().id, SessionId::new(0, 2));
    assert_eq!(disk.journal.lock().state.sessions.len(), 1);
}

#[test]
fn a_restored_session_shares_its_names_with_the_store() {
    let files = MemoryDisk::default();
    let disk = DiskStore::open(Arc::new(files), Options::default(), &mut |_| ()).unwrap();
    begin_session(&disk);
    let id = SessionId::new(0, 1);
    let filter = Arc::<str>::from("a/b");
    let subscribed = Change::Subscribed {
        session: id,
        filter: filter.clone(),
        subscription: SubscriptionState {
            flags: SubscriptionFlags::from_byte(1),
            identifier: None,
        },
    };
    disk.record(&[subscribed], Urgency::Now);
    let (router, _) = restore(&disk, 1);
    let session = router.session("client").unwrap();
    let record = disk.session(id).unwrap();
    assert!(Arc::ptr_eq(&session.client_id, &record.client_id));
    assert!(Arc::ptr_eq(&filter, &record.subscriptions[0].0));
    SessionAccess::update(&session, |_, filters| {
        assert!(Arc::ptr_eq(&filter, filters[0].shared_text()));
        CheckScope::Nothing
    });
}

//! Benchmark of recovery after a crash, with a million sessions and ten queued messages per session: `cargo bench -p
//! dunlin-micro --bench recovery [-- DIRECTORY]`.
//!
//! Without a directory the benchmark uses a temporary one. A given directory is kept, and only read if it already
//! exists. A broker can then also be started on it.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use dunlin_codec::Qos;
use dunlin_journal::{
    Change, QueuedDelivery, RetainedChange, SubscriptionFlags, SubscriptionState,
};
use dunlin_log::{Directory, Options};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{Router, Settings};
use dunlin_session::{Delivery, Identifiers, Message, MessageParts, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::{Clock, WallTime};

const SESSIONS: u64 = 1_000_000;
const QUEUED: u64 = 10;
const PAYLOAD: &[u8] = &[b'x'; 64];

fn main() {
    let named = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    let of_its_own =
        || std::env::temp_dir().join(format!("dunlin-recovery-{}", std::process::id()));
    let path = named.as_ref().map_or_else(of_its_own, PathBuf::from);
    if !path.exists() {
        fill(&path);
    }
    read(&path);
    if named.is_none() {
        std::fs::remove_dir_all(&path).expect("the directory can be removed");
    }
}

fn open(path: &PathBuf) -> DiskStore {
    let files = Directory::open(path).expect("a directory");
    let options = Options {
        segment_bytes: 16 << 20,
        ..Options::default()
    };
    DiskStore::open(Arc::new(files), options, &mut |_| ()).expect("a store")
}

fn fill(path: &PathBuf) {
    let begun = Instant::now();
    let disk = open(path);
    let commit_some = |n: u64| {
        if n.is_multiple_of(10_000) {
            while disk.commit().expect("the disk is writable") {}
        }
    };
    for session in 1..=SESSIONS {
        begin(&disk, session);
        commit_some(session);
    }
    // Queues one message per session in each round, so that the messages of a session are far apart on disk.
    for round in 0..QUEUED {
        for session in 1..=SESSIONS {
            queue(&disk, session, round);
            commit_some(session);
        }
    }
    println!("filled in {:.1} s", begun.elapsed().as_secs_f64());
}

fn begin(disk: &DiskStore, session: u64) {
    let id = SessionId::new(0, session);
    let began = Change::SessionCreated {
        session: id,
        client_id: format!("device-{session:08}").into(),
        expiry: u32::MAX,
        will: None,
    };
    let subscribed = Change::Subscribed {
        session: id,
        filter: format!("site/{}/device/{session}/command", session % 1_000).into(),
        subscription: SubscriptionState {
            flags: SubscriptionFlags::new(Qos::AtLeastOnce, false, false, false),
            identifier: None,
        },
    };
    let left = Change::SessionDisconnected {
        session: id,
        at: WallTime(0),
        expiry: u32::MAX,
        will: false,
    };
    disk.record(&[began, subscribed, left], Urgency::Later);
}

fn queue(disk: &DiskStore, session: u64, n: u64) {
    let parts = MessageParts {
        publisher: SessionId::new(0, n),
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic: &format!("site/{}/device/{session}/command", session % 1_000),
        forwarded: &[],
        provenance: &[],
        payload: PAYLOAD,
    };
    let message = Message::new(parts, &mut Vec::new());
    let delivery = Delivery {
        message: message.clone(),
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        unchecked: false,
        stored: true,
    };
    let published = Change::Published {
        message: Cow::Borrowed(&message),
        retained: RetainedChange::Untouched,
        queued: vec![QueuedDelivery::new(SessionId::new(0, session), &delivery)].into(),
    };
    disk.record(&[published], Urgency::Later);
}

fn read(path: &PathBuf) {
    let begun = Instant::now();
    let disk = Arc::new(open(path));
    let opened = begun.elapsed().as_secs_f64();
    let metrics = Arc::new(Registry::default());
    let router = Router::new(
        Settings::default(),
        Clock::start(),
        disk.clone(),
        metrics.clone(),
    );
    let restored = disk
        .restore(&router, router.now(), &metrics.register_thread())
        .expect("threads can be started");
    let ready = begun.elapsed().as_secs_f64();
    let (bytes, _) = disk.bytes();
    println!(
        "{} sessions and {} queued messages in {} MiB: read in {opened:.1} s, ready in {ready:.1} s, \
         {} MiB of memory",
        restored.sessions,
        restored.queued,
        bytes >> 20,
        resident_bytes() >> 20,
    );
}

fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux");
    let pages = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<u64>().ok());
    pages.expect("a number of pages") * 4096
}

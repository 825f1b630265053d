//! Tests of a stream whose store only commits when the test says so.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use dunlin_codec::Qos;
use dunlin_journal::{
    Change, DeliveryState, FormatVersion, QueueEntry, QueuedDelivery, RetainedChange,
};
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{Router, Settings};
use dunlin_session::{Identifiers, MessageParts, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::Clock;

use super::*;

fn open() -> (Stream, Arc<DiskStore>) {
    let files = Arc::new(MemoryDisk::default());
    let store = Arc::new(DiskStore::open(files, Options::default(), &mut |_| ()).unwrap());
    store.allow_format(FormatVersion::NEWEST);
    let metrics = Arc::new(Registry::default());
    let counters = metrics.register_thread();
    let router = Router::new(Settings::default(), Clock::start(), store.clone(), metrics);
    let session = FeedSession::open(&router, "$stream.log", &counters);
    (Stream::new(Reader { session }), store)
}

fn add_message(store: &DiskStore, session: SessionId) {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: &[],
    };
    let entry = QueueEntry {
        message: None,
        identifiers: Identifiers::None,
        state: DeliveryState::Pending,
        qos: Qos::AtLeastOnce,
        retain: false,
        shared: false,
    };
    let change = Change::Published {
        message: Cow::Owned(Message::new(parts, &mut Vec::new())),
        retained: RetainedChange::Untouched,
        queued: vec![QueuedDelivery { session, entry }].into(),
    };
    store.record(&[change], Urgency::Now);
}

#[test]
fn a_message_that_joins_the_batch_of_an_earlier_change_needs_no_further_commit() {
    let (stream, store) = open();
    stream
        .readers
        .borrow_mut()
        .insert(1, (Consumer::default(), 0));
    let mut context = Context::from_waker(Waker::noop());
    let mut running = pin!(stream.run());
    // The creation of the stream is recorded, but not committed.
    let batch = store.last_recorded();
    assert!(running.as_mut().poll(&mut context).is_pending());
    add_message(&store, stream.session().session().id);
    assert_eq!(store.last_recorded(), batch);
    assert!(running.as_mut().poll(&mut context).is_pending());
    assert_eq!(stream.committed.get(), 0);

    assert!(store.commit().unwrap());
    assert!(running.as_mut().poll(&mut context).is_pending());
    assert_eq!(stream.committed.get(), 1);
}

#[test]
fn a_gap_does_not_count_as_skipped_messages() {
    let (mut stream, _) = open();
    stream.gaps.skip_lost(0..10, 0);
    let stored = Offsets {
        epoch: 1,
        first: 15,
        end: 20,
    };
    for (offset, skipped) in [(8, 7), (1000, 5), (stream.gaps.offset_of(12), 3)] {
        stream.find_offset(stored.epoch, offset, stored);
        assert_eq!(stream.totals.take().skipped, skipped, "from {offset}");
    }
}

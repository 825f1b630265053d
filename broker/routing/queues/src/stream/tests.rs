//! Tests of a stream whose store only commits when the test says so.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use dunlin_codec::Qos;
use dunlin_journal::{Change, DeliveryState, QueueEntry, QueuedDelivery, RetainedChange};
use dunlin_log::{MemoryDisk, Options};
use dunlin_metrics::Registry;
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{BacklogExport, BacklogImport, Router, Settings};
use dunlin_session::{Delivery, Identifiers, MessageParts, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::Clock;

use super::*;

fn open() -> (Stream, Arc<DiskStore>) {
    open_on(MemoryDisk::default())
}

fn open_on(files: MemoryDisk) -> (Stream, Arc<DiskStore>) {
    let files = Arc::new(files);
    let store = Arc::new(DiskStore::open(files, Options::default(), &mut |_| ()).unwrap());
    let metrics = Arc::new(Registry::default());
    let counters = metrics.register_thread();
    let router = Router::new(Settings::default(), Clock::start(), store.clone(), metrics);
    let session = FeedSession::open(&router, "$stream.log", &counters);
    let memory = Arc::new(crate::memory::FeedMemory::new(1 << 20));
    (Stream::new(Reader { session, memory }), store)
}

fn message(payload: &[u8]) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload,
    };
    Message::new(parts, &mut Vec::new())
}

fn add_message(store: &DiskStore, session: SessionId) {
    let entry = QueueEntry {
        message: None,
        identifiers: Identifiers::None,
        state: DeliveryState::Pending,
        qos: Qos::AtLeastOnce,
        retain: false,
        group: None,
    };
    let change = Change::Published {
        message: Cow::Owned(message(&[])),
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
    let batch = store.last_recorded_log_position();
    assert!(running.as_mut().poll(&mut context).is_pending());
    add_message(&store, stream.session().session().id);
    assert_eq!(store.last_recorded_log_position(), batch);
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
    for (offset, skipped) in [
        (8, 7),
        (1000, 5),
        (stream.gaps.reader_offset_of_message(12), 3),
    ] {
        stream.find_offset(stored.epoch, offset, stored);
        assert_eq!(stream.totals.take().skipped, skipped, "from {offset}");
    }
}

#[tokio::test]
async fn a_move_leaves_gaps_for_damaged_messages() {
    let files = MemoryDisk::default();
    let (original, source) = open_on(files.clone());
    let text = |offset: u64| format!("message {offset:02}").into_bytes();
    let delivery = |offset| Delivery {
        message: message(&text(offset)),
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        unchecked: false,
        stored: true,
    };
    let original = original.session();
    source.prepend(original.session().id, (0..40).map(delivery).collect());
    source.log().commit_all().unwrap();
    let damaged = [0, 7, 8, 39];
    let name = dunlin_log::segment_name(source.log().attachments()[0]);
    let mut bytes = files.read(&name).unwrap();
    for marker in damaged.map(text) {
        let at = bytes
            .windows(marker.len())
            .position(|part| part == marker)
            .unwrap();
        bytes[at] ^= 1;
    }
    files.put(&name, bytes);

    let (copy, target) = open();
    target.log().commit_all().unwrap();
    let mut export = BacklogExport::new(original.router(), original.session()).await;
    let import = BacklogImport::new(copy.session().router(), copy.session().session())
        .await
        .unwrap();
    while let Some(part) = export.previous().await.unwrap() {
        import.prepend_to_local_backlog(part).unwrap();
    }
    target.log().commit_all().unwrap();

    let moved = Stream::new(copy.reader.clone());
    let mut range = 0..moved.session().offsets().end;
    let mut count = 0;
    while !range.is_empty() {
        for (number, message) in moved.reader.next(&mut range).await.unwrap() {
            assert_eq!(
                message.payload(),
                text(moved.gaps.reader_offset_of_message(number))
            );
            count += 1;
        }
    }
    assert_eq!(count, 40 - damaged.len());
    assert_eq!(moved.gaps.reader_offset_of_message(range.end), 40);
}

//! Encoding of the changes for backlogs, queues and streams.

use super::*;

pub(super) fn changes_of_backlogs() -> Vec<(Change<'static>, &'static str)> {
    let (session, id) = (SessionId::new(0, 200), |id| {
        MessageId::from_u64(id).unwrap()
    });
    let page = crate::Page {
        file: 9,
        offset: 8,
        length: 7,
        messages: 2,
        memory_bytes: 5,
        file_bytes: 4,
        accepted_ms: 3,
        expires: crate::Page::NEVER,
        details: None,
    };
    let details = crate::PageDetails {
        selection: vec![0b101],
        tenants: vec![("a".into(), 5)],
    };
    let part = crate::Page {
        details: details.into_arc_unless_empty(),
        ..page.clone()
    };
    let first = id(5);
    vec![
        (
            Change::PageStored {
                session,
                replaced: 3..5,
                from_tail: vec![id(6), id(8)],
                page: Some(page.clone()),
            },
            "19c801 0302 020602 01 0908070205040300",
        ),
        (
            Change::PageStored {
                session,
                replaced: 3..4,
                from_tail: Vec::new(),
                page: Some(part),
            },
            "23 0105 01 0161 05 19c801 0301 00 01 0908070205040300",
        ),
        (
            Change::PageLoaded {
                session,
                loaded: crate::LoadedPage { page, first },
                entries: vec![entry(6, DeliveryState::Pending)],
                messages: Vec::new(),
            },
            "1ac801 0908070205040300 05 0106 060107",
        ),
        (
            Change::TailLoaded {
                session,
                messages: vec![id(2), id(1)],
            },
            "1bc801 0202ffffffffffffffffff01",
        ),
    ]
}

pub(super) fn changes_of_progress() -> Vec<(Change<'static>, &'static str)> {
    use crate::gaps::{Gap, Gaps};
    use crate::{Cursor, ProgressChange, StreamPosition};
    let id = |id| MessageId::from_u64(id).unwrap();
    let in_partition = |partition, cursor| ProgressChange::Positioned {
        filter: "f".into(),
        partition,
        position: StreamPosition {
            start: "1h".into(),
            cursor,
        },
    };
    let at = |cursor| in_partition(None, cursor);
    let (epoch, offset) = (3, 4);
    let mut arrivals = crate::Arrivals::new(dunlin_time::ClockReading {
        wall: WallTime(5),
        system_ms: 6,
    });
    arrivals.note_message(9);
    let changes = [
        (
            ProgressChange::ArrivalsSet(arrivals.into()),
            "21c801 0505 01 0909 01 0006 ffffffffffffffffff01 05",
        ),
        (ProgressChange::Numbered { epoch, first: 4 }, "1cc801 0304"),
        (
            ProgressChange::GapsSet(Gaps(vec![Gap { number: 2, offset }])),
            "20c801 01 0204",
        ),
        (at(Cursor::Time(5)), "1dc801 0166 023168 000005"),
        (
            in_partition(Some(7), Cursor::Time(5)),
            "25c801 07 0166 023168 000005",
        ),
        (
            at(Cursor::Offset { epoch, offset }),
            "1dc801 0166 023168 010304",
        ),
        (
            at(Cursor::LastValues { epoch, offset }),
            "1dc801 0166 023168 020304",
        ),
        (
            ProgressChange::Failed {
                message: id(6),
                failures: 2,
            },
            "1ec801 0602",
        ),
        (
            ProgressChange::Consumed(vec![id(6), id(8)]),
            "1fc801 020602",
        ),
    ];
    let session = SessionId::new(0, 200);
    changes
        .map(|(change, hex)| (Change::Progressed { session, change }, hex))
        .into_iter()
        .chain([(Change::StreamNamed(crate::StreamName(300)), "22 ac02")])
        .chain([(
            Change::NumbersReceived {
                sequence: std::num::NonZeroU64::MIN,
                range: crate::ReceivedRange { start: 2, end: 300 },
            },
            "26 01 02 ac02",
        )])
        .collect()
}

#[test]
fn changes_of_backlogs_and_progress_are_written_and_read() {
    for (change, expected) in changes_of_backlogs()
        .into_iter()
        .chain(changes_of_progress())
    {
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        assert_eq!(hex(&bytes), expected.replace(' ', ""));
        let read = Change::read(&mut RecordReader(&bytes), &mut Vec::new()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{change:?}"));
    }
}

pub(super) const DEFERRED: &str = "180601c801060107";

#[test]
fn entries_for_backlogs_follow_as_a_change_of_their_own() {
    let mut both = [queued(), queued()].concat();
    both[0].entry.state = DeliveryState::Deferred;
    let message = MessageId::from_u64(6).unwrap();
    let change = |queued| Change::Enqueued { message, queued };
    let (mut bytes, mut large) = (Vec::new(), Vec::new());
    change(both.clone().into()).write(&mut bytes);
    assert_eq!(hex(&bytes), format!("080601c801060107{DEFERRED}"));
    let mut encoded = crate::EncodedDeliveries::default();
    encoded.extend(&both);
    encoded.write(&change(Cow::default()), &mut large);
    assert_eq!(large, bytes);
}

#[test]
fn a_record_for_a_page_that_the_backlog_lacks_is_an_error() {
    for (change, _) in changes_of_backlogs().into_iter().take(2) {
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        let mut state = StoreState::recovering();
        // The snapshot of an unknown session may follow.
        state.read(&bytes, 1, &mut Vec::new()).unwrap();
        let snapshot = Change::SessionSnapshot {
            session: SessionId::new(0, 200),
            record: Cow::Owned(record()),
        };
        state.apply([snapshot], 1);
        let error = state.read(&bytes, 1, &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("lacks the page"), "{error}");
    }
}

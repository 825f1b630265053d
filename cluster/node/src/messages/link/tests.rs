use super::*;
use crate::frames::messages::{MessageFrame, read_message_frame};
use crate::messages::lane::MAX_UNCONFIRMED_BYTES;
use crate::testing::MockTransport;

fn link(transport: &Arc<MockTransport>) -> Link {
    let node = NodeId(2.try_into().expect("not 0"));
    let store = StoreId::new(2).expect("not 0");
    let link = Link::new(node, store, transport.clone(), 3);
    link.set_up(Epoch(1), 1);
    link.start_draining();
    link.finish_draining(0);
    link
}

/// Sends a message of this size over the link. Returns whether the link accepted the message.
fn send(link: &Link, acks: Option<&Arc<PendingAcks>>, bytes: usize) -> bool {
    let header = BatchHeader {
        epoch: Epoch(1),
        ..BatchHeader::default()
    };
    let taken = link.add(header, DeliveryClass::Shared, None, acks, |out| {
        out.resize(out.len() + bytes, 0);
    });
    link.flush(0);
    taken.is_ok()
}

#[test]
fn unconfirmed_batches_are_sent_first_after_a_broken_link() {
    let transport = Arc::new(MockTransport::default());
    let (link, acks) = (link(&transport), Arc::default());
    for _ in 0..2 {
        send(&link, Some(&acks), 1);
    }
    link.handle_connection_lost();
    send(&link, Some(&acks), 1);
    let numbers = transport
        .take()
        .into_iter()
        .map(|(_, frame)| match read_message_frame(&frame) {
            Ok(MessageFrame::Batch(header, _)) => header.batch_id,
            _ => panic!("not a batch"),
        });
    assert_eq!(numbers.collect::<Vec<_>>(), [1, 2, 1, 2, 3]);
}

#[test]
fn messages_with_a_waiting_publisher_may_exceed_the_limit() {
    let (link, acks) = (link(&Arc::default()), Arc::default());
    for _ in 0..=MAX_UNCONFIRMED_BYTES >> 20 {
        assert!(send(&link, Some(&acks), 1 << 20));
    }
    assert!(!send(&link, None, 1));
    assert!(send(&link, Some(&acks), 1));
}

#[test]
fn a_batch_that_was_never_sent_cannot_be_confirmed() {
    let transport = Arc::new(MockTransport::default());
    let (link, acks) = (link(&transport), Arc::default());
    send(&link, Some(&acks), 1);
    *transport.capacity.lock() = Some(0);
    send(&link, Some(&acks), 1);
    link.confirmed(Epoch(1), 0, 2);
    assert!(!acks.is_complete());
    *transport.capacity.lock() = None;
    link.retry();
    link.confirmed(Epoch(1), 0, 2);
    assert!(acks.is_complete());
}

#[test]
fn messages_count_as_unconfirmed_until_their_batch_is_confirmed_or_queued() {
    let link = link(&Arc::default());
    let acks = Arc::default();
    let header = BatchHeader {
        epoch: Epoch(1),
        ..BatchHeader::default()
    };
    let key = Some(LaneKey {
        publisher: SessionId::SERVER,
        payload_bytes: 1,
    });
    // The last batch only requests a confirmation.
    for key in [key, key, None] {
        let added = link.add(header, NUMBERED, key, Some(&acks), |out| out.push(0));
        assert_eq!(added, Ok(()));
        link.flush(0);
    }
    assert_eq!(link.unconfirmed_messages(), 2);
    link.confirmed(Epoch(1), 0, 1);
    assert_eq!(link.unconfirmed_messages(), 1);
    link.set_down(|_| ());
    assert_eq!(link.unconfirmed_messages(), 0);
}

const NUMBERED: DeliveryClass = DeliveryClass::Numbered { is_retained: false };
const LARGE_BYTES: usize = 50 << 20;
/// Lanes of the first worker for QoS 1 and QoS 0.
const QOS_1: u16 = 2;
const QOS_0: u16 = 3;

/// Publishes a message on the first worker. It has QoS 1 if there are `acks`, and QoS 0 otherwise.
fn publish(link: &Link, publisher: u64, acks: Option<&Arc<PendingAcks>>, payload_bytes: usize) {
    let header = BatchHeader {
        epoch: Epoch(1),
        thread: FIRST_WORKER_THREAD,
        ..BatchHeader::default()
    };
    let class = acks.map_or(DeliveryClass::AtMostOnce, |_| NUMBERED);
    let key = LaneKey {
        publisher: SessionId::from_u64(publisher),
        payload_bytes,
    };
    let put = |out: &mut Vec<u8>| out.extend_from_slice(&vec![0; payload_bytes]);
    assert_eq!(link.add(header, class, Some(key), acks, put), Ok(()));
    link.flush(FIRST_WORKER_THREAD);
}

/// Returns the lane, the number and the size of the messages of each batch that was sent since the last call.
fn batches(transport: &MockTransport) -> Vec<(u16, u64, usize)> {
    let describe = |(_, frame): (_, Bytes)| match read_message_frame(&frame) {
        Ok(MessageFrame::Batch(header, rest)) => (header.thread, header.batch_id, rest.0.len()),
        _ => panic!("not a batch"),
    };
    transport.take().into_iter().map(describe).collect()
}

#[test]
fn only_its_own_publisher_waits_for_a_large_message() {
    let transport = Arc::new(MockTransport::default());
    let (link, large) = (link(&transport), QOS_0 | LARGE_MESSAGE_LANE_BIT);
    publish(&link, 1, None, 10);
    publish(&link, 1, None, LARGE_BYTES);
    publish(&link, 1, None, 11);
    publish(&link, 2, None, 20);
    // The large message waits until an empty batch confirms the publisher's first message.
    let sent = [(QOS_0, 0, 10), (QOS_0, 1, 0), (QOS_0, 0, 20)];
    assert_eq!(batches(&transport), sent);
    link.confirmed(Epoch(1), QOS_0, 1);
    let sent = [(large, 1, LARGE_BYTES), (large, 2, 11)];
    assert_eq!(batches(&transport), sent);
    link.confirmed(Epoch(1), large, 1);
    publish(&link, 1, None, 12);
    assert_eq!(batches(&transport), [(large, 3, 12)]);
    link.confirmed(Epoch(1), large, 3);
    publish(&link, 1, None, 13);
    assert_eq!(batches(&transport), [(QOS_0, 0, 13)]);
    assert_eq!(large, 0x8003, "the number is sent to other nodes");
}

#[test]
fn a_slow_large_message_is_not_queued_while_the_node_responds() {
    let transport = Arc::new(MockTransport::default());
    let (link, acks) = (link(&transport), Arc::default());
    publish(&link, 1, Some(&acks), LARGE_BYTES);
    for number in 1..600 {
        link.retry();
        assert!(!link.is_unresponsive());
        link.confirmed(Epoch(1), QOS_1, number);
    }
    let with_messages = batches(&transport).into_iter().filter(|it| it.2 > 0);
    assert_eq!(with_messages.count(), 1);
    assert!(!acks.is_complete());
    (0..70).for_each(|_| link.retry());
    assert!(link.is_unresponsive());
}

#[test]
fn messages_around_a_large_one_are_queued_in_order() {
    let (link, acks) = (link(&Arc::default()), Arc::default());
    for megabytes in [0, 2, 1] {
        publish(&link, 1, Some(&acks), (megabytes << 20) + 1);
    }
    let mut queued = Vec::new();
    link.set_silent(|batch| queued.push(batch.len() >> 20));
    assert_eq!(queued, [0, 2, 1]);
}

#[test]
fn waiting_for_all_threads_covers_messages_without_a_confirmation() {
    let transport = Arc::new(MockTransport::default());
    let (link, all) = (link(&transport), Arc::default());
    link.wait_for_all_threads(&all);
    assert!(all.is_complete());
    publish(&link, 1, None, 10);
    publish(&link, 1, Some(&Arc::default()), 11);
    link.wait_for_all_threads(&all);
    let sent = [(QOS_0, 0, 10), (QOS_1, 1, 11), (QOS_0, 1, 0)];
    assert_eq!(batches(&transport), sent);
    for lane in [QOS_0, QOS_1] {
        assert!(!all.is_complete());
        link.confirmed(Epoch(1), lane, 1);
    }
    assert!(all.is_complete());
}

#[test]
fn a_reconnecting_client_only_waits_for_its_own_large_messages() {
    let link = link(&Arc::default());
    publish(&link, 1, None, 1 << 20);
    publish(&link, 2, None, 10);
    let [first, second] = [1, 2].map(|publisher| {
        let acks = Arc::default();
        link.track_unconfirmed_messages_of(
            FIRST_WORKER_THREAD,
            SessionId::from_u64(publisher),
            &acks,
        );
        acks
    });
    assert!(!second.is_complete());
    link.confirmed(Epoch(1), QOS_0, 1);
    assert!(second.is_complete() && !first.is_complete());
    link.confirmed(Epoch(1), QOS_0 | LARGE_MESSAGE_LANE_BIT, 1);
    assert!(first.is_complete());
}

/// Returns a link that holds back QoS 1 messages until its node has received those in its queue.
fn draining_link(transport: &Arc<MockTransport>) -> Link {
    let link = link(transport);
    link.set_silent(|_| ());
    link.confirmed(Epoch(1), QOS_0, 0);
    link.start_draining();
    link
}

#[test]
fn a_message_that_is_queued_late_is_not_overtaken() {
    for is_queued_after_draining in [false, true] {
        let transport = Arc::default();
        let link = draining_link(&transport);
        let checked = link.queued_count();
        if is_queued_after_draining {
            link.finish_draining(checked);
            assert_eq!(link.stage(), Stage::Direct);
        }
        link.message_queued();
        publish(&link, 1, Some(&Arc::default()), 10);
        link.finish_draining(checked);
        assert_eq!(batches(&transport), []);
        link.finish_draining(link.queued_count());
        assert_eq!(batches(&transport), [(QOS_1, 1, 10)]);
    }
}

#[test]
fn an_outdated_check_of_the_queue_does_not_end_queueing() {
    let link = draining_link(&Arc::default());
    let checked = link.queued_count();
    link.set_silent(|_| ());
    link.finish_draining(checked);
    assert_eq!(link.stage(), Stage::Silent);
    link.set_down(|_| ());
    link.start_draining();
    assert_eq!(link.stage(), Stage::Down);
}

#[test]
fn a_sequence_continues_through_the_queue_and_back() {
    let transport = Arc::new(MockTransport::default());
    let link = link(&transport);
    let acks = Arc::default();
    let first_position = |frame: &[u8]| match read_message_frame(frame) {
        Ok(MessageFrame::Batch(header, _)) => header.first_message.map(|number| number.position),
        _ => panic!("not a batch"),
    };
    let add = || {
        let header = BatchHeader {
            thread: FIRST_WORKER_THREAD,
            ..BatchHeader::default()
        };
        link.add(header, NUMBERED, None, Some(&acks), |out| out.push(0))
    };
    // The first message precedes the cluster version that has numbers.
    assert_eq!(add(), Ok(()));
    link.start_numbering(|| NonZeroU64::MIN);
    assert_eq!([add(), add()], [Ok(()); 2]);
    link.flush(FIRST_WORKER_THREAD);
    assert_eq!(add(), Ok(()));

    let mut moved = Vec::new();
    link.set_silent(|batch| moved.push(first_position(batch)));
    assert_eq!(moved, [None, Some(0), Some(2)]);
    let queued = add().expect_err("the link queues").number;
    assert_eq!(queued.map(|number| number.position), Some(3));

    transport.take();
    link.confirmed(Epoch(0), QOS_1, 1);
    link.start_draining();
    assert_eq!(add(), Ok(()));
    link.flush(FIRST_WORKER_THREAD);
    link.finish_draining(0);
    let sent = transport.take().into_iter();
    assert_eq!(
        Vec::from_iter(sent.map(|(_, frame)| first_position(&frame))),
        [Some(4)]
    );
}

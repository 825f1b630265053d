//! Bursts for subscribers on other workers.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use dunlin_codec::{Burst, ReasonCode, Version};
use dunlin_router::{Published, QueueLimits, Sender, Settings};

use super::{Broker, publication, queued};

#[tokio::test]
async fn a_qos_1_burst_reaches_another_worker_in_order_until_the_queue_is_full() {
    let broker = Broker::new(Settings {
        workers: 2,
        back_pressure_timeout: Duration::ZERO,
        queue: QueueLimits {
            messages: 20,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    for _ in 0..17 {
        broker.publish(&broker.dispatch, "t", b"earlier");
    }
    let mut other_worker = broker.router.dispatch(Some(1), Arc::default());
    let packet = |id| [0x32, 6, 0, 1, b't', 0, id, b'0' + id];
    let packets: Vec<u8> = (1..=5).flat_map(packet).collect();
    let burst = Burst::find(&packets, "t", Version::Mqtt311, other_worker.burst_limits()).unwrap();
    // Messages in the mailbox count, so the last two are refused instead of being dropped after their acknowledgement.
    let accepted = other_worker.publish_burst(publication("t", b"1"), burst);
    assert_eq!(accepted.unwrap().refused, [3, 4]);
    other_worker.flush();
    let context = &mut Context::from_waker(Waker::noop());
    let polled = broker.dispatch.borrow_mut().poll_mailboxes(context);
    assert!(polled.is_ready());
    let published = other_worker.publish_burst(publication("t", b"1"), burst);
    assert_eq!(published.unwrap().refused, [0, 1, 2, 3, 4]);
    assert_eq!(queued(&session)[17..], [b"1", b"2", b"3"]);
}

/// Publishes a QoS 1 burst with the payloads "1" to "4" to the topic "t".
fn publish_each(broker: &Broker) -> (usize, Published) {
    let packet = |id: u8| [0x32, 6, 0, 1, b't', 0, id, b'0' + id];
    let packets: Vec<u8> = (1..=4).flat_map(packet).collect();
    let mut dispatch = broker.dispatch.borrow_mut();
    let burst = Burst::find(&packets, "t", Version::Mqtt311, dispatch.burst_limits()).unwrap();
    let published = dispatch.publish_each(publication("t", b"1"), burst, &Sender::default());
    published.unwrap()
}

#[tokio::test]
async fn the_members_of_a_shared_subscription_take_turns_within_a_burst() {
    let broker = Broker::new(Settings::default());
    let one = broker.attach("a", false).await.unwrap().session;
    let other = broker.attach("b", false).await.unwrap().session;
    broker.subscribe(&one, "$share/g/t");
    broker.subscribe(&other, "$share/g/t");
    let (count, last) = publish_each(&broker);
    assert_eq!((count, last.reason()), (4, ReasonCode::Success));
    let mut received = [queued(&one).concat(), queued(&other).concat()];
    received.sort();
    assert_eq!(received, [b"13".to_vec(), b"24".to_vec()]);
}

#[tokio::test]
async fn a_burst_that_is_published_message_by_message_ends_with_the_first_refusal() {
    let broker = Broker::new(Settings {
        back_pressure_timeout: Duration::ZERO,
        queue: QueueLimits {
            messages: 20,
            ..Settings::default().queue
        },
        ..Settings::default()
    });
    let session = broker.attach("a", false).await.unwrap().session;
    broker.subscribe(&session, "t");
    for _ in 0..20 {
        broker.publish(&broker.dispatch, "t", b"earlier");
    }
    let (count, last) = publish_each(&broker);
    assert_eq!((count, last.reason()), (1, ReasonCode::QuotaExceeded));
}

//! Large fan-outs: messages with very many recipients, which are queued in slices.

use dunlin_auth::AccessPolicy;
use dunlin_router::Settings;
use dunlin_time::Clock;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{LocalSet, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::turns::{SUBACK, SUBSCRIBE, connect};

/// Returns a broker that slices messages with more than one recipient, and two subscribers of the topic "t".
async fn start() -> (Broker, [TcpStream; 2]) {
    let settings = Settings {
        large_fan_out: 1,
        ..Settings::default()
    };
    let broker = Broker::with_settings(AccessPolicy::allow_all(), Clock::start(), settings);
    let mut subscribers = [
        broker.client(&connect(b'a')).await,
        broker.client(&connect(b'b')).await,
    ];
    for subscriber in &mut subscribers {
        subscriber.write_all(&SUBSCRIBE).await.unwrap();
        assert_eq!(read(subscriber, 5).await, SUBACK);
    }
    (broker, subscribers)
}

#[tokio::test]
async fn the_acknowledgement_follows_the_last_slice() {
    let run = async {
        let (broker, subscribers) = start().await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let publish = [0x32, 6, 0, 1, b't', 0, 1, b'x'];
        publisher.write_all(&publish).await.unwrap();
        assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 1]);
        assert!(!broker.router.has_large_fan_outs());
        for mut subscriber in subscribers {
            assert_eq!(read(&mut subscriber, 8).await, publish);
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn all_messages_arrive_in_order_although_their_publisher_has_left() {
    let run = async {
        let (broker, subscribers) = start().await;
        let mut publisher = broker.client(&connect(b'p')).await;
        let messages: Vec<u8> = (0..50).flat_map(|it| [0x30, 4, 0, 1, b't', it]).collect();
        publisher.write_all(&messages).await.unwrap();
        drop(publisher);
        for mut subscriber in subscribers {
            assert_eq!(read(&mut subscriber, messages.len()).await, messages);
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn mqtt_4_3_3_10_a_retransmission_after_a_protocol_error_is_not_delivered_again() {
    let run = async {
        let (broker, [mut subscriber, _other]) = start().await;
        let store = broker.store.clone();
        tokio::task::spawn_local(async move {
            loop {
                store.commit();
                yield_now().await;
            }
        });
        let mut persistent = connect(b'p');
        persistent[9] = 0;
        let mut publisher = broker.client(&persistent).await;
        // The invalid packet ends the connection while the message is being queued.
        let packets = [0x34, 6, 0, 1, b't', 0, 1, b'x', 0x00, 0];
        publisher.write_all(&packets).await.unwrap();
        let has_left = async {
            while broker.router.session("p").unwrap().is_connected() {
                yield_now().await;
            }
        };
        timeout(RESPONSE_TIMEOUT, has_left).await.unwrap();
        let mut publisher = TcpStream::connect(broker.address).await.unwrap();
        publisher.write_all(&persistent).await.unwrap();
        assert_eq!(read(&mut publisher, 4).await, [0x20, 2, 1, 0]);
        let packets = [0x3C, 6, 0, 1, b't', 0, 1, b'x', 0x30, 4, 0, 1, b't', b'y'];
        publisher.write_all(&packets).await.unwrap();
        assert_eq!(read(&mut publisher, 4).await, [0x50, 2, 0, 1]);
        assert_eq!(read(&mut subscriber, 8).await[7], b'x');
        subscriber.write_all(&[0x40, 2, 0, 1]).await.unwrap();
        assert_eq!(read(&mut subscriber, 6).await, packets[8..]);
    };
    LocalSet::new().run_until(run).await;
}

//! Relayed connections that are asked to park, so that their session can move to the relaying node.

use std::pin::Pin;
use std::sync::Arc;

use dunlin_connection::{
    Feeds, LocateError, PreAuthenticated, Relays, SessionLocation, SessionLocator, SessionRequest,
};
use dunlin_queues::{
    Catalog, Definition, FeedId, FeedKind, QueueSettings, Settings, SingleNode, supervise,
};
use dunlin_router::Partitioning;
use dunlin_time::Clock;
use dunlin_topic::SubscriptionBuf;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::timeout;

use crate::broker::{Broker, RESPONSE_TIMEOUT, read};
use crate::{durable, turns};

const RELAY_ID: u64 = 7;

/// Locator that finds all sessions on this node.
struct LocalSessions(Arc<Relays>);

impl SessionLocator for LocalSessions {
    fn locate<'a>(
        &'a self,
        _: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async { Ok(SessionLocation::Local(None)) })
    }

    fn relays(&self) -> &Arc<Relays> {
        &self.0
    }
}

/// The relaying node's end of a connection.
struct Relay {
    stream: DuplexStream,
    forwarded_bytes: u64,
}

impl Relay {
    async fn exchange(&mut self, packets: &[u8], response: &[u8]) {
        self.stream.write_all(packets).await.unwrap();
        self.forwarded_bytes += packets.len() as u64;
        assert_eq!(read(&mut self.stream, response.len()).await, response);
    }
}

/// Starts a broker that commits by itself, and has a queue for the topic "t".
pub async fn broker_with_queue(
    clock: Clock,
    relays: &Arc<Relays>,
    feeds: &Feeds,
    id: &FeedId,
) -> Broker {
    let definition = Definition {
        id: id.clone(),
        topics: vec![SubscriptionBuf::new("t").unwrap()],
        settings: Settings::Queue(QueueSettings::default()),
        partitioning: Partitioning::NONE,
    };
    feeds.declare(Catalog::from([(id.clone(), Arc::new(definition))]));
    let broker = Broker::in_cluster(
        clock,
        Arc::new(LocalSessions(relays.clone())),
        feeds.clone(),
    );
    broker.commit_continuously();
    spawn_local(supervise(feeds.clone(), broker.router.clone(), SingleNode));
    let is_open = feeds.wait_until_open(|_| true);
    timeout(RESPONSE_TIMEOUT, is_open).await.unwrap();
    broker
}

/// Waits until a queue has a consumer. Before that, it would put messages into its backlog.
pub async fn wait_for_consumer(feeds: &Feeds, queue: &FeedId) {
    let has_joined = async {
        while feeds.status(queue).await.unwrap().consumers.is_empty() {
            yield_now().await;
        }
    };
    timeout(RESPONSE_TIMEOUT, has_joined).await.unwrap();
}

#[tokio::test]
async fn a_consumer_with_an_unacknowledged_message_refuses_to_park_at_once() {
    let run = async {
        let relays = Arc::new(Relays::new(0));
        let feeds = Feeds::default();
        let queue = FeedId::new(FeedKind::Queue, "q").unwrap();
        let broker = broker_with_queue(Clock::start(), &relays, &feeds, &queue).await;
        let mut relay = Relay {
            stream: broker.connect_relayed(PreAuthenticated {
                relay_id: Some(RELAY_ID),
                ..PreAuthenticated::default()
            }),
            forwarded_bytes: 0,
        };
        let connack = [0x20, 2, 0, 0];
        relay.exchange(&durable::connect(b'c'), &connack).await;
        let subscribe = b"\x82\x0d\0\x01\0\x08$queue/q\x01";
        relay.exchange(subscribe, &turns::SUBACK).await;
        wait_for_consumer(&feeds, &queue).await;
        let mut publisher = broker.client(&turns::connect(b'p')).await;
        let publish = [0x32, 6, 0, 1, b't', 0, 1, b'x'];
        publisher.write_all(&publish).await.unwrap();
        let delivery = read(&mut relay.stream, publish.len()).await;
        assert_eq!(delivery[..5], publish[..5]);

        // The paused relay forwards no PUBACK, so a connection that waited for it would never answer.
        let parking = relays.park(RELAY_ID, relay.forwarded_bytes);
        assert!(timeout(RESPONSE_TIMEOUT, parking).await.unwrap().is_err());

        let puback_and_pingreq = [0x40, 2, delivery[5], delivery[6], 0xC0, 0];
        relay.exchange(&puback_and_pingreq, &[0xD0, 0]).await;
        let parking = relays.park(RELAY_ID, relay.forwarded_bytes);
        assert!(timeout(RESPONSE_TIMEOUT, parking).await.unwrap().is_ok());
    };
    LocalSet::new().run_until(run).await;
}

//! Messages between cluster nodes while a disk is low on space. Packets are encoded as MQTT 5.

use dunlin_codec::Qos;
use dunlin_connection::ConnectionLimits;
use dunlin_metrics::Counter;
use dunlin_router::Recipients;
use dunlin_router::ports::OfflineDestination;
use dunlin_session::{Message, MessageParts, SessionId};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, read};

/// Client ID of the simulated other node. It contains the ID of that node's session store.
const NODE: &str = "$node.2";

const REFUSED: u8 = 0x97;
const NO_SUBSCRIBERS: u8 = 0x10;

/// Connects the simulated other node to the broker.
pub async fn connect(broker: &Broker) -> TcpStream {
    let limits = ConnectionLimits {
        is_bridge: true,
        is_node: true,
        ..ConnectionLimits::default()
    };
    broker.context.limits.store(limits.into());
    let mut node = TcpStream::connect(broker.address).await.unwrap();
    let connect = b"\x10\x14\0\x04MQTT\x05\x02\0\0\0\0\x07$node.2";
    node.write_all(connect).await.unwrap();
    let head = read(&mut node, 2).await;
    let rest = read(&mut node, head[1].into()).await;
    assert_eq!((head[0], rest[1]), (0x20, 0));
    node
}

/// Queues QoS 1 messages for the simulated other node, with one byte of payload each.
fn queue(broker: &Broker, payloads: &[u8]) {
    queue_payloads(broker, payloads.chunks(1));
}

/// Queues QoS 1 messages for the simulated other node.
pub fn queue_payloads<'a>(broker: &Broker, payloads: impl IntoIterator<Item = &'a [u8]>) {
    let mut dispatch = broker
        .router
        .dispatch(None, broker.metrics.register_thread());
    for payload in payloads {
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
        let destination = OfflineDestination {
            store_id: 2,
            qos: Qos::AtLeastOnce,
            recipients: Recipients::Persistent,
        };
        dispatch.queue_for_node(&Message::new(parts, &mut Vec::new()), destination);
    }
    dispatch.flush();
}

async fn expect_message(node: &mut TcpStream, packet_id: u8, payload: u8) {
    let publish = [0x32, 7, 0, 1, b't', 0, packet_id, 0, payload];
    assert_eq!(read(node, publish.len()).await, publish);
}

async fn puback(node: &mut TcpStream, packet_id: u8, reason: u8) {
    let puback = [0x40, 3, 0, packet_id, reason];
    node.write_all(&puback).await.unwrap();
}

#[tokio::test]
async fn a_message_that_a_node_can_never_accept_is_dropped() {
    let run = async {
        let (broker, _) = Broker::with_manual_clock();
        let mut node = connect(&broker).await;
        queue(&broker, b"abc");
        expect_message(&mut node, 1, b'a').await;
        // The message is dropped after reason code 0x87 (Not authorized).
        puback(&mut node, 1, 0x87).await;
        expect_message(&mut node, 2, b'b').await;
        assert_eq!(broker.metrics.total(Counter::DroppedByNode), 1);
        puback(&mut node, 2, REFUSED).await;
        expect_message(&mut node, 3, b'c').await;
        assert_eq!(broker.metrics.total(Counter::DroppedByNode), 2);
        let incidents = broker.metrics.incidents().recent(0);
        let incidents = incidents.iter().map(|entry| &entry.incident);
        for incident in incidents {
            assert_eq!(incident.topic.as_deref(), Some("t"));
            assert!(incident.cause.contains(NODE), "{}", incident.cause);
        }
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn messages_of_other_nodes_are_accepted_while_disk_space_is_low() {
    let run = async {
        let (broker, _) = Broker::with_manual_clock();
        let mut node = connect(&broker).await;
        broker.router.set_storage_low(true);
        node.write_all(&[0x32, 7, 0, 1, b't', 0, 1, 0, b'x'])
            .await
            .unwrap();
        assert_eq!(read(&mut node, 5).await, [0x40, 3, 0, 1, NO_SUBSCRIBERS]);
        assert_eq!(broker.metrics.total(Counter::PublishesStorageFull), 0);
    };
    LocalSet::new().run_until(run).await;
}

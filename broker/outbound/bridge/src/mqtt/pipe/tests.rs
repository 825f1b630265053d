use dunlin_codec::{
    Decoded, Packet, PropertiesBuf, Qos, SubscribeFiltersBuf, SubscriptionOptions, decode,
};
use dunlin_net::client::ReadWrite;
use dunlin_session::SessionState;
use dunlin_session::client::Options;
use dunlin_time::Clock;
use tokio::io::{AsyncWriteExt, duplex};

use super::*;
use crate::client::capabilities::Capabilities;
use crate::client::connection::Connection;
use crate::client::handshake::Handshake;
use crate::mqtt::send_rules::SendRules;

/// Returns an MQTT connection that the broker has accepted.
pub(super) async fn connection() -> Connection {
    let (near, mut far) = duplex(1024);
    far.write_all(&[0x20, 3, 0, 0, 0]).await.unwrap();
    let handshake = Handshake::new(Options::default(), Capabilities::ALL, 10, RETRY_DELAY);
    let open = async { Ok(Box::new(near) as Box<dyn ReadWrite>) };
    let established = handshake.perform(open, SessionState::default(), Clock::start());
    let established = established.await.map_err(|failure| failure.error);
    let mut connection = established.unwrap().connection;
    connection.wire.output.clear();
    connection
}

/// Returns the payloads of the messages that were published on the connection, and the packet ID of the last one.
fn published(connection: &mut Connection) -> (Vec<Vec<u8>>, Option<PacketId>) {
    let output = std::mem::take(&mut connection.wire.output);
    let (mut payloads, mut last, mut at) = (Vec::new(), None, 0);
    while let Ok(Decoded::Packet { packet, length }) =
        decode(&output[at..], connection.version, u32::MAX)
    {
        if let Packet::Publish(publish) = packet {
            payloads.push(publish.payload.to_vec());
            last = publish.packet_id;
        }
        at += length;
    }
    (payloads, last)
}

#[tokio::test]
async fn messages_keep_their_order_behind_a_temporarily_refused_one() {
    let (mut pipe, mut connection) = (
        Pipe::new(&Context::for_tests(None), BrokerSide::Local),
        connection().await,
    );
    let mut now = Now::default();
    let mut number = 0;
    let mut message = |topic: &str, payload: &[u8]| {
        number += 1;
        let mut mapped = TransitMessage::new(topic.into(), payload.into());
        mapped.qos = Qos::AtLeastOnce;
        mapped.origin.number = number;
        mapped
    };
    pipe.enqueue(now, message("valve", b"open"));
    pipe.publish_pending(now, &mut connection, SendRules::default());
    let (_, id) = published(&mut connection);
    pipe.on_ack(now, id.unwrap(), ReasonCode::QuotaExceeded);

    pipe.enqueue(now, message("valve", b"close"));
    pipe.enqueue(now, message("lamp", b"on"));
    pipe.publish_pending(now, &mut connection, SendRules::default());
    assert_eq!(published(&mut connection).0, [b"on"]);
    assert_eq!(pipe.queued(), 2);
    now.monotonic = now.monotonic + RETRY_DELAY;
    pipe.publish_pending(now, &mut connection, SendRules::default());
    assert_eq!(published(&mut connection).0, [&b"open"[..], b"close"]);
    assert_eq!((pipe.queued(), pipe.queued_bytes()), (0, 0));
}

#[tokio::test]
async fn a_message_without_an_answer_can_be_skipped_and_is_not_sent_again() {
    let mut pipe = Pipe::new(&Context::for_tests(None), BrokerSide::Local);
    let (mut now, mut first) = (Now::default(), connection().await);
    for topic in ["bad", "good"] {
        let mut mapped = TransitMessage::new(topic.into(), topic.into());
        mapped.qos = Qos::AtLeastOnce;
        pipe.enqueue(now, mapped);
    }
    pipe.publish_pending(now, &mut first, SendRules::default());
    assert_eq!(pipe.skip_message_blocking_delivery(now, true), None);
    now = now + Duration::from_secs(30);
    assert_eq!(
        pipe.skip_message_blocking_delivery(now, false),
        None,
        "an outage"
    );
    assert_eq!(
        pipe.message_blocking_delivery(now.monotonic, true)
            .unwrap()
            .topic,
        "bad"
    );
    assert!(pipe.skip_message_blocking_delivery(now, true).is_some());
    assert_eq!(pipe.intake.traffic.snapshot().skipped, 1);
    let mut second = connection().await;
    pipe.destination_connected(now, false, &[]);
    pipe.publish_pending(now, &mut second, SendRules::default());
    assert_eq!(published(&mut second).0, [b"good"]);
    assert_eq!(pipe.message_blocking_delivery(now.monotonic, true), None);
}

/// Makes a new connection the destination of the pipe, and sends a SUBSCRIBE on it. Also returns its packet ID.
async fn subscribing_destination(pipe: &mut Pipe) -> (Connection, PacketId) {
    let mut to = connection().await;
    pipe.relay.destination_connected(&mut to);
    let mut filters = SubscribeFiltersBuf::new();
    filters.push("t", SubscriptionOptions::default()).unwrap();
    let sent = to.client.subscribe(
        Now::default(),
        &filters,
        &PropertiesBuf::new(),
        &mut to.wire.output,
    );
    (to, sent.unwrap())
}

/// Returns a pipe whose only message has the packet ID of an unanswered SUBSCRIBE, with the connection and that ID.
async fn blocked_by_request() -> (Pipe, Connection, PacketId) {
    let mut pipe = Pipe::new(&Context::for_tests(None), BrokerSide::Local);
    pipe.relay = Relay::new(false);
    let (mut to, id) = subscribing_destination(&mut pipe).await;
    pipe.publish_pending(Now::default(), &mut to, SendRules::default());
    assert_eq!(pipe.id_wait_deadline(), None, "no message waits");
    let mut mapped = TransitMessage::new("t".into(), "1".into());
    mapped.qos = Qos::ExactlyOnce;
    mapped.origin.packet_id = Some(id);
    pipe.enqueue(Now::default(), mapped);
    pipe.publish_pending(Now::default(), &mut to, SendRules::default());
    assert_eq!(published(&mut to).1, None);
    (pipe, to, id)
}

#[tokio::test]
async fn an_unanswered_request_blocks_a_message_only_until_a_deadline() {
    let (mut pipe, mut first, id) = blocked_by_request().await;
    let now = Now::default() + Duration::from_secs(30);
    pipe.publish_pending(now, &mut first, SendRules::default());
    assert_eq!(pipe.id_wait_deadline(), Some(now.monotonic));

    let (mut second, _) = subscribing_destination(&mut pipe).await;
    pipe.publish_pending(now, &mut second, SendRules::default());
    assert_eq!(published(&mut second).1, Some(id));
    assert_eq!(pipe.id_wait_deadline(), None);
}

#[tokio::test]
async fn the_answer_to_a_request_ends_the_wait_for_its_packet_id() {
    let (mut pipe, mut to, id) = blocked_by_request().await;
    let [high, low] = id.get().to_be_bytes();
    let suback = [0x90, 4, high, low, 0, 0];
    to.wire.input.extend_from_slice(&suback);
    to.receive(Now::default(), |_, _, _| {}).unwrap();
    pipe.publish_pending(Now::default(), &mut to, SendRules::default());
    assert_eq!(published(&mut to).1, Some(id));
    assert_eq!(pipe.id_wait_deadline(), None);
}

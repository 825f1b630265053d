//! A persistent reader of a stream, while nodes fail and return.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::Client;

use super::{declaring, number, property};
use crate::failover::{WAIT, instances, resume};
use crate::load::StopOnDrop;
use crate::nodes::connect_persistent;
use crate::replication::expect_replicas;

/// Receives and acknowledges exactly the messages from `next` to before `end`. Each has its offset as its payload.
fn read(reader: &mut Client, next: &mut u32, end: u32) {
    reader.set_timeout(Duration::from_secs(60));
    for expected in *next..end {
        let frame = reader.receive();
        assert_eq!(
            (number(&frame), property(&frame, "offset")),
            (expected, expected)
        );
        reader.puback(frame.publish().packet_id.expect("QoS 1"));
    }
    *next = end;
}

#[test]
fn a_reader_keeps_its_position_when_the_node_of_the_stream_or_its_own_fails() {
    let mut nodes = declaring(r#"streams = [{ name = "history", topics = ["sensors/#"] }]"#);
    let (mut reader, _) = connect_persistent(&nodes[1], "reader");
    reader.subscribe("$stream/history", Qos::AtLeastOnce);
    let (published, is_over, mut next) = (AtomicU32::new(0), AtomicBool::new(false), 0);
    let mut publisher = nodes[2].client("publisher");
    publisher.set_timeout(Duration::from_secs(60));
    thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        scope.spawn(|| {
            for number in (0_u32..).take_while(|_| !is_over.load(Relaxed)) {
                publisher.publish("sensors/1", &number.to_be_bytes(), Qos::ExactlyOnce);
                published.store(number + 1, Relaxed);
                thread::sleep(Duration::from_millis(2));
            }
        });
        let mut read_new = |reader: &mut _| read(reader, &mut next, published.load(Relaxed) + 30);
        read_new(&mut reader);
        nodes[0].crash();
        read_new(&mut reader);
        nodes[0].start_again();
        WAIT.until("the failback", || {
            nodes.iter().all(|it| instances(it).is_empty())
        });
        read_new(&mut reader);
        expect_replicas(&nodes[0], 3);

        // A PUBACK has no answer. The second exchange ends when the position that precedes the first one is durable.
        for _ in 0..2 {
            reader.publish_retained("barrier", b"x", Qos::AtLeastOnce);
        }
        nodes[1].crash();
        reader = resume(&nodes[2], "reader");
        read_new(&mut reader);
    });
    let end = published.into_inner();
    read(&mut reader, &mut next, end);
    reader.ping();

    let mut late = nodes[0].client("late");
    late.subscribe("$stream/history@earliest", Qos::AtLeastOnce);
    read(&mut late, &mut 0, end);
}

//! Isolation of clients with different mount points.

use std::sync::Arc;

use dunlin_metrics::Counter;
use dunlin_session::ServerOptions;
use dunlin_topic::MountPoint;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use crate::broker::{Broker, assert_nothing_received, read};
use crate::durable::{self, assert_answer_after_commit, subscriber};
use crate::turns::connect;

/// Sets the mount point for new connections.
fn mount(broker: &Broker, prefix: &str) {
    let server_options = ServerOptions {
        mount_point: MountPoint::new(prefix),
        ..ServerOptions::clone(&broker.context.options.load())
    };
    broker.context.options.store(Arc::new(server_options));
}

#[tokio::test]
async fn a_resumed_session_delivers_nothing_from_another_mount_point() {
    let run = async {
        let broker = Broker::start();
        mount(&broker, "corp/");
        let mut pump = subscriber(&broker, b's', 1).await;
        let mut publisher = durable::client(&broker, b'p').await;
        for id in [1, 2] {
            let publish = [0x32, 6, 0, 1, b't', 0, id, id];
            assert_answer_after_commit(&broker, &mut publisher, &publish, &[0x40, 2, 0, id]).await;
        }
        // The client gets only the first of two messages: the second one waits until the client acknowledges the first.
        assert_eq!(read(&mut pump, 8).await, [0x32, 6, 0, 1, b't', 0, 1, 1]);
        drop(pump);
        mount(&broker, "acme/");
        let mut other = TcpStream::connect(broker.address).await.unwrap();
        let connack = [0x20, 2, 1, 0];
        assert_answer_after_commit(&broker, &mut other, &durable::connect(b's'), &connack).await;
        assert_nothing_received(&mut other).await;
    };
    LocalSet::new().run_until(run).await;
}

#[tokio::test]
async fn sys_topics_are_reserved_below_a_mount_point() {
    let run = async {
        let broker = Broker::start();
        mount(&broker, "acme/");
        let mut client = broker.client(&connect(b'c')).await;
        client
            .write_all(b"\x32\x0a\0\x06$SYS/x\0\x07")
            .await
            .unwrap();
        assert_eq!(read(&mut client, 4).await, [0x40, 2, 0, 7]);
        assert_eq!(broker.metrics.total(Counter::PublishesDenied), 1);
    };
    LocalSet::new().run_until(run).await;
}

//! Many connections that end at once don't keep a worker from its other clients.

use dunlin_metrics::Counter;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;

use crate::broker::{Broker, read};
use crate::turns::{connect_with_will, yield_until};

const CLIENTS: u64 = 500;

/// Runs a test on a runtime that polls its sockets as rarely as a worker.
fn run_like_worker(test: impl Future<Output = ()> + 'static) {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .event_interval(1024)
        .build_local(LocalOptions::default())
        .unwrap();
    runtime.block_on(async { spawn_local(test).await.unwrap() });
}

/// Connects a client with a will. The broker assigns its client ID.
async fn client_with_will(broker: &Broker) -> DuplexStream {
    let mut client = broker.connect_in_memory();
    let connect = b"\x10\x12\0\x04MQTT\x04\x06\0\0\0\0\0\x01w\0\x01w";
    client.write_all(connect).await.unwrap();
    assert_eq!(read(&mut client, 4).await, [0x20, 2, 0, 0]);
    client
}

async fn many_clients(broker: &Broker) -> Vec<DuplexStream> {
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(client_with_will(broker).await);
    }
    clients
}

#[test]
fn sockets_are_polled_while_many_connections_end() {
    run_like_worker(async {
        let broker = Broker::start();
        drop(many_clients(&broker).await);
        let (mut published, mut largest_step) = (0, 0);
        yield_until(|| {
            let total = broker.metrics.total(Counter::WillsPublished);
            largest_step = largest_step.max(total - published);
            published = total;
            published == CLIENTS
        })
        .await;
        assert!(largest_step <= 128, "{largest_step}");
    });
}

#[test]
fn a_client_that_returns_does_not_wait_until_other_connections_have_ended() {
    run_like_worker(async {
        let broker = Broker::start();
        let others = many_clients(&broker).await;
        let mut old = broker.connect_in_memory();
        old.write_all(&connect_with_will(b'c')).await.unwrap();
        read(&mut old, 4).await;
        let (old_session, mut new) = (
            broker.router.session("c").unwrap(),
            broker.connect_in_memory(),
        );
        drop((others, old));
        let closed = || broker.metrics.total(Counter::ConnectionsClosed);
        yield_until(|| closed() > 0).await;
        new.write_all(&connect_with_will(b'c')).await.unwrap();
        yield_until(|| !old_session.is_connected()).await;
        assert!(closed() < CLIENTS, "{}", closed());
        assert_eq!(read(&mut new, 4).await, [0x20, 2, 0, 0]);
    });
}

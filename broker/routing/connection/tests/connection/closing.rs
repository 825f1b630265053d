//! Connections that end delay neither their wills nor the other clients of their worker.

use dunlin_metrics::Counter;
use dunlin_router::OnDemand;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;

use crate::broker::{Broker, read};
use crate::turns::yield_until;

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

#[test]
fn broken_connections_publish_their_wills_at_once_but_are_closed_in_batches() {
    run_like_worker(async {
        let broker = Broker::start();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            clients.push(client_with_will(&broker).await);
        }
        drop(clients);
        let wills = || broker.metrics.total(Counter::WillsPublished);
        yield_until(|| wills() == CLIENTS).await;
        let open = broker.admissions.connections();
        assert!(open > 200, "{open}");
        yield_until(|| broker.admissions.connections() == 0).await;
    });
}

#[test]
fn a_closed_connection_does_not_wait_for_retained_messages_of_other_nodes() {
    run_like_worker(async {
        let broker = Broker::start();
        let on_demand = OnDemand(&broker.router);
        on_demand.begin();
        let mut client = client_with_will(&broker).await;
        let subscribes = b"\x82\x06\0\x01\0\x01a\0\x82\x06\0\x02\0\x01b\0";
        client.write_all(subscribes).await.unwrap();
        yield_until(|| !on_demand.take_orders().is_empty()).await;
        drop(client);
        yield_until(|| broker.metrics.total(Counter::WillsPublished) == 1).await;
        assert_eq!(broker.metrics.total(Counter::SubscriptionsAdded), 2);
    });
}

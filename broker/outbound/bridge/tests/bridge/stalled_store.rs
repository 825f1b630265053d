//! Tests bridges with QoS 2 whose local store doesn't commit.

use std::future::{pending, ready};
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dunlin_bridge::{BridgeSettings, Direction, IdentityMapper, LocalBroker, PendingCommit, Qos};
use dunlin_testkit::Mosquitto;

use crate::brokers::{Dunlin, RunningBridge, WAIT, bridge, rule};

/// Local broker that stalls after one commit, which the bridge needs for its local connection.
struct StallingBroker {
    socket: PathBuf,
    is_stalled: Arc<AtomicBool>,
}

impl LocalBroker for StallingBroker {
    fn connect(&self) -> io::Result<UnixStream> {
        UnixStream::connect(&self.socket)
    }

    fn commit(&self) -> PendingCommit {
        if self.is_stalled.swap(true, Ordering::Relaxed) {
            Box::pin(pending())
        } else {
            Box::pin(ready(()))
        }
    }
}

#[test]
fn only_incoming_qos_2_waits_for_the_store_and_names_it() {
    let near = Dunlin::start();
    let far = Mosquitto::open();
    let start = |name: &str, direction: Direction| {
        let rules = vec![rule("t", direction, Qos::ExactlyOnce, "", "")];
        let settings = BridgeSettings {
            connect_timeout: Duration::from_millis(200),
            ..bridge(name, far.port, rules)
        };
        let is_stalled = Arc::<AtomicBool>::default();
        let broker = StallingBroker {
            socket: near.socket(),
            is_stalled: is_stalled.clone(),
        };
        let running = RunningBridge::start_on(settings, broker, Arc::new(IdentityMapper));
        (running, is_stalled)
    };
    let (outgoing, _) = start("outgoing", Direction::Out);
    outgoing.wait_connected();

    let (incoming, is_stalled) = start("incoming", Direction::In);
    WAIT.until("the error names the store", || {
        let error = incoming.status().last_error;
        error.is_some_and(|error| error.contains("the local store does not commit"))
    });
    assert!(!incoming.status().connected);
    WAIT.until("it connects after a commit", || {
        is_stalled.store(false, Ordering::Relaxed);
        incoming.status().connected
    });
}

//! Backpressure for large messages from other nodes, which arrive faster than the store can write them.
//!
//! A frame waits before it is read, like the packet of a local client. Only the connection for large messages waits, so
//! small messages and replication continue. Each wait is limited, and none depends on another node.

use std::sync::Arc;
use std::time::Duration;

use dunlin_peer::FramePermit;
use dunlin_router::Router;
use dunlin_router::admission::large_packets::MAX_UNRESERVED_BYTES;
use tokio::time::{sleep, timeout};

/// Maximum time for which a frame that needs no reservation waits for a busy store.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a waiting frame checks whether the store is still busy.
const STORE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until this node has room for a frame with messages.
pub(crate) async fn admit(router: Arc<Router>, frame_bytes: usize) -> FramePermit {
    if frame_bytes <= MAX_UNRESERVED_BYTES {
        let _ = timeout(STORE_TIMEOUT, wait_for_store(&router)).await;
        return Box::new(());
    }
    let now = || router.now().monotonic;
    let packets = router.large_packets();
    let mut reservation = packets.reserve_accepted(frame_bytes as u64, false, now());
    reservation.wait_accepted(now).await;
    Box::new(reservation)
}

/// Waits until the store is no longer busy.
pub(super) async fn wait_for_store(router: &Router) {
    while router.is_store_busy() {
        sleep(STORE_CHECK_INTERVAL).await;
    }
}

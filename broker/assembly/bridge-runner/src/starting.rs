//! Waits until new bridges have subscribed on the local broker, so that they miss no messages.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Maximum time to wait until new bridges have subscribed. A bridge that replaces another one needs up to 7 s: 5 s for
/// messages in flight and 1 s to close each of the two connections.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Bridges and webhooks that may not have subscribed in this broker yet.
#[derive(Default)]
#[must_use = "bridges miss messages that are published before they have subscribed"]
pub struct StartingBridges(Vec<(String, oneshot::Receiver<()>)>);

impl StartingBridges {
    /// Adds a bridge to wait for. `subscribed` completes when the bridge has subscribed or ended.
    pub fn add(&mut self, name: String, subscribed: oneshot::Receiver<()>) {
        self.0.push((name, subscribed));
    }

    /// Waits until all starting bridges have subscribed, but not longer than the timeout. This broker then queues new
    /// messages for them.
    pub async fn wait_until_subscribed(self) {
        let end = Instant::now() + SUBSCRIBE_TIMEOUT;
        for (bridge, subscribed) in self.0 {
            if timeout_at(end, subscribed).await.is_err() {
                tracing::warn!(
                    bridge,
                    timeout = ?SUBSCRIBE_TIMEOUT,
                    "a starting bridge has not subscribed to its local topics within the timeout, accepting clients \
                     anyway: messages that are published before the bridge has subscribed to their topic are not \
                     forwarded, except possibly retained ones"
                );
            }
        }
    }
}

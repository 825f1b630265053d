//! Detection of clients that give up while their CONNECT waits for authentication or for other nodes.
//!
//! Such a client may already be connected again, so its earlier CONNECT must not take the session over, and should not waste
//! time on password hashing or plugins.

use std::future::pending;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use tokio::time::{Instant, sleep_until};

use crate::connect::connecting::{ConnectingClient, Refusal};

/// Time after CONNECT for which a client that has closed its connection is still served if it has sent further packets.
/// Some clients send CONNECT, PUBLISH and DISCONNECT without waiting for CONNACK.
const PIPELINING_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of bytes behind CONNECT after which the socket is no longer read.
const MAX_PIPELINED_BYTES: usize = 64 * 1024;

impl ConnectingClient {
    /// Runs `work`, unless the client has closed its connection or does so in the meantime. `connect_at` is the arrival
    /// time of CONNECT.
    pub async fn unless_abandoned<T>(
        &mut self,
        connect_at: Instant,
        work: impl Future<Output = T>,
    ) -> Result<T, Refusal> {
        let refusal = tokio::select! {
            biased;
            refusal = self.wait_until_closed(connect_at) => refusal,
            done = work => return Ok(done),
        };
        // Many clients give up before the broker refuses them, which would hide an outage from the metrics.
        if connect_at.elapsed() >= PIPELINING_TIMEOUT {
            self.worker.counters.add(Counter::ConnectsUnavailable, 1);
        }
        Err(refusal)
    }

    /// Runs `authentication`, unless it takes long and the client has closed its connection. A client that has sent
    /// further packets is authenticated in any case, so that its messages aren't lost. Quick authentications cost no
    /// read from the socket.
    pub async fn authenticate_unless_abandoned<T>(
        &mut self,
        connect_at: Instant,
        authentication: impl Future<Output = T>,
    ) -> Result<T, Refusal> {
        let abandoned = async {
            sleep_until(connect_at + PIPELINING_TIMEOUT).await;
            let refusal = self.wait_until_closed(connect_at).await;
            if self.input.is_empty() {
                refusal
            } else {
                pending().await
            }
        };
        tokio::select! {
            biased;
            done = authentication => Ok(done),
            refusal = abandoned => Err(refusal),
        }
    }

    async fn wait_until_closed(&mut self, connect_at: Instant) -> Refusal {
        while self.input.len() < MAX_PIPELINED_BYTES {
            match self.read().await {
                Ok(()) => {}
                // `read` reports both the end of the stream and I/O errors as `UnspecifiedError`.
                Err(closed) if closed.failure.reason == ReasonCode::UnspecifiedError => {
                    if !self.input.is_empty() {
                        sleep_until(connect_at + PIPELINING_TIMEOUT).await;
                    }
                    let cause = "the client closed the connection before CONNACK";
                    return Refusal::without_connack(ReasonCode::UnspecifiedError, cause);
                }
                Err(refusal) => return refusal,
            }
        }
        pending().await
    }
}

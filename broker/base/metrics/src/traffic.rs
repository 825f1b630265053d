//! Traffic counters of listeners, and the reasons why connections end.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counter that one thread increases and any thread may read.
#[derive(Debug, Default)]
pub struct SingleWriterCounter(AtomicU64);

impl SingleWriterCounter {
    /// Adds `amount` to the counter. Only one thread may call this, because concurrent writers lose counts.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.0
            .store(self.0.load(Relaxed).wrapping_add(amount), Relaxed);
    }

    /// Returns the current value of the counter.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Traffic of one listener's connections on one worker thread.
#[derive(Debug, Default)]
pub struct ListenerTraffic {
    /// Bytes of MQTT packets received from clients, without the overhead of TLS and WebSocket.
    pub received_bytes: SingleWriterCounter,
    /// Bytes of MQTT packets sent to clients, without the overhead of TLS and WebSocket.
    pub sent_bytes: SingleWriterCounter,
    /// Number of connections refused, except those closed because the node is being drained.
    pub refused: SingleWriterCounter,
}

/// Traffic of one listener, summed over all workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListenerTotals {
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub refused: u64,
}

impl ListenerTotals {
    pub(crate) fn add(&mut self, traffic: &ListenerTraffic) {
        self.received_bytes += traffic.received_bytes.get();
        self.sent_bytes += traffic.sent_bytes.get();
        self.refused += traffic.refused.get();
    }
}

macro_rules! disconnect_reasons {
    ($($variant:ident $name:literal $help:literal)*) => {
        /// Reason why a connection ended.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum DisconnectReason { $(#[doc = $help] $variant),* }

        impl DisconnectReason {
            /// All reasons why a connection can end.
            pub const ALL: &'static [DisconnectReason] = &[$(DisconnectReason::$variant),*];

            /// Returns the reason as the value of the label `reason` in `/metrics`.
            pub fn name(self) -> &'static str {
                match self { $(DisconnectReason::$variant => $name),* }
            }
        }
    };
}

disconnect_reasons! {
    Left "disconnect" "The client sent DISCONNECT."
    Closed "closed" "The client closed the connection without DISCONNECT."
    Network "network" "The socket failed."
    TakenOver "taken_over" "A newer connection has the same client ID."
    KeepAlive "keep_alive" "The client was silent for too long."
    Protocol "protocol" "The client violated the protocol."
    Access "access" "The client lost its access, because its login expired or it was banned."
    Limit "limit" "A limit was reached, or the client did not read."
    Operator "operator" "An operator disconnected the client."
    Stopping "stopping" "The node is stopping, or moves its clients to other nodes."
    Other "other" "Any other reason, such as an internal error."
}

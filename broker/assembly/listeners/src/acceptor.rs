//! Accepts sockets, applies connection limits and bans, and assigns each connection to a worker.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use dunlin_config::{Config, wiring};
use dunlin_connection::{
    Admission, AdmissionLimits, Admissions, BanRules, ListenerAdmissions, ListenerContext,
    NewConnection,
};
use dunlin_metrics::{Counter, Incident, WorkerCounters};
use dunlin_net::{AcceptedConnection, Listener, ListenerSettings};
use dunlin_process::workers::Workers;
use dunlin_router::{MemoryPressure, Router};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::error::ListenerError;
use crate::inherited::InheritedSockets;

/// State that the acceptors of all listening sockets share.
pub struct AcceptorState {
    /// Worker threads that serve the accepted connections.
    pub workers: Workers,
    /// Router, which knows the current memory pressure.
    pub router: Arc<Router>,
    /// Counts connections and enforces their limits.
    pub admissions: Arc<Admissions>,
    /// Limits the rate of TLS handshakes.
    pub handshake_limiter: HandshakeLimiter,
    /// Runtime of the [thread that accepts sockets](dunlin_process::accept_thread).
    pub thread: Handle,
    /// Metrics counters of the thread that accepts sockets.
    pub cells: Arc<WorkerCounters>,
    /// Metrics counters of the main thread, which accepts the clients that other nodes forward.
    pub main_thread_cells: Arc<WorkerCounters>,
    /// Sockets inherited from the parent process.
    pub inherited: InheritedSockets,
    /// Whether this node is being drained. It then closes new connections at once, so that clients go to other nodes.
    pub is_draining: AtomicBool,
}

/// Limits for accepting new connections.
#[derive(Clone, Copy, Debug)]
pub struct AcceptLimits {
    /// Maximum number of connections, in total and for each IPv4 address or IPv6 network.
    pub admission: AdmissionLimits,
    /// Maximum rate at which listeners with TLS accept sockets, after a burst of one second. Further sockets wait in
    /// the kernel's backlog.
    pub handshakes_per_second: Option<u32>,
    /// Rules for automatic bans.
    pub bans: BanRules,
}

impl AcceptLimits {
    /// Returns the limits that a configuration sets.
    pub fn from_config(config: &Config) -> Self {
        let share = wiring::effective_limits(config);
        AcceptLimits {
            admission: AdmissionLimits {
                connections: share.connections,
                connections_per_address: config.limits.connections_per_address,
            },
            handshakes_per_second: share.handshakes_per_second,
            bans: config.bans.to_rules(),
        }
    }
}

/// Accepts connections on a listening socket.
pub struct Acceptor {
    /// The listening socket.
    pub socket: Listener,
    /// Settings that the listener's new connections use. A reload of the configuration replaces them.
    pub context: Arc<ArcSwap<ListenerContext>>,
    /// Counts the connections of the whole listener, which may have several sockets.
    pub connections: Arc<ListenerAdmissions>,
    /// State that the acceptors of all listening sockets share.
    pub shared: Arc<AcceptorState>,
}

impl Acceptor {
    /// Accepts connections until the socket fails permanently.
    pub async fn run(mut self) {
        let mut workers = self.shared.workers.clone();
        loop {
            let accepted = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::error!(address = %self.socket.local_address(), %error, "listener failed, it \
                     accepts no more connections");
                    return;
                }
            };
            if self.shared.is_draining.load(Relaxed) {
                continue;
            }
            if self.context.load().transport.tls().is_some() {
                // QUIC handshakes with forged source addresses could use up the handshake rate limit and delay real
                // clients. So while the limit is exhausted, a client must first prove that it owns its address (QUIC
                // Retry).
                if accepted.has_unvalidated_address()
                    && self.shared.handshake_limiter.is_exhausted(Instant::now())
                {
                    accepted.request_address_validation();
                    continue;
                }
                self.shared.limit_handshakes().await;
            }
            if let Some(connection) = self.admit(accepted) {
                workers.assign(connection).await;
            }
        }
    }

    fn admit(&self, accepted: AcceptedConnection) -> Option<NewConnection> {
        let address = accepted.address().map(|address| address.ip());
        let listener = self.context.load_full();
        let admission = if self.shared.is_banned(address) {
            None
        } else if accepted.has_unvalidated_address() {
            // The address may be forged, so the connection counts towards the limits only after its handshake.
            let Some(admission) = self.connections.admit_without_slot(address) else {
                accepted.request_address_validation();
                return None;
            };
            Some(admission)
        } else {
            self.shared
                .admit(&self.connections, address, &self.shared.cells)
        };
        if admission.is_none() {
            let traffic = self.shared.cells.traffic(&listener.name);
            traffic.refused.add(1);
        }
        Some(NewConnection {
            listener,
            accepted,
            admission: admission?,
            pre_authenticated: None,
        })
    }
}

impl AcceptorState {
    /// Changes the limits for new connections. Existing connections are kept.
    pub fn set_limits(&self, limits: AcceptLimits) {
        self.admissions.set_limits(limits.admission);
        self.admissions.bans().set_rules(limits.bans);
        self.handshake_limiter.limit(limits.handshakes_per_second);
    }

    /// Opens a listening socket, whose events the thread that accepts sockets receives.
    pub(super) fn listen(&self, settings: &ListenerSettings) -> Result<Listener, ListenerError> {
        let _runtime = self.thread.enter();
        self.inherited.listen(settings)
    }

    async fn limit_handshakes(&self) {
        let delay = self.handshake_limiter.delay(Instant::now());
        if !delay.is_zero() {
            self.cells.add(Counter::AcceptsPaced, 1);
            tokio::time::sleep(delay).await;
        }
    }

    /// Whether this IP address is banned. Call this before the TLS handshake to save the cost of the handshake.
    fn is_banned(&self, address: Option<IpAddr>) -> bool {
        let Some(address) = address else {
            return false;
        };
        let (bans, now) = (self.admissions.bans(), self.router.now().wall);
        let Some(reason) = bans.reason_for_address(address, now) else {
            return false;
        };
        let incidents = self.cells.incidents();
        incidents.record(address, "banned", || Incident {
            event: "connection closed before the handshake",
            address: Some(address),
            cause: reason,
            ..Incident::default()
        });
        true
    }

    /// Registers a connection of a listener, or returns `None` if it must be closed at once. If a connection limit is
    /// reached or memory is exhausted, a limited number of connections is still admitted, so that their clients can
    /// wait briefly for a free place or get a CONNACK with the reason. `cells` are those of the calling thread.
    pub fn admit(
        &self,
        connections: &Arc<ListenerAdmissions>,
        address: Option<IpAddr>,
        cells: &WorkerCounters,
    ) -> Option<Admission> {
        let is_exhausted = self.router.memory_pressure() == MemoryPressure::Exhausted;
        let admitted = if is_exhausted {
            let admission = connections.admit_without_slot(address);
            admission.ok_or((Counter::ConnectionsShortOfMemory, "limits.memory"))
        } else {
            let admission = connections.admit(address);
            admission.map_err(|refused| (refused.counter(), refused.as_str()))
        };
        let (counter, cause) = match admitted {
            Ok(admission) => return Some(admission),
            Err(refused) => refused,
        };
        cells.add(counter, 1);
        cells.incidents().record(cause, address, || Incident {
            event: "connection closed before the handshake",
            address,
            cause: cause.into(),
            ..Incident::default()
        });
        None
    }
}

/// Limits the rate of TLS handshakes. After a pause, the handshakes of one second are allowed at once.
#[derive(Debug, Default)]
pub struct HandshakeLimiter {
    // This lock is held briefly for each accepted socket.
    state: Mutex<RateState>,
}

#[derive(Debug, Default)]
struct RateState {
    per_second: Option<u32>,
    /// Time slot of the last accepted socket. There are `per_second` slots in a second, and a socket whose slot is in
    /// the future has to wait for it.
    last_slot: Option<Instant>,
}

const BURST: Duration = Duration::from_secs(1);

impl HandshakeLimiter {
    /// Creates a limiter for TLS handshakes. If `per_second` is `None`, it never delays them.
    pub fn new(per_second: Option<u32>) -> Self {
        let pace = HandshakeLimiter::default();
        pace.limit(per_second);
        pace
    }

    fn limit(&self, per_second: Option<u32>) {
        self.state.lock().per_second = per_second;
    }

    /// Returns whether the next handshake would have to wait.
    fn is_exhausted(&self, now: Instant) -> bool {
        let state = self.state.lock();
        let rate = state.per_second.zip(state.last_slot);
        rate.is_some_and(|(per_second, last_slot)| last_slot + BURST / per_second.max(1) > now)
    }

    /// Assigns the next time slot to an accepted socket. Returns how long to wait before its TLS handshake may start.
    fn delay(&self, now: Instant) -> Duration {
        let mut state = self.state.lock();
        let Some(per_second) = state.per_second else {
            return Duration::ZERO;
        };
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let last_slot = state
            .last_slot
            .map_or(earliest, |last_slot| last_slot.max(earliest));
        let last_slot = last_slot + BURST / per_second.max(1);
        state.last_slot = Some(last_slot);
        last_slot.saturating_duration_since(now)
    }
}

/// Reason why a client that another node relays is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error(
        "cannot accept a client that another node has forwarded from its listener {0}, because there is no listener \
         {0} on this node; configure the same [[listeners]] entries on all nodes"
    )]
    NoListener(Arc<str>),
    #[error(
        "cannot accept a client that another node has forwarded, because the listener is closed on this node"
    )]
    Closed,
    #[error("the connection limit is reached")]
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_one_second_is_allowed() {
        let (pace, now) = (HandshakeLimiter::new(Some(10)), Instant::now());
        let burst = (0..10).all(|_| !pace.is_exhausted(now) && pace.delay(now).is_zero());
        assert!(burst && pace.is_exhausted(now));
        assert_eq!(pace.delay(now), Duration::from_millis(100));
        assert_eq!(pace.delay(now), Duration::from_millis(200));
        let later = now + Duration::from_secs(5);
        assert!(pace.delay(later).is_zero());
    }
}

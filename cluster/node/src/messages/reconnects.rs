//! Keeps the messages of a client in order when it reconnects to this node.
//!
//! The client's next connection may belong to another worker, which has its own connections to other nodes. It
//! therefore waits until other nodes have confirmed the messages of the previous connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::ports::PendingAcks;
use parking_lot::Mutex;

/// Maximum time for which a new connection waits. An unresponsive node must not block it.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum number of clients at which the map is searched for completed entries.
const MIN_CLIENTS_BEFORE_CLEANUP: usize = 64;

/// Tracks, for each disconnected client, the messages it published that other nodes have not confirmed yet. If the
/// client reconnects, it waits for these confirmations, so that its messages stay in order.
#[derive(Default)]
pub(crate) struct Reconnects(Mutex<WaitingClients>);

#[derive(Default)]
struct WaitingClients {
    /// For each client ID, the outstanding confirmations of other nodes for the client's messages. They complete at the
    /// latest when those nodes are marked as down. Completed entries are removed whenever the map has doubled in size.
    acks: HashMap<Arc<str>, Arc<PendingAcks>>,
    len_after_sweep: usize,
}

impl Reconnects {
    /// Returns a handle that a client's new connection must wait on before it publishes, or `None` if other nodes have
    /// confirmed all of the client's earlier messages. Requires a tokio runtime with time enabled.
    pub fn wait_for_earlier_messages(&self, client_id: &str) -> Option<Arc<PendingAcks>> {
        let missing = self.missing_confirmations(client_id)?;
        let done = Arc::<PendingAcks>::default();
        done.expect_one_more_ack();
        let confirmed = done.clone();
        tokio::spawn(async move {
            let _ = tokio::time::timeout(CONFIRMATION_TIMEOUT, missing.wait()).await;
            confirmed.confirm(1);
        });
        Some(done)
    }

    /// Returns the confirmations that are missing for a client's earlier connections, if any.
    fn missing_confirmations(&self, client_id: &str) -> Option<Arc<PendingAcks>> {
        let clients = self.0.lock();
        let acks = clients.acks.get(client_id);
        acks.filter(|acks| !acks.is_complete()).cloned()
    }

    /// Records that a client's connection has ended. `request` must register, on the given `PendingAcks`, each
    /// confirmation that other nodes still owe for the client's messages.
    pub fn connection_ended(&self, client_id: &Arc<str>, request: impl FnOnce(&Arc<PendingAcks>)) {
        let acks = self.missing_confirmations(client_id).unwrap_or_default();
        request(&acks);
        if acks.is_complete() {
            return;
        }
        let mut clients = self.0.lock();
        if clients.acks.len() >= MIN_CLIENTS_BEFORE_CLEANUP.max(2 * clients.len_after_sweep) {
            clients.acks.retain(|_, acks| !acks.is_complete());
            clients.acks.shrink_to_fit();
            clients.len_after_sweep = clients.acks.len();
        }
        clients.acks.insert(client_id.clone(), acks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_waits_for_all_its_earlier_connections() {
        let (reconnects, client) = (Reconnects::default(), Arc::from("client"));
        reconnects.connection_ended(&client, |_| ());
        assert!(reconnects.missing_confirmations(&client).is_none());
        for _ in 0..2 {
            reconnects.connection_ended(&client, |acks| acks.expect_one_more_ack());
        }
        assert!(reconnects.missing_confirmations("other").is_none());
        for _ in 0..2 {
            reconnects
                .missing_confirmations(&client)
                .expect("missing")
                .confirm(1);
        }
        assert!(reconnects.missing_confirmations(&client).is_none());
    }

    #[test]
    fn confirmed_clients_are_forgotten() {
        let reconnects = Reconnects::default();
        for number in 0..1_000 {
            let client = Arc::from(number.to_string());
            reconnects.connection_ended(&client, |acks| acks.expect_one_more_ack());
            reconnects
                .missing_confirmations(&client)
                .expect("missing")
                .confirm(1);
        }
        assert!(reconnects.0.lock().acks.len() <= MIN_CLIENTS_BEFORE_CLEANUP);
    }
}

//! Waits until the acknowledgements of a batch are durable and replicated, before the next batch is delivered. A crash
//! or failover then repeats at most one batch.
//!
//! The local broker records acknowledgements without committing them at once, and doesn't answer them. A PINGREQ that
//! follows them shows that it has recorded them. The commit is only requested when the next batch is due. By then, the
//! commit of a newer message has often included the acknowledgements.

use crate::client::connection::Connection;
use crate::system::local_broker::{LocalBroker, PendingCommit};

/// Durability of the acknowledgements that were sent to the local broker.
pub(super) enum Barrier {
    /// The local broker may not have received all acknowledgements.
    Closed,
    /// The PINGREQ with this number was sent after the last acknowledgement. Its PINGRESP will show that the local
    /// broker has received all acknowledgements.
    Pinged(u64),
    /// The local broker has recorded all acknowledgements. The future completes when they are durable.
    Recorded(PendingCommit),
    /// All acknowledgements are durable and replicated.
    Open,
}

impl Barrier {
    /// Sends a PINGREQ after the acknowledgements, and changes to `Recorded` when the local broker has answered it.
    /// Changes back to `Closed` if there is no connection.
    pub fn confirm_acknowledgements_with_ping(
        &mut self,
        local: Option<&mut Connection>,
        broker: &dyn LocalBroker,
    ) {
        match (&*self, local) {
            (_, None) => *self = Barrier::Closed,
            (Barrier::Closed, Some(local)) => *self = Barrier::Pinged(local.ping()),
            (Barrier::Pinged(number), Some(local)) if local.has_answered_ping(*number) => {
                *self = Barrier::Recorded(broker.commit());
            }
            _ => {}
        }
    }

    /// Requests the commit of recorded acknowledgements, and opens the barrier when it is complete. Never completes in
    /// other states. Cancel safe.
    pub async fn commit(&mut self) {
        let Barrier::Recorded(commit) = self else {
            return std::future::pending().await;
        };
        commit.await;
        *self = Barrier::Open;
    }

    pub fn is_open(&self) -> bool {
        matches!(self, Barrier::Open)
    }
}

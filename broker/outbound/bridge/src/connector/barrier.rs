//! Waits until the acknowledgements of a batch are durable and replicated, before the next batch is delivered. A crash
//! or failover then repeats at most one batch.
//!
//! The local broker records acknowledgements without committing them at once, and doesn't answer them. A PINGREQ that
//! follows them shows that it has recorded them. The commit is only requested when the next batch is due. By then, the
//! commit of a newer message has often included the acknowledgements.

use crate::client::connection::Connection;
use crate::system::local_broker::{LocalBroker, PendingCommit};

/// Holds back a connector's next batch until the local broker has durably stored the acknowledgements (PUBACK, PUBREC)
/// for the previous batch. The variants are the steps from `Closed` (the batch waits) to `Open`.
pub(super) enum Barrier {
    /// The next batch must wait, because the local broker may not have received all acknowledgements for the previous
    /// batch yet.
    Closed,
    /// The PINGREQ with this number was sent after the last acknowledgement. Its PINGRESP will show that the local
    /// broker has received all acknowledgements.
    Pinged(u64),
    /// The local broker has recorded the acknowledgements for the previous batch, but they may not be durable yet. The
    /// contained future completes when they are durable.
    Recorded(PendingCommit),
    /// The next batch may be delivered, because the acknowledgements for all earlier batches are durable and
    /// replicated.
    Open,
}

impl Barrier {
    /// Checks that the local broker has received the acknowledgements for the previous batch: sends a PINGREQ after
    /// them, and changes to `Recorded` (received, but not yet durable) when the PINGRESP arrives. If there is no
    /// connection, starts over from `Closed` (not known to be received).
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

    /// Asks the local broker to make the acknowledgements for the previous batch durable, waits until they are, and
    /// changes to `Open`, which allows the next batch. Never completes unless the state is `Recorded`. Cancel safe.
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

//! State of a session's queue while the session moves between nodes.

use super::backlog_transfer::BacklogTransfer;
use super::inbox::Inbox;
use super::session::Session;

impl Inbox {
    /// Returns how the backlog is transferred, or `None` if the session isn't moving.
    #[inline]
    pub(super) fn backlog_transfer_mode(&self) -> Option<BacklogTransfer> {
        self.cold_state.as_ref()?.transfer
    }

    pub(super) fn is_moving(&self) -> bool {
        self.backlog_transfer_mode().is_some()
    }
}

impl Session {
    /// Returns whether the session is moving to or from another node. Always `false` for a declared queue or stream.
    pub fn is_moving(&self) -> bool {
        self.inbox.lock().is_moving()
    }

    /// Returns whether a message that is added to this queue alone, without routing, may get lost.
    pub fn is_moving_or_ended(&self) -> bool {
        self.is_moving() || self.has_ended()
    }

    /// Marks the session as moving to or from another node, or clears the mark with `None`. During a move, `transfer`
    /// decides whether new messages stay in memory or go into the backlog on disk. Has no effect on a declared queue or
    /// stream, whose new messages always go into the backlog while it has no consumers.
    pub(crate) fn set_moving(&self, transfer: Option<BacklogTransfer>) {
        if !self.owner().is_feed() {
            self.inbox.lock().cold_state().transfer = transfer;
        }
    }

    /// Returns whether the store has loaded all messages that it is going to load during the session's move.
    pub(crate) fn is_ready_for_export(&self) -> bool {
        let mut inbox = self.inbox.lock();
        let transfer = inbox.backlog_transfer_mode();
        match (transfer, inbox.deferred_mut()) {
            (None, _) | (_, None) => true,
            (Some(BacklogTransfer::InMemory), Some(_)) => false,
            (Some(BacklogTransfer::ByPages), Some(backlog)) => {
                !backlog.is_requested && backlog.purged == 0
            }
        }
    }

    /// Returns whether the session is a member of a shared subscription.
    pub fn has_shared_subscriptions(&self) -> bool {
        self.subscriptions.lock().shared().next().is_some()
    }
}

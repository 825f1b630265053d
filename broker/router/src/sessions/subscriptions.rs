//! Topic filters of one session, its read permissions, and the retained messages that it still gets for new filters.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_journal::{ClientIdentity, SubscriptionFlags};
use dunlin_topic::{Cursor, SubscriptionBuf};

use crate::ports::ReadAccess;

/// Subscriptions of a session.
#[derive(Default)]
pub(crate) struct SessionSubscriptions {
    /// Subscribed topic filters, sorted.
    pub filters: Vec<SubscriptionBuf>,
    cold_state: Option<Box<ColdState>>,
}

/// State that many sessions don't need, boxed to keep these sessions small.
#[derive(Default)]
struct ColdState {
    /// Subscriptions whose retained messages are not completely queued, oldest first.
    scans: VecDeque<RetainedScan>,
    /// Whether `scans` may contain removed subscriptions. These are discarded on the next access.
    has_stale: bool,
    permissions: Permissions,
    restored: RestoredIdentity,
}

type Permissions = Option<Arc<dyn ReadAccess>>;
type RestoredIdentity = Option<Box<ClientIdentity>>;

impl SessionSubscriptions {
    /// Returns the read permissions of the session's client.
    pub fn permissions(&self) -> Permissions {
        self.cold_state.as_ref()?.permissions.clone()
    }

    /// Removes and returns the read permissions of the session's client, and its identity from the store.
    pub fn take_access(&mut self) -> (Permissions, RestoredIdentity) {
        let state = self.cold_state.as_mut();
        state.map_or((None, None), |state| {
            (state.permissions.take(), state.restored.take())
        })
    }

    /// Sets the values that [`SessionSubscriptions::take_access`] has removed.
    pub fn set_access(&mut self, permissions: Permissions, restored: RestoredIdentity) {
        if permissions.is_some() || restored.is_some() {
            let state = self.cold_state.get_or_insert_default();
            (state.permissions, state.restored) = (permissions, restored);
        }
        self.free_unused();
    }

    /// Frees the memory that isn't needed, unless a subscription waits for retained messages.
    fn free_unused(&mut self) {
        let Some(state) = self.cold_state.as_mut().filter(|it| it.scans.is_empty()) else {
            return;
        };
        state.scans = VecDeque::new();
        if state.permissions.is_none() && state.restored.is_none() {
            self.cold_state = None;
        }
    }

    /// Returns the number of subscriptions that wait for retained messages. Also forgets removed subscriptions, so call
    /// it before one of them can be added again.
    pub fn pending_scans(&mut self) -> usize {
        self.remove_stale_scans();
        self.cold_state
            .as_ref()
            .map_or(0, |state| state.scans.len())
    }

    pub fn push_scan(&mut self, scan: RetainedScan) {
        self.cold_state
            .get_or_insert_default()
            .scans
            .push_back(scan);
    }

    /// Puts back a scan that isn't finished, so that it continues first.
    pub fn continue_scan(&mut self, scan: RetainedScan) {
        let state = self.cold_state.get_or_insert_default();
        state.scans.push_front(scan);
    }

    /// Removes the subscription at index `at`. No more retained messages are queued for it [MQTT-3.10.4-2].
    pub fn remove(&mut self, at: usize) {
        self.filters.remove(at);
        if let Some(state) = &mut self.cold_state {
            state.has_stale = true;
        }
    }

    fn remove_stale_scans(&mut self) {
        if let Some(state) = self.cold_state.as_mut().filter(|state| state.has_stale) {
            let exists =
                |scan: &RetainedScan| self.filters.binary_search(&scan.subscription).is_ok();
            state.scans.retain(exists);
            state.has_stale = false;
        }
    }

    pub fn next_scan(&mut self) -> Option<RetainedScan> {
        self.remove_stale_scans();
        let scan = self.cold_state.as_mut()?.scans.pop_front();
        if scan.is_none() {
            self.free_unused();
        }
        scan
    }
}

/// Scan for the retained messages of a new subscription.
pub(crate) struct RetainedScan {
    pub subscription: SubscriptionBuf,
    pub flags: SubscriptionFlags,
    pub identifier: Option<NonZeroU32>,
    /// Position after the retained topics that were already visited; `None` for a new scan.
    pub from: Option<Cursor>,
}

impl RetainedScan {
    pub fn new(
        subscription: SubscriptionBuf,
        flags: SubscriptionFlags,
        identifier: Option<NonZeroU32>,
    ) -> Self {
        RetainedScan {
            subscription,
            flags,
            identifier,
            from: None,
        }
    }
}

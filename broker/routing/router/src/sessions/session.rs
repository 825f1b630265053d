//! Session as seen by the rest of the broker: a message queue and the state of its client.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering};

use dunlin_journal::Amount;
use dunlin_session::{Delivery, Message, SessionId};
use dunlin_time::{Monotonic, WallTime};
use parking_lot::Mutex;

use super::client_info::{ClientInfo, ClientView, PackedClientInfo, Revocation};
use super::inbox::{Inbox, Phase};
pub use super::reserved_ids::{
    BRIDGE_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX, NODE_CLIENT_ID_PREFIX,
    QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX,
};
use super::subscriptions::SessionSubscriptions;
use super::traffic::{Traffic, TrafficRates, TrafficTotals};
use crate::queues::limits::QueueUsage;
use crate::sessions::control::{ANY_CONNECTION, Control};
use crate::tenants::Tenants;

/// Value of [`Session::mount_point`] if the mount point of its client is unknown.
pub(super) const UNKNOWN_MOUNT_POINT: u32 = 0;

/// Returns whether a session keeps the messages of a declared queue, its dead letters or a stream.
pub fn is_feed_client_id(client_id: &str) -> bool {
    QueueOwner::from_client_id(client_id).is_feed()
}

/// Kind of client that a queue belongs to, which determines its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOwner {
    Client,
    /// A bridge, webhook or connector of this broker.
    Bridge,
    /// Another node, for whose sessions this node queues messages.
    Node,
    /// A declared queue, or its dead letters.
    DeclaredQueue,
    /// A stream, all of whose messages are in the backlog.
    Stream,
}

impl QueueOwner {
    fn from_client_id(client_id: &str) -> Self {
        if client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
            QueueOwner::Node
        } else if client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX) {
            QueueOwner::Bridge
        } else if client_id.starts_with(QUEUE_CLIENT_ID_PREFIX)
            || client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX)
        {
            QueueOwner::DeclaredQueue
        } else if client_id.starts_with(STREAM_CLIENT_ID_PREFIX) {
            QueueOwner::Stream
        } else {
            QueueOwner::Client
        }
    }

    /// Returns whether the session's subscriptions appear in the list of subscriptions.
    pub fn has_listed_subscriptions(self) -> bool {
        matches!(self, QueueOwner::Client | QueueOwner::Bridge)
    }

    #[inline]
    pub fn is_feed(self) -> bool {
        matches!(self, QueueOwner::DeclaredQueue | QueueOwner::Stream)
    }
}

/// Value of [`Session::back_pressure`]: the queue has space, so publishers needn't wait.
pub(super) const INACTIVE: u8 = 0;
/// Value of [`Session::back_pressure`]: the queue is more than half full, so publishers pause until it has drained.
pub(super) const ACTIVE: u8 = 1;
/// Value of [`Session::back_pressure`]: the queue has not drained in time, so publishers only wait if it is full.
pub(super) const LAGGING: u8 = 2;

/// Bit of [`Session::flags`]: the session has ended. Its subscriptions may still be in the topic index.
const ENDED: u8 = 1;
/// Bit of [`Session::flags`]: the session is or was a member of a shared subscription.
const GROUP_MEMBER: u8 = 2;
/// Bit of [`Session::flags`]: the client is a member of a shared subscription and has run out of send quota.
const STALLED: u8 = 4;
/// Bit of [`Session::flags`]: the session belongs to a tenant within its quota, so the disk budget doesn't limit it.
const EXEMPT_FROM_DISK_BUDGET: u8 = 8;
/// Bit of [`Session::flags`]: the session survives the end of its connection.
const PERSISTENT: u8 = 64;
/// Bit of [`Session::flags`]: the connection waits for its client to read or acknowledge something.
const OUTPUT_PENDING: u8 = 128;

/// Reason why a declared queue accepts no new messages, other than the size of its own session's queue. The
/// discriminant is a bit of [`Session::flags`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FullReason {
    /// Together with its dead letters and unacknowledged messages, the queue has reached `max_bytes`.
    Size = 16,
    DiskBudget = 32,
}

/// Value of [`Session::next_expiry`] if no queued message expires.
pub(super) const NO_EXPIRY: u64 = u64::MAX;

/// Session of a client, from its first CONNECT to its end. Holds the message queue, which survives reconnects.
pub struct Session {
    pub id: SessionId,
    /// Client ID, unique among existing sessions.
    pub client_id: Arc<str>,
    /// Worker of the session's current or last connection. Deliveries from other threads go through its mailbox, which
    /// preserves their order.
    worker: AtomicU16,
    /// Whether the session survives a restart of the process. If so, messages for it above QoS 0 are acknowledged to
    /// their publishers only after they are stored.
    stored: bool,
    owner: QueueOwner,
    /// Bit set of [`ENDED`], [`GROUP_MEMBER`], [`STALLED`], [`EXEMPT_FROM_DISK_BUDGET`], [`PERSISTENT`],
    /// [`OUTPUT_PENDING`] and [`FullReason`].
    flags: AtomicU8,
    /// Temporary byte limit of the queue, as an exponent: the limit is `1 << restriction`, and 0 means none. Set for a
    /// clean session when its tenant has used half of its quota for the queues of clean sessions. Cleared when the
    /// queue is empty.
    // Changed only while `inbox` is locked.
    pub(super) restriction: AtomicU8,
    /// State of back-pressure on publishers: [`INACTIVE`], [`ACTIVE`] or [`LAGGING`].
    // Changed only while `inbox` is locked.
    pub(super) back_pressure: AtomicU8,
    /// Bit flags that say which messages need a read permission check before they are queued, and whether a client is
    /// connected. The bits are defined in [`access`](super::access).
    pub(super) access_flags: AtomicU8,
    /// Memory use of the will, which counts towards [`SessionMemory`](super::memory_limit::SessionMemory).
    pub(super) will_bytes: AtomicU32,
    /// Mount point of the current or last client: see [`mount_points`](super::mount_points).
    pub(super) mount_point: AtomicU32,
    /// Earliest expiry of a queued message, in milliseconds of [`dunlin_time::WallTime`], or [`NO_EXPIRY`]. May be too
    /// early.
    // Changed only while `inbox` is locked.
    pub(super) next_expiry: AtomicU64,
    // Locked briefly by any worker. No other lock is taken while it is held.
    pub(super) inbox: Mutex<Inbox>,
    // Locked when a client connects or disconnects, and to display it. Only the cache of shared origins is locked while
    // it is held.
    pub(super) client_info: Mutex<PackedClientInfo>,
    // Locked by the session's own connection, by the thread that ends the session, to display the subscriptions, and
    // briefly by any thread that needs the session's read permissions.
    pub(crate) subscriptions: Mutex<SessionSubscriptions>,
}

impl Session {
    pub(crate) fn new(id: SessionId, client_id: Arc<str>, worker: u16, stored: bool) -> Self {
        Session {
            id,
            owner: QueueOwner::from_client_id(&client_id),
            client_id,
            worker: AtomicU16::new(worker),
            stored,
            back_pressure: AtomicU8::new(INACTIVE),
            access_flags: AtomicU8::new(0),
            will_bytes: AtomicU32::new(0),
            mount_point: AtomicU32::new(UNKNOWN_MOUNT_POINT),
            flags: AtomicU8::new(if stored { PERSISTENT } else { 0 }),
            restriction: AtomicU8::new(0),
            next_expiry: AtomicU64::new(NO_EXPIRY),
            inbox: Mutex::default(),
            client_info: Mutex::default(),
            subscriptions: Mutex::default(),
        }
    }

    /// Counts a new persistent session and its queue towards the quotas of its tenant, if it has one.
    pub(crate) fn charge_to(&self, tenants: &Tenants) {
        if let Some(account) = tenants.owner_of(&self.client_id) {
            account.sessions.add(1);
            let mut inbox = self.inbox.lock();
            let queued_bytes = inbox.bytes as u64 + inbox.deferred_bytes();
            account.queued_bytes.add(queued_bytes);
            inbox.cold_state().account = Some(account);
        }
    }

    /// Makes the messages queued for this new clean session count towards its tenant's `buffered_bytes`. Does nothing
    /// if the client belongs to no tenant.
    pub(crate) fn count_clean_queue_towards_tenant_quota(&self, tenants: &Tenants) {
        if let Some(account) = tenants.owner_of(&self.client_id) {
            let mut inbox = self.inbox.lock();
            inbox.cold_state().account = Some(account);
            inbox.cold_state().is_clean = true;
        }
    }

    /// Returns whether a pending control message closes the connection with this number.
    pub fn is_connection_asked_to_close(&self, connection_number: u64) -> bool {
        let inbox = self.inbox.lock();
        let mut controls = inbox.cold_state.iter().flat_map(|state| &state.control);
        controls.any(|control| match control {
            Control::TakeOver { new_owner, .. } => !new_owner.is_closed(),
            Control::Close { connection, .. } => {
                [connection_number, ANY_CONNECTION].contains(connection)
            }
            Control::Describe(_) | Control::FeedsChanged => false,
        })
    }

    /// Returns whether a client is connected to the session, or is about to follow it from another node.
    pub fn has_client(&self) -> bool {
        self.inbox.lock().is_connected
    }

    /// Returns the worker that receives deliveries for this session.
    pub fn worker(&self) -> u16 {
        self.worker.load(Ordering::Acquire)
    }

    pub(crate) fn set_worker(&self, worker: u16) {
        self.worker.store(worker, Ordering::Release);
    }

    /// Returns whether the session survives the end of its connection.
    pub fn is_persistent(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & PERSISTENT != 0
    }

    /// Returns whether the session survives a restart of the process, so that its changes must be recorded.
    pub fn is_stored(&self) -> bool {
        self.stored
    }

    /// Returns the kind of client that the queue belongs to.
    pub(crate) fn owner(&self) -> QueueOwner {
        self.owner
    }

    /// Returns whether the session belongs to a client, and not to a bridge, node, queue or stream. Only such sessions
    /// appear in the lists and counts of clients.
    pub fn is_client(&self) -> bool {
        self.owner == QueueOwner::Client
    }

    /// Loads the parts of the session that a scan reads into the processor's cache. The loads for several sessions
    /// overlap, which they can't once a lock is taken for each.
    pub(crate) fn prefetch(&self) {
        let locks = (self.inbox.is_locked(), self.client_info.is_locked());
        std::hint::black_box((locks, self.client_id.bytes().next()));
    }

    /// Sets whether the session survives the end of its connection, as requested in CONNECT.
    pub fn set_persistent(&self, persistent: bool) {
        self.set_flag(PERSISTENT, persistent);
    }

    /// Returns whether the connection waits for its client to read or acknowledge something, which the queue doesn't
    /// show. Has no meaning while the client is offline.
    pub fn has_pending_output(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & OUTPUT_PENDING != 0
    }

    /// Sets the value of [`Session::has_pending_output`]. Only writes if it changes.
    #[inline]
    pub fn set_has_pending_output(&self, is_pending: bool) {
        self.set_flag(OUTPUT_PENDING, is_pending);
    }

    /// Returns whether the session has a will: that of its connection, or a delayed one if the client is offline.
    pub fn has_will(&self) -> bool {
        self.will_bytes.load(Ordering::Relaxed) > 0
    }

    /// Returns the number of queued messages.
    pub fn queue_len(&self) -> usize {
        self.queue_usage().0
    }

    /// Returns the number of queued messages, including those that wait in a mailbox or for their record in the store.
    pub fn queued_and_reserved(&self) -> usize {
        self.inbox.lock().queued_and_incoming_message_count()
    }

    /// Returns the number of queued messages and their bytes.
    pub fn queue_usage(&self) -> (usize, usize) {
        let Amount { messages, bytes } = self.usage().total;
        (messages, bytes)
    }

    /// Returns the size of the queue and of its backlog.
    pub fn usage(&self) -> QueueUsage {
        let inbox = self.inbox.lock();
        let backlog = inbox.disk_backlog_size();
        let messages = inbox.len() + backlog.messages;
        let bytes = inbox.total_bytes();
        let total = Amount { messages, bytes };
        QueueUsage { total, backlog }
    }

    /// Returns the oldest queued message in memory.
    pub fn oldest_message(&self) -> Option<Message> {
        let inbox = self.inbox.lock();
        inbox.queue.front().map(|oldest| oldest.message.clone())
    }

    /// Returns the bytes of all queued messages.
    pub fn queued_bytes(&self) -> usize {
        self.inbox.lock().total_bytes()
    }

    /// Returns whether a client is connected to the session.
    pub fn is_connected(&self) -> bool {
        let inbox = self.inbox.lock();
        inbox.is_connected
            && !inbox
                .cold_state
                .as_ref()
                .is_some_and(|state| state.is_awaiting_client)
    }

    /// Makes the queue accept QoS 0 messages and slow down publishers like that of a connected client, although the
    /// session doesn't count as connected. Ends with [`Session::set_connected`].
    pub(crate) fn mark_as_awaiting_client(&self) {
        self.set_connected(true);
        self.inbox.lock().cold_state().is_awaiting_client = true;
    }

    /// Returns whether the session has moved here, and waits for its open connection to follow.
    pub(crate) fn is_awaiting_client(&self) -> bool {
        let inbox = self.inbox.lock();
        let cold_state = inbox.cold_state.as_ref();
        cold_state.is_some_and(|state| state.is_awaiting_client)
    }

    /// Returns a copy of the queue in memory, with one delivery for each message.
    pub(crate) fn queued(&self) -> Vec<Delivery> {
        let mut inbox = self.inbox.lock();
        inbox.split_entries_into_single_messages();
        inbox.queue.iter().cloned().collect()
    }

    /// Returns whether all deliveries in memory meet a condition, starting with the newest. `condition` is called while
    /// the queue is locked.
    pub(crate) fn are_all_queued(&self, condition: impl Fn(&Delivery) -> bool) -> bool {
        self.inbox.lock().queue.iter().rev().all(condition)
    }

    /// Adds messages to the rates and totals of the connected client. Locks the queue, so call it once for a batch of messages.
    pub fn count_traffic(&self, now: Monotonic, traffic: Traffic) {
        self.inbox.lock().cold_state().traffic.add(now, traffic);
    }

    /// Returns the recent rates of the client's connection. They are zero while the client is offline.
    pub fn traffic_rates(&self, now: Monotonic) -> TrafficRates {
        let inbox = self.inbox.lock();
        let cold_state = inbox.cold_state.as_ref();
        cold_state.map_or_else(TrafficRates::default, |state| state.traffic.rates(now))
    }

    /// Returns the totals of the client's connection, or `None` while the client is offline.
    pub fn traffic_totals(&self) -> Option<TrafficTotals> {
        let inbox = self.inbox.lock();
        match &inbox.cold_state {
            _ if !inbox.is_connected => None,
            Some(state) => (!state.is_awaiting_client).then_some(state.traffic.totals),
            None => Some(TrafficTotals::default()),
        }
    }

    /// Returns information about the session's current or last client.
    pub fn client_info(&self) -> ClientInfo {
        self.client_info.lock().duplicate().into()
    }

    /// Calls `read` with the session's current or last client, which is cheaper than [`Session::client_info`]. `read`
    /// must be quick, and must not use the session.
    pub fn read_client<T>(&self, read: impl FnOnce(ClientView<'_>) -> T) -> T {
        self.client_info.lock().read(read)
    }

    /// Sets the information about the client that has connected.
    pub fn set_client_info(&self, client_info: ClientInfo) {
        *self.client_info.lock() = client_info.into();
    }

    /// Changes the information about the client, without losing concurrent changes. `change` must not use the session.
    pub fn update_client_info<T>(&self, change: impl FnOnce(&mut ClientInfo) -> T) -> T {
        let mut packed = self.client_info.lock();
        let mut info = ClientInfo::from(std::mem::take(&mut *packed));
        let result = change(&mut info);
        *packed = info.into();
        result
    }

    /// Returns whether the session's current or last client has lost its access.
    pub fn revocation(&self) -> Option<Revocation> {
        self.client_info.lock().revocation()
    }

    pub(crate) fn set_disconnected_at(&self, at: WallTime) {
        self.client_info.lock().since = at;
    }

    /// Returns the earliest expiry of a queued message, without locking the queue. The returned time may be too early:
    /// it can belong to a message that has already left the queue.
    pub(crate) fn next_expiry(&self) -> Option<WallTime> {
        let expires = self.next_expiry.load(Ordering::Relaxed);
        (expires != NO_EXPIRY).then_some(WallTime(expires))
    }

    /// Updates the earliest expiry for a delivery that is added to the queue.
    #[inline]
    pub(super) fn note_expiry(&self, delivery: &Delivery) {
        if let Some(at) = delivery.message.expires()
            && at.0 < self.next_expiry.load(Ordering::Relaxed)
        {
            self.next_expiry.store(at.0, Ordering::Relaxed);
        }
    }

    /// Returns whether the session has ended, so that its remaining entries in the topic index must be ignored.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & ENDED != 0
    }

    pub(crate) fn set_ended(&self) {
        self.flags.fetch_or(ENDED, Ordering::Relaxed);
    }

    /// Notes that the session joins a shared subscription, so that [`Session::is_stalled`] is needed.
    pub(crate) fn mark_as_group_member(&self) {
        self.flags.fetch_or(GROUP_MEMBER, Ordering::Relaxed);
    }

    /// Returns whether the client, as a member of a shared subscription, has run out of send quota and not caught up
    /// since.
    #[inline]
    pub(crate) fn is_stalled(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & STALLED != 0
    }

    /// Sets the value of [`Session::is_stalled`], and returns whether it has changed. The queue must be locked.
    #[inline]
    pub(super) fn set_stalled(&self, is_stalled: bool) -> bool {
        let other = if is_stalled {
            GROUP_MEMBER
        } else {
            GROUP_MEMBER | STALLED
        };
        let changes = self.flags.load(Ordering::Relaxed) & (GROUP_MEMBER | STALLED) == other;
        if changes {
            self.flags.fetch_xor(STALLED, Ordering::Relaxed);
        }
        changes
    }

    #[inline]
    pub(crate) fn is_exempt_from_disk_budget(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & EXEMPT_FROM_DISK_BUDGET != 0
    }

    pub(crate) fn set_exempt_from_disk_budget(&self, is_exempt_from_disk_budget: bool) {
        self.set_flag(EXEMPT_FROM_DISK_BUDGET, is_exempt_from_disk_budget);
    }

    /// Returns why a declared queue was marked as full with [`Session::set_full`]: it has reached `max_bytes` including
    /// dead letters and unacknowledged messages, or the disk budget is used up. Returns `None` if it isn't marked.
    #[inline]
    pub(crate) fn full_reason(&self) -> Option<FullReason> {
        let flags = self.flags.load(Ordering::Relaxed);
        let reasons = [FullReason::Size, FullReason::DiskBudget];
        reasons
            .into_iter()
            .find(|reason| flags & *reason as u8 != 0)
    }

    /// Returns whether this is the queue of a remote system whose dead letters have used up their share of the disk budget.
    #[inline]
    pub fn is_closed_by_dead_letters(&self) -> bool {
        self.owner() == QueueOwner::Bridge && self.full_reason().is_some()
    }

    pub(crate) fn set_full(&self, reason: FullReason, is_full: bool) {
        let has_changed = self.set_flag(reason as u8, is_full);
        if has_changed && is_full {
            // Storing `LAGGING` below marks the queue as congested, because publishers only check congested queues for
            // space. `back_pressure` may only change while `inbox` is locked.
            let _inbox = self.inbox.lock();
            self.back_pressure.store(LAGGING, Ordering::Relaxed);
        }
    }

    /// Returns the reduced limit for the bytes in the queue that results from its tenant's quota, or `usize::MAX` if
    /// there is none.
    #[inline]
    pub(crate) fn byte_limit_from_tenant_quota(&self) -> usize {
        match self.restriction.load(Ordering::Relaxed) {
            0 => usize::MAX,
            bits => 1 << bits,
        }
    }

    /// Sets or clears a flag. Returns whether it has changed.
    #[inline]
    fn set_flag(&self, bit: u8, is_set: bool) -> bool {
        let changes = (self.flags.load(Ordering::Relaxed) & bit != 0) != is_set;
        if changes && is_set {
            self.flags.fetch_or(bit, Ordering::Relaxed);
        } else if changes {
            self.flags.fetch_and(!bit, Ordering::Relaxed);
        }
        changes
    }

    /// Refuses new deliveries, so that other threads stop sending to a session that is ending. Returns whether the queue
    /// has accepted deliveries until now.
    pub(crate) fn refuse_deliveries(&self) -> bool {
        let mut inbox = self.inbox.lock();
        let was_open = inbox.phase == Phase::Open;
        if was_open {
            inbox.phase = Phase::Ending;
        }
        was_open
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id)
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    /// Including the two counters of its `Arc`, a session takes at most 256 bytes. A larger one would take 320, the
    /// next size of the allocator.
    #[test]
    fn a_session_fits_into_256_bytes() {
        assert!(size_of::<super::Session>() + 2 * size_of::<usize>() <= 256);
    }
}

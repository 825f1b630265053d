//! Read permissions of a session. They are checked before a message enters the queue, so that denied messages take no
//! space in the queue or on the disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use dunlin_codec::Qos;
use dunlin_journal::ClientIdentity;
use dunlin_metrics::{Counter, Incident, WorkerCounters};
use dunlin_session::Delivery;
use dunlin_topic::SubscriptionBuf;

use super::session::Session;
use crate::ports::{PluginTime, ReadAccess, ReadDecision, ReadRequest};

/// Messages of a session that its [`ReadAccess`] must check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckScope {
    /// No message needs a permission check, because the client may read all topics.
    Nothing,
    /// A message needs a permission check only if the client may read just some topics of the matching subscription's
    /// filter ([`SubscribeRequest::unchecked`](crate::SubscribeRequest::unchecked)).
    Marked,
    /// Every message needs a permission check, because the subscriptions may have been made under other access rules or
    /// by another user.
    All,
}

/// Read permissions of a session, for [`SessionAccess::update`].
pub struct SessionAccess {
    /// Permissions of the session's current or last client. `None` if they are unrestricted or unknown.
    pub permissions: Option<Arc<dyn ReadAccess>>,
    /// Encoded [`ClientIdentity`] that was restored from the store. Kept until `permissions` is derived from it.
    pub restored: Option<Arc<str>>,
}

impl SessionAccess {
    /// Returns the read permissions of a session's current or last client, unless they are unrestricted or unknown.
    pub fn of(session: &Session) -> Option<Arc<dyn ReadAccess>> {
        session.subscriptions.lock().permissions()
    }

    /// Removes and decodes the client identity that was restored from the store.
    pub fn take_restored(&mut self) -> Option<ClientIdentity> {
        ClientIdentity::decode(&self.restored.take()?)
    }

    /// Changes the read permissions of a session. `change` also gets the session's topic filters, and returns which
    /// messages must be checked. It runs under a lock, so that a reload and a new connection can't overwrite each
    /// other's changes.
    pub fn update(
        session: &Session,
        change: impl FnOnce(&mut SessionAccess, &[SubscriptionBuf]) -> CheckScope,
    ) {
        let mut subscriptions = session.subscriptions.lock();
        let (permissions, restored) = subscriptions.take_permissions_and_identity();
        let mut access = SessionAccess {
            permissions,
            restored,
        };
        let scope = change(&mut access, &subscriptions.filters);
        subscriptions.set_permissions_and_identity(access.permissions, access.restored);
        let bits = match scope {
            CheckScope::Nothing => 0,
            CheckScope::Marked => CHECK_PARTLY_READABLE_SUBSCRIPTIONS,
            CheckScope::All => CHECK_ALL | MAY_HAVE_DENIED,
        };
        let flags = &session.access_flags;
        let set = |before| Some(before & CONNECTED | bits);
        // The update never fails, because `set` always returns a value.
        let _ = flags.try_update(Ordering::Relaxed, Ordering::Relaxed, set);
    }
}

/// Bit of [`Session::access_flags`] for [`CheckScope::Marked`].
const CHECK_PARTLY_READABLE_SUBSCRIPTIONS: u8 = 1;
/// Bit of [`Session::access_flags`] for [`CheckScope::All`].
const CHECK_ALL: u8 = 2;
/// Bit of [`Session::access_flags`]: the queue may contain messages that were allowed under other rules.
const MAY_HAVE_DENIED: u8 = 4;
/// Bit of [`Session::access_flags`]: a client is connected. Can be read without the lock of the queue.
const CONNECTED: u8 = 8;

/// Records whether a client is connected to the session, for [`is_qos_0_for_offline_client`].
pub(super) fn set_connected(session: &Session, is_connected: bool) {
    if is_connected {
        session.access_flags.fetch_or(CONNECTED, Ordering::Relaxed);
    } else {
        session
            .access_flags
            .fetch_and(!CONNECTED, Ordering::Relaxed);
    }
}

/// Returns whether a delivery must be passed to [`check`] before it is queued.
#[inline]
pub(crate) fn needs_read_permission_check(
    session: &Session,
    is_filter_partly_readable: bool,
) -> bool {
    let marked = if is_filter_partly_readable {
        CHECK_PARTLY_READABLE_SUBSCRIPTIONS
    } else {
        0
    };
    session.access_flags.load(Ordering::Relaxed) & (CHECK_ALL | marked) != 0
}

/// Returns whether a delivery has QoS 0 and its client is offline, so that it is usually dropped without a check.
pub(crate) fn is_qos_0_for_offline_client(session: &Session, delivery: &Delivery) -> bool {
    delivery.qos == Qos::AtMostOnce && !is_connected(session)
}

/// Returns whether a client is connected to the session, without locking its queue.
#[inline]
pub(crate) fn is_connected(session: &Session) -> bool {
    session.access_flags.load(Ordering::Relaxed) & CONNECTED != 0
}

/// Returns and clears the flag that says that the session's access rules have changed. If it was set, the queue may
/// contain messages that the client may no longer read.
pub(crate) fn take_access_rules_changed_flag(session: &Session) -> bool {
    let flags = &session.access_flags;
    // The flag is rarely set, and reading it first avoids a write to shared memory.
    if flags.load(Ordering::Relaxed) & MAY_HAVE_DENIED == 0 {
        return false;
    }
    let before = flags.fetch_and(!MAY_HAVE_DENIED, Ordering::Relaxed);
    before & MAY_HAVE_DENIED != 0
}

/// Decides whether the session's client may read a message.
pub(crate) fn decide(
    session: &Session,
    request: ReadRequest<'_>,
    time: &mut PluginTime,
) -> ReadDecision {
    let permissions = SessionAccess::of(session);
    permissions.map_or(ReadDecision::AllowedForNow, |permissions| {
        permissions.check(request, time)
    })
}

/// Decides whether the session's client may read a delivery, and marks whether its connection must check it again.
pub(crate) fn check(
    session: &Session,
    delivery: &mut Delivery,
    time: &mut PluginTime,
) -> ReadDecision {
    let decision = decide(session, read_request_for(delivery), time);
    delivery.unchecked = decision != ReadDecision::Allowed;
    decision
}

/// Returns the topic, QoS and RETAIN flag of a delivery, for a check of the client's read permission.
pub(crate) fn read_request_for(delivery: &Delivery) -> ReadRequest<'_> {
    ReadRequest {
        topic: delivery.message.topic(),
        qos: delivery.qos,
        retain: delivery.retain,
    }
}

/// Returns whether a delivery may enter the session's queue. If not, counts and logs it.
pub(crate) fn admit(
    session: &Session,
    delivery: &mut Delivery,
    time: &mut PluginTime,
    counters: &WorkerCounters,
) -> bool {
    let is_denied = check(session, delivery, time) == ReadDecision::Denied;
    if is_denied {
        report_denied(session, delivery.message.topic(), time, counters);
    }
    !is_denied
}

/// Counts and logs a message that the session's client may not read.
pub(crate) fn report_denied(
    session: &Session,
    topic: &str,
    time: &mut PluginTime,
    counters: &WorkerCounters,
) {
    counters.add(Counter::DeliveriesDenied, 1);
    if let Some(permissions) = SessionAccess::of(session) {
        let origin = || {
            let client = session.client_info();
            Incident {
                address: client.address.map(|(ip, _)| ip),
                relay_listener: client.relay_listener,
                ..Incident::default()
            }
        };
        permissions.report_denied(topic, &origin, counters, time);
    }
}

//! Events and retained states that tell which clients are online. `lifecycle/presence.rs` publishes them.

pub(crate) mod details;
pub(crate) mod record;
pub(crate) mod rules;
pub(crate) mod seen;
pub(crate) mod topics;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};

use dunlin_session::Message;
use parking_lot::Mutex;

use crate::presence::rules::EventRules;
use crate::presence::seen::SeenEvents;

#[derive(Default)]
pub(crate) struct PresenceState {
    /// Retained presence message ("online") of each client that is connected to this node, by client ID.
    // Locked while a disconnect is reported, so that `report_offline_if_connection_node_failed` on another thread
    // doesn't report the client as offline too.
    pub online: Mutex<HashMap<Arc<str>, Message>>,
    /// Recently handled connect and disconnect events, to detect duplicates in a cluster. Locked until an event is
    /// queued, so that no other event of the connection overtakes it.
    pub seen: Mutex<SeenEvents>,
    /// Whether `online` has ever had an entry. Until then, closing connections don't lock it.
    pub is_used: AtomicBool,
    /// Value of `presence.enabled`.
    pub is_enabled: Arc<AtomicBool>,
    /// Seconds for which the state of an offline client is retained.
    pub lifetime_seconds: AtomicU32,
    pub rules: Mutex<Option<Arc<dyn EventRules>>>,
}

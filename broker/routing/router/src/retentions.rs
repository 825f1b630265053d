//! Age and size up to which streams keep their messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_session::SessionId;
use parking_lot::Mutex;

use crate::sessions::session::Session;

/// Limits above which the store drops the oldest messages of a stream. The dropped messages don't count as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub max_age: Duration,
    pub max_bytes: usize,
}

/// Retention of each stream on this node. No other lock is taken while it is held.
pub(crate) type Retentions = Mutex<BTreeMap<SessionId, (Arc<Session>, Retention)>>;

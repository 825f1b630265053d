//! State of the pager between two checks of the disk budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_router::Session;
use dunlin_router::admission::disk::DiskBytesByCategory;
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

#[derive(Default)]
pub(super) struct Budget {
    pub next_at: Monotonic,
    /// Result of the previous check of the disk budget. `None` while the budget has room.
    pub before: Option<BudgetCheck>,
    /// Declared queues and streams that are full because of the budget.
    pub closed: Vec<Arc<Session>>,
    /// Whether the size of sessions may be limited although the budget has room, because the rest is promised to tenants.
    pub may_limit_sessions_early: bool,
    /// For each backlog from which the disk budget drops the messages of particular tenants, the position at which
    /// dropping continues. The key is the session and the tenant's name, or `None` instead of a name for all messages
    /// except those of tenants that the budget exempts.
    pub erased_until: BTreeMap<(SessionId, Option<Box<str>>), u64>,
}

pub(super) struct BudgetCheck {
    pub limit: u64,
    /// Used disk space above which messages are dropped. It is at least `limit`, and higher by the excess that is
    /// tolerated.
    pub ceiling: u64,
    /// Whether this check of the disk budget ended before it had dropped all excess messages, so that the next check
    /// must continue dropping.
    pub has_excess: bool,
    pub deferred_total: u64,
    /// Total bytes of the backlogs whose policy allows dropping messages, for each category of the disk budget (client
    /// sessions, declared queues and streams, and so on). Excludes growth for which messages must still be dropped.
    pub droppable: DiskBytesByCategory,
    /// Session ID and size in bytes of the largest backlog within the category of backlogs (such as client sessions)
    /// that uses more than its share of the disk budget.
    pub largest: Option<(SessionId, u64)>,
    /// Size from which a session is full.
    pub max_session_bytes: Option<u64>,
}

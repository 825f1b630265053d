//! State of the pager between two checks of the disk budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_router::Session;
use dunlin_router::admission::disk::GroupSizes;
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

#[derive(Default)]
pub(super) struct Budget {
    pub next_at: Monotonic,
    /// Result of the previous check of the disk budget. `None` while the budget has room.
    pub before: Option<BudgetCheck>,
    /// Declared queues that are full because of the budget.
    pub closed: Vec<Arc<Session>>,
    /// Position in a backlog before which a tenant's messages are already erased, by session and tenant. `None` stands
    /// for the messages outside the protected tenants.
    pub erased_until: BTreeMap<(SessionId, Option<Box<str>>), u64>,
}

pub(super) struct BudgetCheck {
    pub limit: u64,
    /// Used disk space above which messages are dropped. It is at least `limit`, and higher by the excess that is
    /// tolerated.
    pub ceiling: u64,
    /// Whether the group that exceeds its share of the disk budget still had messages to drop after the check.
    pub has_excess: bool,
    pub deferred_total: u64,
    /// Size of the owners in each group that may lose messages.
    pub droppable: GroupSizes,
    /// Session and size of the largest owner in the group that exceeds its share.
    pub largest: Option<(SessionId, u64)>,
    /// Size from which a session is full.
    pub max_session_bytes: Option<u64>,
}

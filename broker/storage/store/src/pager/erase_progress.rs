//! State of the pager between two steps of an erasure.

use dunlin_router::TenantMessageErasureRequest;

/// Progress of an operator's request to delete the messages of a tenant.
pub(super) struct RunningErasure {
    pub request: TenantMessageErasureRequest,
    pub position: u64,
    /// Backlog position at which the erasure stops: that of the first message that arrived after the operator's
    /// request. `None` until all older messages have been written from memory to backlog files.
    pub end: Option<u64>,
    pub erased: u64,
}

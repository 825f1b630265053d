//! State that a sweep keeps between its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use dunlin_journal::Page;
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

/// Progress of the current sweep.
#[derive(Default)]
pub(super) struct Sweep {
    pub next_at: Monotonic,
    /// Used bytes of the files that were mostly unused or small at the last sweep.
    pub candidates: BTreeMap<u64, u64>,
    /// Files whose pages are moved.
    pub sparse: BTreeSet<u64>,
    /// Whether these files were chosen to fit on a full follower.
    pub fits_full_follower: bool,
    /// Files beyond repair whose intact pages were moved already.
    pub evacuated: BTreeSet<u64>,
    /// Sessions that remain to be searched.
    pub search_from: Option<Bound<SessionId>>,
    /// Pages that the search has found.
    pub expired: Vec<(SessionId, Page)>,
    pub moved: Vec<(SessionId, Page)>,
}

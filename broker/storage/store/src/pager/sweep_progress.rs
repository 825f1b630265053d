//! State that a sweep keeps between its steps.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_journal::Page;
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

/// Progress of the current sweep.
#[derive(Default)]
pub(super) struct Sweep {
    pub next_at: Monotonic,
    /// Backlog files that the previous sweep found mostly unused or small, as a map from file number to bytes in use.
    /// The next sweep rewrites such a file only if its bytes in use haven't changed.
    pub candidates: BTreeMap<u64, u64>,
    /// Numbers of the mostly unused, small or damaged backlog files that this sweep empties by copying their remaining
    /// pages to new files.
    pub sparse: BTreeSet<u64>,
    /// Whether this sweep limited the number of files that it rewrites, so that the copies fit into the remaining space
    /// of a follower whose disk is nearly full.
    pub fits_full_follower: bool,
    /// Files beyond repair whose intact pages were moved already.
    pub evacuated: BTreeSet<u64>,
    /// Session and index of the next page to search.
    pub search_from: Option<(SessionId, usize)>,
    /// Pages that the search has found, each with its index.
    pub expired: Vec<(SessionId, usize, Page)>,
    pub moved: Vec<(SessionId, usize, Page)>,
}

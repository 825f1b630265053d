//! View that the metadata thread leaves for periodic tasks while it sleeps.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::metadata::view::ClusterView;

/// View at the end of the last turn of a quiet metadata thread. It is empty during a turn, so it never lacks a change that
/// the thread has made, and never causes a copy of the cluster state.
#[derive(Clone, Default)]
pub(crate) struct QuietView(Arc<Mutex<Option<ClusterView>>>);

impl QuietView {
    pub fn get(&self) -> Option<ClusterView> {
        self.0.lock().clone()
    }

    pub fn set(&self, view: ClusterView) {
        *self.0.lock() = Some(view);
    }

    pub fn clear(&self) {
        *self.0.lock() = None;
    }
}

//! Observes which wills of clean sessions a process publishes. Subscribers can't tell which node has published a will.

use dunlin_metrics::WorkerCounters;
use dunlin_router::ports::PluginTime;
use dunlin_router::{WillAccess, WillOwner};
use dunlin_session::Will;
use dunlin_time::WallTime;
use parking_lot::Mutex;

/// Permits all wills, and records those of clean sessions. A node asks for the permission right before it publishes
/// such a will, whether it is its own or adopted.
#[derive(Default)]
pub struct WillObserver(Mutex<Vec<u64>>);

impl WillObserver {
    /// Returns the numbers of the wills that were published since the last call.
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl WillAccess for WillObserver {
    fn permits(
        &self,
        will: &Will,
        owner: WillOwner<'_>,
        _: WallTime,
        _: &mut PluginTime,
        _: &WorkerCounters,
    ) -> bool {
        if matches!(owner, WillOwner::Identity(..))
            && let Some(number) = will.payload.first_chunk::<8>()
        {
            self.0.lock().push(u64::from_be_bytes(*number));
        }
        true
    }
}

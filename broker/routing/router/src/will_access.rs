//! Interface for asking whether a client may still publish its will.

use std::sync::Arc;

use dunlin_metrics::WorkerCounters;
use dunlin_session::Will;
use dunlin_time::WallTime;

use crate::ports::PluginTime;
use crate::sessions::session::Session;

/// Current permissions of clients whose wills are published after their connections are gone.
pub trait WillAccess: Send + Sync {
    /// Decides whether a will may still be published, and reports it if not. Implementations must wrap each plugin call
    /// in [`PluginTime::run`], which enforces the thread's time budget for plugins.
    fn permits(
        &self,
        will: &Will,
        owner: WillOwner<'_>,
        now: WallTime,
        plugin_time: &mut PluginTime,
        counters: &WorkerCounters,
    ) -> bool;
}

/// Client that has left a will.
#[derive(Clone, Copy)]
pub enum WillOwner<'a> {
    /// Last client of a session on this node.
    Session(&'a Session),
    /// Client ID and encoded [`ClientIdentity`](dunlin_journal::ClientIdentity) of a client whose session is gone.
    Identity(&'a Arc<str>, &'a str),
}

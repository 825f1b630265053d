//! Ends the sessions of remote systems that were removed from the configuration.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::Builder;

use super::session::SystemSession;
use crate::cluster::Cluster;

/// Ends the session of a removed remote system after the thread `earlier`, which runs the system, has ended. This
/// deletes its queued messages. Returns the thread that does this.
///
/// # Errors
/// The thread cannot be started.
pub fn end_session(
    name: String,
    earlier: Option<JoinHandle<()>>,
    session: SystemSession,
    cluster: Cluster,
) -> io::Result<JoinHandle<()>> {
    let end = move || {
        let _ = earlier.map(JoinHandle::join);
        let client_id = session.client_id();
        let messages = session.queued_messages();
        match end_and_release(&session, &cluster) {
            Ok(()) if messages == 0 => {}
            Ok(()) => tracing::warn!(
                bridge = name,
                messages,
                "deleted the queued messages of a bridge or webhook that is no longer configured"
            ),
            Err(error) => {
                tracing::warn!(bridge = name, %error, "cannot end the session of a removed bridge, so messages may still be queued for it: end the session with `dunlin disconnect --session '{client_id}'`");
            }
        }
    };
    std::thread::Builder::new().name("bridge".into()).spawn(end)
}

fn end_and_release(session: &SystemSession, cluster: &Cluster) -> io::Result<()> {
    session.end()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(cluster.release_bridge(session.client_id()));
    Ok(())
}

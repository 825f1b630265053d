//! Holds the CONNECT of a client whose session is about to be served again.
//!
//! A session is unavailable for a moment when its node hangs, fails or stops on purpose, when its store moves to
//! another process, and while its node starts. A client that is refused then would pause before its next attempt, often
//! for seconds.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_connection::{LocateError, Relays, SessionLocation, SessionLocator, SessionRequest};
use tokio::time::timeout;

use crate::serving::relay::ClusterSessionLocator;

/// Maximum pause between attempts to find the session of a client that is waiting for its CONNACK. A change of any
/// node's status triggers the next attempt earlier.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Finds sessions like [`ClusterSessionLocator`], but waits for a session that is expected back instead of failing. The
/// caller limits the wait to the client's connect timeout.
pub struct WaitingSessionLocator(pub ClusterSessionLocator);

impl SessionLocator for WaitingSessionLocator {
    fn relays(&self) -> &Arc<Relays> {
        self.0.relays()
    }

    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async move {
            let (node, client_id) = (&self.0.0, request.client_id);
            let directory = node.directory();
            // A clean start needs no existing session, unless the session may belong to another user or mount point
            // (`may_be_foreign`). Its node must then check whether this client may replace it.
            let needs_session = !request.clean_start || request.may_be_foreign;
            loop {
                let change = directory.members_changed();
                let is_remote = || directory.owner_of_client(client_id) != Some(node.id());
                let was_remote = is_remote();
                let located = self.0.locate(request).await;
                let is_temporary = match located {
                    Ok(_) => false,
                    // An unreachable node is worth waiting for: it soon either responds again or is marked as down.
                    Err(LocateError::Unreachable(..)) => true,
                    // Wait only for a session that another node serves. Check both before and after the attempt,
                    // because the session may have moved to or from this node meanwhile.
                    Err(_) => {
                        needs_session
                            && (was_remote || is_remote())
                            && directory.is_session_available_soon(client_id)
                    }
                };
                if !is_temporary || node.not_ready_reason().is_some() {
                    return located;
                }
                let _ = timeout(RETRY_INTERVAL, change).await;
            }
        })
    }

    fn timeout_error(&self) -> LocateError {
        self.0.timeout_error()
    }
}

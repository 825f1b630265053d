//! Holds the CONNECT of a client whose session is about to be served again.
//!
//! A session is unavailable for a moment when its node stops on purpose, when its store moves to another process, and
//! while its node starts. A client that is refused then would pause before its next attempt, often for seconds.

use std::pin::Pin;
use std::time::Duration;

use dunlin_connection::{LocateError, SessionLocation, SessionLocator, SessionRequest};
use tokio::time::{Instant, timeout};

use crate::serving::relay::ClusterSessionLocator;

/// Pause before a held CONNECT is tried again although no node has changed its status.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a CONNECT waits if the owner of its session is up but unreachable. The link to a node can end just
/// before this node learns that the session has moved.
const LINK_GRACE: Duration = Duration::from_secs(1);

/// Finds sessions like [`ClusterSessionLocator`], but waits for a session that is expected back instead of failing. The
/// caller limits the wait to the client's connect timeout.
pub struct HoldingSessionLocator(pub ClusterSessionLocator);

impl SessionLocator for HoldingSessionLocator {
    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        // A clean start needs no existing session.
        if request.clean_start && !request.may_be_foreign {
            return self.0.locate(request);
        }
        Box::pin(async move {
            let (node, client_id) = (&self.0.0, request.client_id);
            let directory = node.directory();
            let mut first_failure = None;
            loop {
                let change = directory.members_changed();
                let owner = directory.owner_of_client(client_id);
                let located = self.0.locate(request).await;
                if located.is_ok() || owner == Some(node.id()) || node.not_ready_reason().is_some()
                {
                    return located;
                }
                let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
                let may_be_changing = owner.is_some() && failing_for < LINK_GRACE;
                if !may_be_changing && !directory.is_expected_back(client_id) {
                    return located;
                }
                let _ = timeout(RETRY_INTERVAL, change).await;
            }
        })
    }
}

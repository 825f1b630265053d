//! Requests to other nodes about client IDs that wait for a response.

use std::collections::HashMap;
use std::sync::Arc;

use dunlin_meta::NodeId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::clients::attaching::ClaimGuard;

/// Pending requests about client IDs by request number. Newer requests have higher numbers.
#[derive(Default)]
pub(crate) struct ClaimRequests {
    last: u64,
    pending: HashMap<u64, ClaimRequest>,
    /// Number of pending claims per client ID.
    claims: HashMap<Arc<str>, u32>,
}

/// Pending request about a client ID. Dropped without a reply if a newer connection claims the ID.
pub(crate) struct ClaimRequest {
    /// The claimed client ID, or `None` if the request is not a claim.
    pub client_id: Option<Arc<str>>,
    /// ID of the list of live nodes for which the request was sent, see
    /// [`LiveMembers`](crate::clients::members::LiveMembers).
    pub members_id: u64,
    pub contest: ConflictPolicy,
    pub reply: oneshot::Sender<ClaimOutcome>,
}

/// Behaviour of a request that would close a connection on another node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConflictPolicy {
    /// Takes over the client ID: this node confirms that the new client is still waiting, and the node with the
    /// existing connection closes it.
    Insist,
    /// Leaves the existing connection open. The request for the client ID fails with [`ClaimError::Superseded`].
    GiveUp,
    /// Follows the client ID to its owner: asks which node has the existing connection with the ID, so that the new
    /// client can be relayed to that node.
    Follow,
}

/// Response to a request about a client ID.
pub(crate) enum ClaimOutcome {
    /// The request has succeeded. Contains the guard if the request was a claim.
    Granted(Option<ClaimGuard>),
    /// Another node keeps the client ID, so the client must be relayed to it.
    KeptBy(NodeId),
}

impl ClaimRequests {
    /// Adds a request about a client ID and returns the request number.
    pub fn add(&mut self, request: ClaimRequest) -> u64 {
        self.last += 1;
        if let Some(client_id) = &request.client_id {
            *self.claims.entry(client_id.clone()).or_default() += 1;
        }
        self.pending.insert(self.last, request);
        self.last
    }

    pub fn get(&self, request: u64) -> Option<&ClaimRequest> {
        self.pending.get(&request)
    }

    pub fn remove(&mut self, request: u64) -> Option<ClaimRequest> {
        let request = self.pending.remove(&request)?;
        if let Some(client_id) = &request.client_id
            && let Some(count) = self.claims.get_mut(client_id)
        {
            *count -= 1;
            if *count == 0 {
                self.claims.remove(client_id);
            }
        }
        Some(request)
    }

    /// Returns the highest request number used so far, which tells a coordinator which claims a release of `client_id`
    /// covers. Returns `None` if a claim of `client_id` is pending, in which case the ID must not be released.
    pub fn last_request_number_unless_claim_pending(&self, client_id: &str) -> Option<u64> {
        (!self.claims.contains_key(client_id)).then_some(self.last)
    }

    /// Returns the number of the oldest pending request that claims a client ID.
    pub fn first_claim(&self, client_id: &str) -> Option<u64> {
        self.claims.get(client_id)?;
        let claims = self.pending.iter();
        let claims = claims.filter(|(_, it)| it.client_id.as_deref() == Some(client_id));
        claims.map(|(number, _)| *number).min()
    }
}

/// Guard that removes a pending request from [`ClaimRequests`] when dropped, that is, when the caller stops waiting.
pub(crate) struct RequestGuard<'r> {
    requests: &'r Mutex<ClaimRequests>,
    pub number: u64,
}

impl<'r> RequestGuard<'r> {
    pub fn new(requests: &'r Mutex<ClaimRequests>, request: ClaimRequest) -> Self {
        let number = requests.lock().add(request);
        RequestGuard { requests, number }
    }

    /// Gives a pending claim a new request number if the members of the cluster have changed. A
    /// response to the old number is then ignored, because coordinators forget earlier grants after
    /// such a change.
    pub fn renumber_if_members_changed(&mut self, members_id: u64) {
        let mut requests = self.requests.lock();
        let is_earlier = |request: &ClaimRequest| request.members_id != members_id;
        if requests.get(self.number).is_some_and(is_earlier)
            && let Some(request) = requests.remove(self.number)
        {
            self.number = requests.add(ClaimRequest {
                members_id,
                ..request
            });
        }
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.requests.lock().remove(self.number);
    }
}

/// Reason why this node did not get a client ID, or why a session on another node did not end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// A newer connection to another node claims the same client ID.
    #[error("a newer connection to another node uses the same client ID")]
    Superseded,
}

//! Ownership of the client IDs for which this node is the coordinator, which grants claims.
//!
//! The coordinator of a client ID depends on which nodes are up. After each change, every node
//! reports the client IDs that it owns to their coordinators. A coordinator grants no claims before
//! it has the reports of all nodes that are up.
//!
//! A report names the members for which it is valid, and nodes only cooperate while their reports name the same
//! members.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dunlin_meta::NodeId;
use foldhash::fast::RandomState;

use crate::clients::members::LiveMembers;
use crate::frames::clients::ClaimFrame;

/// Frames to send, each with the node that receives it.
pub(crate) type Replies = Vec<(NodeId, ClaimFrame)>;

pub(crate) struct ClaimCoordinator {
    members: LiveMembers,
    holders: HashMap<String, ClientIdOwner, RandomState>,
    /// Nodes that have told this coordinator that they own a client ID although another node is recorded as its owner,
    /// for example because each publishes a will of the client for a failed node. Claims of the ID wait until these
    /// nodes have given it up.
    extra_holders: HashMap<String, BTreeSet<NodeId>, RandomState>,
    /// Latest list that each node has sent of the client IDs that it owns. The sender may have known an older or newer
    /// set of live nodes than `members`.
    reports: BTreeMap<NodeId, ReportedClientIds>,
    /// Number of claims accepted so far. Serves as a logical clock that orders the claims.
    changes: u64,
}

struct ClientIdOwner {
    node: NodeId,
    /// Request number of the owner's last claim of the client ID.
    request: u64,
    /// Node that gets the client ID when the owner's session has ended, and the request number of
    /// its claim.
    next: Option<(NodeId, u64)>,
    /// Value of [`ClaimCoordinator::changes`] after the last accepted claim of the client ID.
    claimed_at: u64,
}

impl ClientIdOwner {
    /// Makes the waiting node the owner of the client ID, after the session of the current owner
    /// has ended on the node `ended_on`. Returns the new owner and the request number of its claim.
    fn pass_client_id_to_waiting_node(&mut self, ended_on: NodeId) -> Option<(NodeId, u64)> {
        let (node, request) = self.next.take()?;
        debug_assert_eq!(
            ended_on, self.node,
            "each client ID has one owner: {node} got it before the session of the owner has ended"
        );
        (self.node, self.request) = (node, request);
        Some((node, request))
    }
}

/// Client IDs that a node has reported to own or has claimed. Only valid for the set of live nodes with the ID
/// `members`, because that set determines which node coordinates each client ID.
#[derive(Default)]
struct ReportedClientIds {
    members: u64,
    /// Client IDs that the node has reported to own, and that are still to be entered in [`ClaimCoordinator::holders`].
    holds: BTreeSet<String>,
    /// Whether the list of client IDs that the node owns is complete.
    is_all: bool,
    /// Claims by request number.
    claims: BTreeMap<u64, Claim>,
}

/// Claim of a client ID.
pub(crate) struct Claim {
    pub client_id: String,
    /// Logical time ([`ClaimCoordinator::changes`]) at which the claiming node confirmed that its client still waits,
    /// if it did. This claim cannot take the ID from a claim that was accepted later, because the client may have given
    /// up and connected to another node since.
    pub confirmed_as_of: Option<u64>,
}

impl ClaimCoordinator {
    pub fn new(members: LiveMembers) -> Self {
        ClaimCoordinator {
            members,
            holders: HashMap::default(),
            extra_holders: HashMap::default(),
            reports: BTreeMap::new(),
            changes: 0,
        }
    }

    /// Updates the list of nodes that are up. All nodes then report their client IDs again.
    pub fn set_members(&mut self, members: LiveMembers) -> Replies {
        self.members = members;
        self.holders.clear();
        self.extra_holders.clear();
        self.grant_claims()
    }

    /// Handles a list of client IDs that a node owns. `is_all` is set for the last part of the
    /// list.
    pub fn handle_owned_ids_report(
        &mut self,
        from: NodeId,
        members: u64,
        client_ids: Vec<String>,
        is_all: bool,
    ) -> Replies {
        let report = self.reports.entry(from).or_default();
        if report.members != members {
            *report = ReportedClientIds {
                members,
                ..ReportedClientIds::default()
            };
        }
        report.holds.extend(client_ids);
        report.is_all |= is_all;
        self.grant_claims()
    }

    /// Handles a node's claim of a client ID. The claim is ignored if the node has not yet reported
    /// its client IDs for the same list of live nodes. The node then repeats it.
    pub fn handle_claim(
        &mut self,
        from: NodeId,
        members: u64,
        request: u64,
        claim: Claim,
    ) -> Replies {
        // Nodes that hold the client ID besides its owner are asked again to give it up, because the first request may
        // have been lost.
        let extra_holders = self
            .extra_holders
            .get(&claim.client_id)
            .into_iter()
            .flatten();
        let mut replies: Replies = extra_holders
            .map(|node| request_to_give_up_id(*node, &claim.client_id))
            .collect();
        let report = self.reports.get_mut(&from);
        if let Some(report) = report.filter(|report| report.members == members) {
            report.claims.insert(request, claim);
        }
        replies.extend(self.grant_claims());
        replies
    }

    /// Returns whether a node is known to own a client ID.
    pub fn is_client_id_owned(&self, client_id: &str) -> bool {
        self.holders.contains_key(client_id)
    }

    /// Returns whether `node` last reported its client IDs for the set of live nodes whose ID is `members`.
    pub fn has_reported_client_ids(&self, node: NodeId, members: u64) -> bool {
        let report = self.reports.get(&node);
        report.is_some_and(|report| report.members == members)
    }

    /// Returns a node's report about its client IDs if it refers to the current list of live nodes.
    fn current_report(&mut self, node: NodeId) -> Option<&mut ReportedClientIds> {
        let id = self.members.id;
        let report = self.reports.get_mut(&node);
        report.filter(|report| report.members == id)
    }

    fn grant_claims(&mut self) -> Replies {
        let mut replies = Replies::new();
        let nodes = self.members.nodes.clone();
        let mut have_all_reported = true;
        for node in &nodes {
            let Some(report) = self.current_report(*node) else {
                have_all_reported = false;
                continue;
            };
            have_all_reported &= report.is_all;
            for client_id in std::mem::take(&mut report.holds) {
                self.add_client_id_holder(*node, client_id, &mut replies);
            }
        }
        if !have_all_reported {
            return replies;
        }
        for node in nodes {
            let claims = self
                .current_report(node)
                .map(|report| std::mem::take(&mut report.claims));
            for (request, claim) in claims.unwrap_or_default() {
                if !self.extra_holders.contains_key(&claim.client_id) {
                    self.grant(node, request, claim, &mut replies);
                } else if let Some(report) = self.current_report(node) {
                    report.claims.insert(request, claim);
                }
            }
        }
        replies
    }

    fn add_client_id_holder(&mut self, from: NodeId, client_id: String, replies: &mut Replies) {
        let holder = ClientIdOwner {
            node: from,
            request: 0,
            next: None,
            claimed_at: 0,
        };
        let holder = self.holders.entry(client_id.clone()).or_insert(holder).node;
        if holder != from {
            replies.push(request_to_give_up_id(from, &client_id));
            self.extra_holders
                .entry(client_id)
                .or_default()
                .insert(from);
        }
    }

    /// Removes a node from those that hold a client ID besides its owner. Returns whether the node was one of them.
    fn remove_duplicate_id_holder(&mut self, node: NodeId, client_id: &str) -> bool {
        let Some(nodes) = self.extra_holders.get_mut(client_id) else {
            return false;
        };
        let is_removed = nodes.remove(&node);
        if nodes.is_empty() {
            self.extra_holders.remove(client_id);
        }
        is_removed
    }

    fn grant(&mut self, from: NodeId, request: u64, claim: Claim, replies: &mut Replies) {
        let client_id = claim.client_id;
        let holder = ClientIdOwner {
            node: from,
            request,
            next: None,
            claimed_at: 0,
        };
        let holder = self.holders.entry(client_id.clone()).or_insert(holder);
        if holder.node == from && holder.next.is_none() {
            self.changes += 1;
            (holder.request, holder.claimed_at) = (request, self.changes);
            let is_takeover = false;
            return replies.push((
                from,
                ClaimFrame::Granted {
                    request,
                    is_takeover,
                },
            ));
        }
        let is_repeated = holder.next == Some((from, request));
        if !is_repeated && claim.confirmed_as_of < Some(holder.claimed_at) {
            let contested = ClaimFrame::Contested {
                request,
                as_of: self.changes,
                client_id,
                ends_session: false,
            };
            return replies.push((from, contested));
        }
        self.changes += 1;
        holder.claimed_at = self.changes;
        // The newest claim of a client ID wins. If a claim is repeated, the owner is asked again to
        // end its session, because the first request may have been lost.
        match holder.next.replace((from, request)) {
            Some((node, request)) if (node, request) != (from, request) => {
                replies.push((node, ClaimFrame::Refused { request }));
            }
            _ => replies.push((holder.node, ClaimFrame::Yield { client_id })),
        }
    }

    /// Handles the end of a session whose client ID another node has claimed, and grants that
    /// claim.
    pub fn handle_client_id_given_up(&mut self, from: NodeId, client_id: &str) -> Replies {
        // Ignore the frame if the sender knows other live nodes than this node does. Granting the client ID would be
        // unsafe: the sender may have reported it as its own to the ID's next coordinator, or it may have restarted,
        // and no node has taken over the wills of its previous process yet.
        if self.current_report(from).is_none() {
            return Replies::new();
        }
        if self.remove_duplicate_id_holder(from, client_id) {
            return self.grant_claims();
        }
        let holder = self.holders.get_mut(client_id);
        let holder = holder.filter(|holder| holder.node == from);
        let Some((node, request)) =
            holder.and_then(|holder| holder.pass_client_id_to_waiting_node(from))
        else {
            return Replies::new();
        };
        let is_takeover = true;
        vec![(
            node,
            ClaimFrame::Granted {
                request,
                is_takeover,
            },
        )]
    }

    /// Handles the owner's response that it keeps a client ID. Tells the claiming node to relay its client to the
    /// owner.
    pub fn handle_refusal_to_give_up_id(&mut self, from: NodeId, client_id: &str) -> Replies {
        let holder = self.holders.get_mut(client_id);
        let Some(holder) = holder.filter(|holder| holder.node == from) else {
            // The sender is not the recorded owner, and the client can only be relayed to one node, so the sender is
            // told to drop the ID. Otherwise it would report the ID after the next change of members, and the new
            // coordinator could record it as the owner and close the connection on the real owner.
            let is_extra = |nodes: &BTreeSet<NodeId>| nodes.contains(&from);
            let mut replies = Replies::new();
            if self.extra_holders.get(client_id).is_some_and(is_extra)
                && self.current_report(from).is_some()
            {
                let client_id = client_id.to_owned();
                replies.push((from, ClaimFrame::Overruled { client_id }));
            }
            replies.extend(self.handle_client_id_given_up(from, client_id));
            return replies;
        };
        match holder.next.take_if(|(node, _)| *node != from) {
            Some((to, request)) => vec![(
                to,
                ClaimFrame::Redirect {
                    request,
                    node: from,
                },
            )],
            // No other node waits for the client ID: the newest claim, if there is one, comes from the owner itself.
            None => self.handle_client_id_given_up(from, client_id),
        }
    }

    /// Tells the node `from` to relay its client to the owner of the client ID or, if a handover is in progress, to the
    /// node that receives the ID. Sends nothing if the ID has no owner: `from` then resends its claim and gets the ID.
    pub fn redirect_to_client_id_owner(
        &self,
        from: NodeId,
        request: u64,
        client_id: &str,
    ) -> Replies {
        let holder = self.holders.get(client_id);
        let owner = holder.map(|holder| holder.next.map_or(holder.node, |(next, _)| next));
        let redirect = |node| (from, ClaimFrame::Redirect { request, node });
        owner
            .filter(|node| *node != from)
            .map(redirect)
            .into_iter()
            .collect()
    }

    /// Handles a node's report that its session with a client ID has ended. Does nothing if the
    /// node has claimed the ID again in a request numbered above `last_covered_request`.
    pub fn handle_client_id_released(
        &mut self,
        from: NodeId,
        client_id: &str,
        last_covered_request: u64,
    ) -> Replies {
        if let Some(report) = self.reports.get_mut(&from) {
            report.holds.remove(client_id);
        }
        if self.current_report(from).is_none() {
            return Replies::new();
        }
        if self.remove_duplicate_id_holder(from, client_id) {
            return self.grant_claims();
        }
        let holder = self.holders.get(client_id);
        if holder.is_some_and(|holder| holder.node == from && holder.request > last_covered_request)
        {
            return Replies::new();
        }
        let replies = self.handle_client_id_given_up(from, client_id);
        if replies.is_empty()
            && self
                .holders
                .get(client_id)
                .is_some_and(|it| it.node == from)
        {
            self.holders.remove(client_id);
        }
        replies
    }

    /// Returns the requests that `node` hasn't answered yet, because it may have missed them. Each request asks the
    /// node to close its connection with a client ID that another node has claimed.
    pub fn unanswered_requests_to_give_up_ids(&self, node: NodeId) -> Replies {
        let holders = self.holders.iter();
        let yields = holders.filter(|(_, holder)| holder.node == node && holder.next.is_some());
        let mut yields: Vec<_> = yields.map(|(client_id, _)| client_id.clone()).collect();
        // Sorted, so that simulations are reproducible.
        yields.sort_unstable();
        let yields = yields.iter();
        yields
            .map(|client_id| request_to_give_up_id(node, client_id))
            .collect()
    }
}

/// Returns the request to a node to give up a client ID.
fn request_to_give_up_id(node: NodeId, client_id: &str) -> (NodeId, ClaimFrame) {
    let client_id = client_id.to_owned();
    (node, ClaimFrame::Yield { client_id })
}

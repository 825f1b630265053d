//! Handling of frames about client IDs from other nodes.

use dunlin_meta::NodeId;

use super::Claims;
use crate::clients::attaching::{Eviction, EvictionRequest};
use crate::clients::coordinator::{Claim, Replies};
use crate::clients::members::LiveMembers;
use crate::clients::requests::{ClaimOutcome, ClaimRequest, ConflictPolicy};
use crate::frames::clients::ClaimFrame;

impl Claims {
    pub fn receive(&self, from: NodeId, frame: ClaimFrame) {
        let coordinator = || self.coordinator.lock();
        let claim = |members_id, request, client_id, confirmed_as_of| {
            let claim = Claim {
                client_id,
                confirmed_as_of,
            };
            coordinator().handle_claim(from, members_id, request, claim)
        };
        let replies = match frame {
            ClaimFrame::Claim {
                request,
                members_id,
                client_id,
            } => claim(members_id, request, client_id, None),
            ClaimFrame::Insist {
                request,
                as_of,
                members_id,
                client_id,
                ends_session: false,
            } => claim(members_id, request, client_id, Some(as_of)),
            ClaimFrame::Holds {
                members_id,
                client_ids,
                is_all,
            } => coordinator().handle_owned_ids_report(from, members_id, client_ids, is_all),
            ClaimFrame::Yielded { client_id } => {
                coordinator().handle_client_id_given_up(from, &client_id)
            }
            ClaimFrame::Kept { client_id } => {
                coordinator().handle_refusal_to_give_up_id(from, &client_id)
            }
            ClaimFrame::Follow { request, client_id } => {
                coordinator().redirect_to_client_id_owner(from, request, &client_id)
            }
            ClaimFrame::Released { client_id, last } => {
                coordinator().handle_client_id_released(from, &client_id, last)
            }
            ClaimFrame::Contested {
                request,
                as_of,
                client_id,
                ends_session,
            } => self.handle_client_id_conflict(from, request, as_of, client_id, ends_session),
            ClaimFrame::End { request, client_id } => {
                let ends_session = true;
                vec![(
                    from,
                    ClaimFrame::Contested {
                        request,
                        as_of: 0,
                        client_id,
                        ends_session,
                    },
                )]
            }
            ClaimFrame::Insist {
                request, client_id, ..
            } => {
                return self.evict(
                    &client_id,
                    EvictionRequest::End {
                        node: from,
                        request,
                    },
                );
            }
            ClaimFrame::Yield { client_id } | ClaimFrame::Overruled { client_id }
                if !self.accepts_request_to_give_up_id(from, &client_id) =>
            {
                return;
            }
            ClaimFrame::Overruled { client_id } => return self.queued.remove(&client_id),
            ClaimFrame::Yield { client_id } => {
                let number = self
                    .attaching
                    .number_request_to_give_up_id(client_id.as_str().into());
                return self.evict(
                    &client_id,
                    EvictionRequest::Yield {
                        coordinator: from,
                        number,
                    },
                );
            }
            ClaimFrame::Granted {
                request,
                is_takeover,
            } => return self.handle_granted(request, is_takeover),
            ClaimFrame::Redirect { request, node } => {
                let request = self.requests.lock().remove(request);
                return respond(request, ClaimOutcome::KeptBy(node));
            }
            ClaimFrame::Refused { request } => return drop(self.requests.lock().remove(request)),
        };
        self.send_replies(replies);
    }

    /// Returns whether this process accepts a request of `node` to give up a client ID. It does only if `node` is the
    /// current coordinator of the ID and knows the same live nodes, which rules out delayed requests. Until this
    /// process is up, it accepts none: they are meant for an earlier process, whose wills are not published yet.
    fn accepts_request_to_give_up_id(&self, node: NodeId, client_id: &str) -> bool {
        let members = self.members.load();
        members.id != LiveMembers::NO_ID
            && members.coordinator(client_id) == Some(node)
            && self
                .coordinator
                .lock()
                .has_reported_client_ids(node, members.id)
    }

    /// Handles a `Contested` response according to the `ConflictPolicy` of the pending request: repeats the request,
    /// drops it, or asks for the node of the owner. Sends nothing if the client has stopped waiting.
    fn handle_client_id_conflict(
        &self,
        to: NodeId,
        request: u64,
        as_of: u64,
        client_id: String,
        ends_session: bool,
    ) -> Replies {
        let mut requests = self.requests.lock();
        // The client ID is compared as well as the request number, because an earlier process of this node may have
        // used the same number.
        let claimed = (!ends_session).then_some(&*client_id);
        let pending = requests
            .get(request)
            .filter(|it| it.client_id.as_deref() == claimed);
        if pending.is_some_and(|it| it.contest == ConflictPolicy::GiveUp) {
            requests.remove(request);
            return Replies::new();
        }
        if pending.is_some_and(|it| it.contest == ConflictPolicy::Follow) {
            return vec![(to, ClaimFrame::Follow { request, client_id })];
        }
        let insist = pending.map(|pending| ClaimFrame::Insist {
            request,
            as_of,
            members_id: pending.members_id,
            client_id,
            ends_session,
        });
        insist.map(|frame| (to, frame)).into_iter().collect()
    }

    fn handle_granted(&self, request: u64, is_takeover: bool) {
        let mut requests = self.requests.lock();
        let asked = requests.get(request);
        let claim = asked.and_then(|asked| Some((asked.client_id.clone()?, asked.members_id)));
        let mut guard = None;
        if let Some((client_id, members_id)) = claim {
            // The guard marks the client ID as owned by this node. It must exist before the check below that the live
            // nodes are unchanged since the claim, so that a concurrent change reports the ID to its new coordinator.
            guard = Some(self.attaching.begin(client_id.clone(), is_takeover));
            // If the members have changed, the grant is ignored, and the claim is sent to the new coordinator.
            if self.members.load().id != members_id {
                return;
            }
            self.attaching.cancel_request_to_give_up_id(&client_id);
        }
        let asked = requests.remove(request);
        drop(requests);
        respond(asked, ClaimOutcome::Granted(guard));
    }

    /// Requests the end of a client's session on this node for another node.
    fn evict(&self, client_id: &str, request: EvictionRequest) {
        self.attaching.evict(Eviction {
            client_id: client_id.into(),
            is_forced: matches!(request, EvictionRequest::End { .. }),
            request: Some(request),
        });
    }

    /// Responds to the node that asked this one to end a session, if any. If `may_keep_client_id` is set and messages
    /// of the client wait in the queues for other nodes, the response says that this node still owns the client ID.
    pub fn confirm_eviction(&self, eviction: &Eviction, may_keep_client_id: bool) {
        if !self.attaching.is_requested(eviction) {
            return;
        }
        let client_id = eviction.client_id.to_string();
        let keeps =
            may_keep_client_id && eviction.request.is_some() && self.queued.contains(&client_id);
        if !keeps {
            self.queued.remove(&client_id);
        }
        let reply = match eviction.request {
            None => return,
            Some(EvictionRequest::End { node, request }) if keeps => (
                node,
                ClaimFrame::Redirect {
                    request,
                    node: self.me,
                },
            ),
            Some(EvictionRequest::End { node, request }) => {
                let is_takeover = false;
                (
                    node,
                    ClaimFrame::Granted {
                        request,
                        is_takeover,
                    },
                )
            }
            Some(EvictionRequest::Yield { coordinator, .. }) => {
                self.attaching.cancel_request_to_give_up_id(&client_id);
                let first_claim = self.requests.lock().first_claim(&client_id);
                let frame = match first_claim {
                    _ if keeps => ClaimFrame::Kept { client_id },
                    // This node has meanwhile claimed the client ID again. The coordinator may already have granted
                    // that claim and asked for the ID once more, and would take `Yielded` as the answer to that newer
                    // request. `Released` only covers the claims up to `last`, which excludes the pending one.
                    Some(claim) => ClaimFrame::Released {
                        client_id,
                        last: claim - 1,
                    },
                    None => ClaimFrame::Yielded { client_id },
                };
                (coordinator, frame)
            }
        };
        self.send_replies(vec![reply]);
    }
}

fn respond(request: Option<ClaimRequest>, outcome: ClaimOutcome) {
    if let Some(request) = request {
        // The caller may have stopped waiting, so errors are ignored.
        let _ = request.reply.send(outcome);
    }
}

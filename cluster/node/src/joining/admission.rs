//! Admission of new nodes to the cluster, and certificates for all members.

use std::sync::Arc;

use bytes::Bytes;
use dunlin_meta::wire::{DecodeError, Reader, Wire};
use dunlin_meta::{
    ClusterState, Command, Epoch, MemberStatus, NodeId, NodeInfo, Refusal, StoreId, TokenHash,
    UnixTime, Versions, wire_struct,
};
use dunlin_peer::{
    Applicant, BoxFuture, CertificateIssuer, CertificateRequest, CertificateResponse, IssueError,
};

use crate::frames::encode;
use crate::joining::authority::NodeCredentials;
use crate::joining::error::AdmissionError;
use crate::joining::tokens::{
    MAX_TOKEN_NODES, TokenMatch, consume_token_commands, derive_node_id, look_up, unix_time,
};
use crate::metadata::handle::{MetadataHandle, ProposeError};
use crate::metadata::view::ClusterView;

/// Maximum number of attempts to admit a node with a join token while other members admit nodes
/// with the same token.
const MAX_ATTEMPTS: u16 = MAX_TOKEN_NODES + 1;

/// Issues certificates to members, to their failover instances, and to nodes with a valid join
/// token.
#[derive(Clone)]
pub(crate) struct NodeCertificateIssuer {
    pub credentials: Arc<NodeCredentials>,
    pub metadata: MetadataHandle,
    /// See [`Settings::has_access_document`](crate::Settings::has_access_document).
    pub has_access_document: bool,
}

impl NodeCertificateIssuer {
    async fn issue(
        &self,
        request: CertificateRequest,
    ) -> Result<CertificateResponse, AdmissionError> {
        let trust = self.credentials.trusted_authorities();
        let authority = self.credentials.authority();
        let authority = authority.ok_or(AdmissionError::NotAVoter)?;
        let node = match request.applicant {
            Applicant::Member(member) => {
                self.resolve_certificate_subject(member, &request.details)
                    .await?
            }
            Applicant::New(token) => {
                if awaits_import(self.has_access_document, &view(&self.metadata).await?.state) {
                    return Err(AdmissionError::ImportingAccess);
                }
                let token = TokenHash(token);
                let now = self
                    .credentials
                    .created_tokens
                    .creation_time_plus_elapsed(token);
                let now = now.unwrap_or_else(|| unix_time(self.credentials.majority_clock_time()));
                admit_node(&self.metadata, token, &request.details, now).await?
            }
        };
        let certificate = authority.issue(node, &request.key, self.credentials.issue_time());
        Ok(CertificateResponse {
            certificate: certificate
                .map_err(|error| AdmissionError::Certificate(error.to_string()))?,
            trust,
            answer: encode_member_list(&self.metadata).await?,
        })
    }

    /// Returns the node for which a member requests a certificate: the member itself, or a failover
    /// instance, which is added to the cluster.
    async fn resolve_certificate_subject(
        &self,
        member: NodeId,
        details: &[u8],
    ) -> Result<NodeId, AdmissionError> {
        let Some(FailoverRequest { node, store }) = FailoverRequest::read(details)? else {
            return Ok(member);
        };
        let (id, parent) = (node.id, member);
        // A parent that is down has added its instance itself.
        if view(&self.metadata).await?.state.failover_parent(id) == Some(parent) {
            return Ok(id);
        }
        let start_failover = Command::StartFailover {
            node,
            store,
            parent,
        };
        self.metadata.propose(start_failover).await?;
        Ok(id)
    }
}

impl CertificateIssuer for NodeCertificateIssuer {
    fn issue(
        &self,
        request: CertificateRequest,
    ) -> BoxFuture<Result<CertificateResponse, IssueError>> {
        let registrar = self.clone();
        Box::pin(async move { Ok(NodeCertificateIssuer::issue(&registrar, request).await?) })
    }
}

/// Returns whether a member admits no new nodes yet, because the metadata log lacks the catalog with which the member has
/// started. They would serve clients without users and rules.
pub fn awaits_import(has_access_document: bool, state: &ClusterState) -> bool {
    has_access_document && state.access().is_none()
}

/// Encodes the list of members for a joining node.
async fn encode_member_list(metadata: &MetadataHandle) -> Result<Bytes, AdmissionError> {
    let state = view(metadata).await?.state;
    let members = state.members().map(|member| member.node.clone());
    Ok(encode(&members.collect::<Vec<_>>()))
}

async fn view(metadata: &MetadataHandle) -> Result<ClusterView, AdmissionError> {
    metadata.view().await.ok_or(AdmissionError::Stopping)
}

/// Admits a node with a join token to the cluster and returns the node's ID.
async fn admit_node(
    metadata: &MetadataHandle,
    token: TokenHash,
    details: &[u8],
    now: UnixTime,
) -> Result<NodeId, AdmissionError> {
    let asks = NodeInfo::read(&mut Reader(details))?;
    let id = derive_node_id(token, asks.id);
    add_member(metadata, token, &NodeInfo { id, ..asks }, now).await?;
    // A node that is alone in its cluster does not write its subscriptions to the metadata log. They must be there
    // before the new node starts, so wait for them.
    let logged = metadata.wait_until_logged().await;
    logged.ok_or(AdmissionError::Stopping)?;
    Ok(id)
}

/// Adds a node to the members of the cluster. Does nothing if the node was already admitted but has
/// not started yet.
async fn add_member(
    metadata: &MetadataHandle,
    token: TokenHash,
    node: &NodeInfo,
    now: UnixTime,
) -> Result<(), AdmissionError> {
    for _ in 0..MAX_ATTEMPTS {
        let ClusterView { state, leader, .. } = view(metadata).await?;
        if leader.is_none() {
            return Err(AdmissionError::NoLeader);
        }
        if was_admitted(&state, node.id)? {
            return Ok(());
        }
        // The metadata log would refuse some invalid requests too, but nodes that are not admitted
        // must not cause log entries.
        let token_match = look_up(&state, token, now)?;
        check_version(&state, node.versions)?;
        let mut replaced_members = match token_match {
            TokenMatch::Permanent => members_to_replace(&state, &node.name)?.into_iter(),
            TokenMatch::Seat(_) => Vec::new().into_iter(),
        };
        let node = node.clone();
        let commands = match (token_match, replaced_members.next()) {
            (TokenMatch::Seat(seat), _) => {
                let [revoke, mark] = consume_token_commands(&state, token, seat, now);
                let token = seat;
                vec![Command::Join { node, token, now }, revoke, mark]
            }
            (TokenMatch::Permanent, None) => vec![Command::Join { node, token, now }],
            (TokenMatch::Permanent, Some(replaced)) => vec![Command::Replace {
                node,
                token,
                now,
                replaced,
            }],
        };
        match metadata.propose_together(commands).await {
            Ok(()) => {
                for node in replaced_members {
                    metadata.propose(Command::Remove { node }).await?;
                }
                return Ok(());
            }
            // Another member has used the join token in the meantime, or the result is unknown, so
            // check the metadata log again.
            Err(ProposeError::Refused(Refusal::InvalidToken | Refusal::AlreadyApplied)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(AdmissionError::TooManyNodes)
}

/// Returns whether a joining node was already admitted to the cluster but has never started.
/// Returns an error if it has started or was removed.
fn was_admitted(state: &ClusterState, id: NodeId) -> Result<bool, AdmissionError> {
    match state.member(id) {
        // The admitted node has never started, so it can get another certificate: no process uses
        // the first one.
        Ok(member) if member.epoch == Epoch::default() => Ok(true),
        Ok(member) => Err(AdmissionError::AlreadyStarted(member.node.name.clone())),
        Err(Refusal::NotAMember) => Ok(false),
        Err(refusal) => Err(AdmissionError::Refused(refusal)),
    }
}

fn check_version(state: &ClusterState, versions: Versions) -> Result<(), AdmissionError> {
    let cluster = state.version();
    if versions.contains(cluster) {
        return Ok(());
    }
    Err(AdmissionError::Version {
        cluster,
        node: versions,
    })
}

/// Returns the members with this name. If all nodes share `cluster.secret`, a new node with the
/// same name replaces them, so a node can return with an empty disk. Fails if one of these members
/// is still up, or if replacing it would promote an outdated replica, which only an operator may do.
fn members_to_replace(state: &ClusterState, name: &str) -> Result<Vec<NodeId>, AdmissionError> {
    let named = state.members().filter(|member| member.node.name == name);
    let named: Vec<_> = named.collect();
    if named
        .iter()
        .any(|member| member.status != MemberStatus::Down)
    {
        return Err(AdmissionError::NameInUse(name.into()));
    }
    let named: Vec<_> = named.into_iter().map(|member| member.node.id).collect();
    if let Some(store) = named
        .iter()
        .find_map(|id| state.store_left_outdated_by(*id))
    {
        let owner = state.member(store.owner).map_err(AdmissionError::Refused)?;
        return Err(AdmissionError::OutdatedReplica(owner.node.name.clone()));
    }
    Ok(named)
}

/// Request of a follower for a certificate for a failover instance, which will serve a failed
/// node's session store from the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailoverRequest {
    pub node: NodeInfo,
    pub store: StoreId,
}

wire_struct! {
    FailoverRequest { node store }
}

impl FailoverRequest {
    /// Decodes a member's request for a certificate. Returns `None` if the certificate is for the
    /// member itself and not for a failover instance.
    pub fn read(details: &[u8]) -> Result<Option<Self>, DecodeError> {
        match details {
            [] => Ok(None),
            details => Reader(details).read().map(Some),
        }
    }
}

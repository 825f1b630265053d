//! Applies entries of the metadata log to the cluster state.
//!
//! This file decides which rule handles each command. The rules are in `apply/membership.rs` for nodes, in
//! `apply/stores.rs` for session stores, and in `apply/replicas.rs` for their replicas. Rules that involve a single
//! part of the state are methods of this part, such as `Tokens`.

mod membership;
mod moves;
mod replicas;
mod stores;
mod transition;

use std::sync::Arc;

use crate::changes::{Change, Changes};
use crate::ids::{ClusterIdentity, Epoch, NodeId};
use crate::proposal::{Command, Proposal};
use crate::refusal::Refusal;
use crate::route_name::RouteName;
use crate::state::invariants;
use crate::state::members::{MemberStatus, NodeInfo, RaftRole};
use crate::state::{AUTOMATIC_VOTERS_VERSION, ClusterState, DEFAULT_VOTERS};
use transition::Transition;

/// First cluster version with [`Proposal::RemoveLost`].
const MIN_CLUSTER_VERSION_FOR_REMOVING_LOST_NODES: u16 = 5;
/// First cluster version in which [`Proposal::RemoveLost`] can start a failover.
const MIN_CLUSTER_VERSION_FOR_FAILOVERS_ON_DOWN_NODES: u16 = 6;

impl ClusterState {
    /// Applies the log entry at `index`. An error means that the whole entry was refused.
    ///
    /// The result depends only on the entries applied before, so it is the same on every node.
    pub fn apply(&mut self, index: u64, proposal: Proposal) -> Result<Changes, Refusal> {
        if index <= self.last_applied {
            return Err(Refusal::AlreadyApplied);
        }
        self.last_applied = index;
        let mut transition = Transition {
            state: self,
            made: Vec::new(),
        };
        let refused = match proposal {
            Proposal::Bootstrap {
                cluster,
                first_node,
            } => transition.bootstrap(cluster, first_node).map(|()| vec![]),
            Proposal::Up {
                node,
                previous_epoch,
                process,
            } => transition
                .up(node, previous_epoch, process)
                .map(|()| vec![]),
            Proposal::Batch {
                node,
                epoch,
                sequence,
                commands,
            } => transition.batch(node, epoch, sequence, commands),
            Proposal::Expire {
                node,
                epoch,
                lease_ms,
            } => transition.expire(node, epoch, lease_ms).map(|()| vec![]),
            Proposal::RemoveLost { node, command, .. } => {
                let refusal = transition.command_of_down_node(node, command).err();
                Ok(Vec::from_iter(refusal.map(|refusal| (0, refusal))))
            }
            Proposal::ForceVersion { version } => {
                transition.force_version(version);
                Ok(vec![])
            }
        };
        let has_left = |change: &_| matches!(change, Change::Down { .. } | Change::Removed { .. });
        if transition.made.iter().any(has_left) {
            let returned = transition.reassign_unserved_stores_to_original_nodes();
            debug_assert_eq!(returned, Ok(()), "stranded stores and their nodes exist");
        }
        transition.track_outdated_own_copies();
        let made = transition.made;
        debug_assert_eq!(
            invariants::check(self),
            Ok(()),
            "log entry {index} broke an invariant"
        );
        refused.map(|refused| Changes { made, refused })
    }

    /// Returns whether the cluster version lets a node that is down start a failover instance.
    pub fn allows_failovers_on_down_nodes(&self) -> bool {
        self.version >= MIN_CLUSTER_VERSION_FOR_FAILOVERS_ON_DOWN_NODES
    }

    /// Checks whether the node `from` may propose a command with [`Proposal::RemoveLost`].
    ///
    /// # Errors
    /// The command neither removes or replaces a member that is down, nor starts a failover instance of `from`. Or the
    /// cluster version is too old for it.
    pub fn check_command_of_down_node(
        &self,
        from: NodeId,
        command: &Command,
    ) -> Result<(), Refusal> {
        let min_version = match command {
            Command::StartFailover { .. } => MIN_CLUSTER_VERSION_FOR_FAILOVERS_ON_DOWN_NODES,
            _ => MIN_CLUSTER_VERSION_FOR_REMOVING_LOST_NODES,
        };
        if self.version < min_version {
            let version = self.version;
            return Err(Refusal::RequiresNewerVersion { version });
        }
        let is_allowed = match command {
            Command::Remove { node } | Command::Replace { replaced: node, .. } => {
                self.member(*node)?.status == MemberStatus::Down
            }
            Command::StartFailover { parent, .. } => *parent == from,
            _ => false,
        };
        if !is_allowed {
            return Err(Refusal::WrongStatus);
        }
        Ok(())
    }
}

impl Transition<'_> {
    fn bootstrap(&mut self, cluster: ClusterIdentity, first_node: NodeInfo) -> Result<(), Refusal> {
        if self.state.cluster.is_some() {
            return Err(Refusal::AlreadyBootstrapped);
        }
        self.state.cluster = Some(cluster);
        self.state.version = first_node.versions.newest;
        self.state.voters = DEFAULT_VOTERS;
        self.admit(first_node, RaftRole::Voter)
    }

    /// Applies the commands of a batch. Returns the refused ones by their position.
    fn batch(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        sequence: u64,
        commands: Vec<Command>,
    ) -> Result<Vec<(usize, Refusal)>, Refusal> {
        let member = self.state.members.in_epoch(from, epoch)?;
        if sequence <= member.sequence {
            return Err(Refusal::AlreadyApplied);
        }
        if sequence - 1 != member.sequence {
            return Err(Refusal::TooEarly {
                next: member.sequence + 1,
            });
        }
        member.sequence = sequence;
        let mut refused = Vec::new();
        for (place, command) in commands.into_iter().enumerate() {
            // An earlier command of this batch may have ended the epoch of the proposing node. The remaining commands
            // are then refused.
            let allowed = self.state.members.in_epoch(from, epoch).map(|_| ());
            if let Err(refusal) = allowed.and_then(|()| self.command(from, command)) {
                refused.push((place, refusal));
            }
        }
        Ok(refused)
    }

    fn command_of_down_node(&mut self, from: NodeId, command: Command) -> Result<(), Refusal> {
        self.state.member(from)?;
        self.state.check_command_of_down_node(from, &command)?;
        self.command(from, command)
    }

    fn command(&mut self, from: NodeId, command: Command) -> Result<(), Refusal> {
        let state = &mut *self.state;
        match command {
            Command::Join { node, token, now } => self.join(node, token, now),
            Command::Replace {
                node,
                token,
                now,
                replaced,
            } => self.replace(node, token, now, replaced),
            Command::Ready => self.ready(from),
            Command::Down { node, epoch } => self.down(node, epoch),
            Command::Remove { node } => self.remove(node),
            Command::SetLeaving { node, is_leaving } => state.members.set_leaving(node, is_leaving),
            Command::CompleteRemoval { node, has_stopped } => {
                state.member(node)?;
                if !has_stopped || !state.may_complete_removal(node) {
                    return Err(Refusal::WrongStatus);
                }
                self.remove(node)
            }
            Command::WantCopies { store, count } => {
                state.stores.owned_by(from, store)?.wanted_copies = Some(count);
                Ok(())
            }
            Command::NameStream { name } => {
                if !state.knows_stream(name) {
                    Arc::make_mut(&mut state.stream_names).insert(name);
                }
                Ok(())
            }
            Command::DurableFilters { client, filters } => {
                let session = state.session(client).ok_or(Refusal::NoSuchSession)?;
                state.stores.owned_by(from, session.store)?;
                state.sessions.set_durable_filters(client, filters);
                Ok(())
            }
            Command::Role { node, role } => {
                state.members.get_mut(node)?.role = role;
                Ok(())
            }
            Command::Voters { count } => match count {
                1 | 3 | 5 => {
                    state.voters = count;
                    state.has_explicit_voters = state.version >= AUTOMATIC_VOTERS_VERSION;
                    Ok(())
                }
                _ => Err(Refusal::InvalidVoterCount),
            },
            Command::Version { version } => self.raise_version(version),
            Command::Digests { digests } => {
                state.members.get_mut(from)?.digests = digests;
                Ok(())
            }
            Command::Lease { lease_ms } => {
                state.members.leases_ms.insert(from, lease_ms);
                Ok(())
            }
            Command::AddToken {
                token,
                now,
                expires,
            } => state.tokens.add(token, now, expires),
            Command::RevokeToken { token } => {
                state.tokens.revoke(token);
                Ok(())
            }
            Command::AssignStore {
                store,
                incarnation,
                owner,
                follower,
            } => self.assign_store(store, incarnation, owner, follower),
            Command::SetFollowers {
                store,
                incarnation,
                followers,
                are_enough,
                now,
            } => self.set_followers(from, (store, incarnation), followers, are_enough, now),
            Command::PlaceReplicas { store, nodes } => self.place_replicas(store, nodes),
            Command::Promote { store, node } => self.promote(store, node),
            Command::Retained { store, state } => self.set_retained_state(from, store, state),
            Command::FailBack { store } => self.fail_back(from, store),
            Command::StartFailover {
                node,
                store,
                parent,
            } => self.start_failover(node, store, parent),
            Command::Route {
                store,
                filter,
                interest,
            } => self.set_route(from, store, filter, interest),
            Command::PartitionRoute {
                store,
                partition,
                filter,
                interest,
            } => {
                let name = RouteName::of_partition(&filter, &partition);
                self.set_route(from, store, name.into(), interest)
            }
            Command::BeginSession { client, store } => self.begin_session(from, client, store),
            Command::EndSession { client, generation } => self.end_session(client, generation),
            Command::SetCopies {
                store,
                clients,
                are_present,
            } => self.set_copies(from, store, &clients, are_present),
            Command::MoveSessions {
                store,
                clients,
                began_at,
            } => self.move_sessions(from, store, &clients, began_at),
            Command::EditAccess { version, entries } => {
                state.access.edit(version, entries, state.version)
            }
            Command::EditAccessPart {
                version,
                offset,
                total,
                entries,
            } => state.access.add_part_of_split_change(
                from,
                version,
                offset..total,
                entries,
                state.version,
            ),
            Command::ImportAccess {
                version,
                offset,
                total,
                entries,
            } => state
                .access
                .import(from, version, offset..total, entries, state.version),
        }
    }
}

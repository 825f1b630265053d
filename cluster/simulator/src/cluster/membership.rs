//! Changes of the cluster's members: bootstrap, joins, lost machines, and the commands of an operator.

use std::collections::BTreeSet;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use dunlin_failover::StoreStage;
use dunlin_meta::{Command, MemberStatus, NodeId, TokenHash, UnixTime};

use super::Cluster;
use super::copies::MachineLossEffect;
use super::machine::{Membership, Predecessor};
use super::processes::TICK;
use crate::bug::Bug;
use crate::incidents::MachineIndex;
use crate::machine::DataDirectory;
use crate::process::Process;
use crate::violation::{Violation, ViolationKind};

/// Hash of the join token with which machines join the cluster.
const TOKEN: TokenHash = TokenHash([7; 32]);
const NOW: UnixTime = UnixTime(0);

impl Cluster {
    /// Bootstraps the cluster on the first machine.
    pub fn bootstrap(&mut self) -> Result<(), Violation> {
        self.machines[0].membership = Membership::Member;
        self.start(0);
        if self.environment.settings.features.is_restored
            && let Some(loader) = &mut self.nodes[0].loader
        {
            // A restored store has no other copies, so the node comes up while it still compiles its plugins.
            loader.stage = StoreStage::Preloaded;
        }
        let node = loop {
            self.step(self.now + TICK)?;
            if let Some(process) = &self.nodes[0].process {
                break process.node.clone();
            }
        };
        let command = Command::AddToken {
            token: TOKEN,
            now: NOW,
            expires: UnixTime(u64::MAX),
        };
        let mut added = pin!(node.propose(command));
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..50 {
            if let Poll::Ready(outcome) = added.as_mut().poll(&mut context) {
                return outcome
                    .map_err(|error| ViolationKind::NodeFailed.because(error.to_string()));
            }
            let end = self.now + TICK;
            while self.step(end)? {}
        }
        Err(ViolationKind::NotRecovered.because("the first node is not the leader after 5 s"))
    }

    /// Returns whether a machine can ask to join the cluster now. It must be neither a member nor already joining, and
    /// if it takes the place of a lost machine, the lost machine's node must be marked as down.
    pub fn can_join(&self, index: MachineIndex) -> bool {
        let state = &self.machines[index];
        let is_up = |(Predecessor::Replace(id) | Predecessor::Remove(id))| {
            let member = self.state().and_then(|state| state.member(id).ok());
            member.is_some_and(|member| member.status != MemberStatus::Down)
        };
        matches!(state.membership, Membership::NotMember) && !state.predecessor.is_some_and(is_up)
    }

    /// Asks node `via` to add another machine to the cluster. That machine is started once it is a member.
    pub fn join(&mut self, index: MachineIndex, via: MachineIndex) {
        let Some(process) = &self.nodes[via].process else {
            return;
        };
        if process.awaits_import() && !self.environment.has_bug(Bug::AdmittedBeforeImport) {
            return;
        }
        let (via_node, node) = (process.node.clone(), self.nodes[index].info.clone());
        let (token, now) = (TOKEN, NOW);
        // A node refuses a replacement that would promote an outdated replica, so the operator removes the lost node.
        let needs_operator = |lost| {
            let state = process.state();
            state.is_some_and(|state| state.store_left_outdated_by(lost).is_some())
        };
        let predecessor = &mut self.machines[index].predecessor;
        if let Some(Predecessor::Replace(lost)) = *predecessor
            && needs_operator(lost)
        {
            *predecessor = Some(Predecessor::Remove(lost));
        }
        let predecessor = *predecessor;
        let request = Box::pin(async move {
            if let Some(Predecessor::Remove(node)) = predecessor
                && via_node
                    .view()
                    .await
                    .is_none_or(|view| view.state.member(node).is_ok())
            {
                via_node.propose(Command::Remove { node }).await?;
            }
            let command = match predecessor {
                Some(Predecessor::Replace(replaced)) => Command::Replace {
                    node,
                    token,
                    now,
                    replaced,
                },
                _ => Command::Join { node, token, now },
            };
            via_node.propose(command).await
        });
        self.machines[index].membership = Membership::Joining(via, request);
        self.log(|| format!("node {index} requests to join through node {via}"));
    }

    /// Starts the processes of the machines that have just become members of the cluster.
    pub(super) fn start_machines_that_have_joined(&mut self) {
        for index in 0..self.machines.len() {
            let state = &mut self.machines[index];
            let Membership::Joining(via, request) = &mut state.membership else {
                continue;
            };
            let Poll::Ready(outcome) = request
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
            else {
                continue;
            };
            let known = self.nodes[*via].process.as_ref().and_then(Process::state);
            state.membership = Membership::NotMember;
            if let (Ok(()), Some(known)) = (outcome, known) {
                state.machine.data.borrow_mut().own.members =
                    known.members().map(|it| it.node.clone()).collect();
                (state.membership, state.predecessor) = (Membership::Member, None);
                self.start(index);
            }
        }
    }

    /// Returns the voters of the cluster, if all running nodes agree on them.
    pub fn voters(&self) -> Option<BTreeSet<NodeId>> {
        let processes = self
            .regular_nodes()
            .iter()
            .filter_map(|node| node.running());
        let mut views = processes
            .filter(|it| !it.is_store_copier_process())
            .map(Process::voters);
        let voters = views.next()?;
        views.all(|other| other == voters).then_some(voters)
    }

    /// Returns how much data the cluster would lose if this machine were destroyed. The result is `Fatal` if a session
    /// store would lose guaranteed data, or if no majority of the Raft voters would remain.
    pub fn effect_of_losing(&self, index: MachineIndex) -> MachineLossEffect {
        let id = self.nodes[index].id();
        let keeps_majority = self.voters().is_some_and(|voters| {
            let lost = voters
                .iter()
                .filter(|it| **it == id || self.copies.lost.contains(it));
            let lost: Vec<_> = lost.collect();
            let mut remaining = voters.iter().filter(|it| !lost.contains(it));
            let needs_all_others = lost.len() > 1;
            voters.len() >= 3
                && 2 * lost.len() < voters.len()
                && !(needs_all_others && remaining.any(|it| self.has_missed_a_join(*it)))
        });
        // The machine may have the only intact copy of damaged data.
        if keeps_majority && self.machines[index].is_member() && self.damaged_logs().is_empty() {
            self.copies.effect_of_losing(id)
        } else {
            MachineLossEffect::Fatal
        }
    }

    /// Returns whether a member is down, and a later member has joined since it was last up. It refuses links from such
    /// members, so it can't vote for them.
    fn has_missed_a_join(&self, node: NodeId) -> bool {
        let Some(state) = self.state() else {
            return false;
        };
        let last_up = self.history.values().rev().find(|it| it.is_up(node));
        let is_known = |other| last_up.is_some_and(|it| it.member(other).is_ok());
        !state.is_up(node) && !state.nodes().all(|other| is_known(other.node.id))
    }

    /// Destroys a machine with all its data. If `is_removed` is set, an operator removes the lost node from the cluster
    /// before a new machine joins. Otherwise, the new machine joins as the lost node's replacement and inherits its
    /// store.
    pub fn lose_machine(&mut self, index: MachineIndex, is_removed: bool) {
        self.record_fault(index);
        self.end_processes(index, true);
        let (node, state) = (&mut self.nodes[index], &mut self.machines[index]);
        let lost = node.id();
        self.copies.lost.insert(lost);
        state.membership = Membership::Lost;
        state.predecessor = Some(if is_removed {
            Predecessor::Remove(lost)
        } else {
            Predecessor::Replace(lost)
        });
        node.info = self.environment.new_node(node.info.name.clone());
        state
            .machine
            .data
            .replace(DataDirectory::new(node.info.clone(), &self.environment));
        self.log(|| {
            format!("machine {index} with node {lost} lost, will be removed: {is_removed}")
        });
    }

    /// Lets a new machine with empty disks join in the place of a lost one.
    pub fn replace_lost_machine_with_empty_one(&mut self, index: MachineIndex) {
        self.machines[index].membership = Membership::NotMember;
    }

    /// Asks node `via` to promote an outdated replica of each store that has no other copy. Returns how many there are.
    pub fn promote_outdated_replicas_and_count(&self, via: MachineIndex) -> usize {
        let Some(process) = &self.nodes[via].process else {
            return 0;
        };
        let stores: Vec<_> = self.copies.replicas_to_promote().collect();
        for &(store, node) in &stores {
            self.log(|| format!("operator promotes the replica of store {store} on {node}"));
            // The first poll sends the command. If it is refused, the removal of the lost machine promotes the replica.
            let proposal = pin!(process.node.propose(Command::Promote { store, node }));
            let _ = proposal.poll(&mut Context::from_waker(Waker::noop()));
        }
        stores.len()
    }
}

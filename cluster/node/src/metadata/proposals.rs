//! Commands that this node proposes for the metadata log, in one batch at a time. A batch is
//! repeated until it is in the log, or until the log marks this node as down or up.

use std::collections::VecDeque;
use std::mem::take;
use std::time::{Duration, Instant};

use dunlin_meta::wire::Versioned;
use dunlin_meta::{Command, Epoch, NodeId, NodeInfo, Proposal, Refusal, next_batch};
use dunlin_router::ports::Barrier;
use tokio::sync::oneshot;

/// Receives the result of a proposed command.
pub(crate) type Reply = oneshot::Sender<Result<(), Refusal>>;

/// Time after which a proposal that is not in the log yet is sent again.
pub(super) const RESEND_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Proposals {
    node: NodeInfo,
    /// Random number that identifies this process.
    process: u64,
    /// Latest epoch of this node in the metadata log. An epoch starts when the log marks the node
    /// as up.
    pub epoch: Epoch,
    /// Whether the metadata log has marked this process as up.
    pub is_up: bool,
    /// Whether the cluster continues without this node until its disk has recovered.
    pub is_too_slow: bool,
    /// Whether the node is stopping, so that it must not be marked as up again.
    pub is_leaving: bool,
    /// Whether another node served this node's session store when this process started, or has served it unnoticed.
    /// This process then stays down, and the node restarts when it has the store back.
    pub is_failed_over: bool,
    /// Whether this node has closed its clients because it has no link to a node that is up. It
    /// does not come up again before the link works.
    pub is_partitioned: bool,
    /// Whether this node stays down, because it has not finished the check of its session store.
    pub checks_store: bool,
    waiting: VecDeque<Command>,
    /// Channels for the results of waiting commands, one element for each command.
    replies: VecDeque<WaitingReply>,
    /// Number of the last subscription change (barrier) that the commands in `waiting` announce to the other nodes.
    /// `None` if they announce none.
    announced: Option<Barrier>,
    in_flight: Option<InFlightBatch>,
    /// Results of the last applied batch that their callers have not got yet.
    results: Vec<(Reply, Result<(), Refusal>)>,
    sequence: u64,
    /// Number of batches proposed since the process started.
    pub count: u64,
}

struct WaitingReply {
    reply: Option<Reply>,
    /// Whether the next command must be in the same log entry as this one.
    is_followed_in_entry: bool,
}

struct InFlightBatch {
    proposal: Vec<u8>,
    replies: Vec<Option<Reply>>,
    /// Number of the last subscription change (barrier) in the batch.
    barrier: Option<Barrier>,
    sent: Option<Instant>,
}

impl Proposals {
    pub fn new(node: NodeInfo, process: u64) -> Self {
        Proposals {
            node,
            process,
            epoch: Epoch::default(),
            is_up: false,
            is_too_slow: false,
            is_leaving: false,
            is_failed_over: false,
            is_partitioned: false,
            checks_store: false,
            waiting: VecDeque::new(),
            replies: VecDeque::new(),
            announced: None,
            in_flight: None,
            results: Vec::new(),
            sequence: 0,
            count: 0,
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.node.id
    }

    /// Returns the random number that identifies this process.
    pub fn process(&self) -> u64 {
        self.process
    }

    /// Returns the addresses at which other nodes reach this one.
    pub fn addresses(&self) -> Vec<String> {
        self.node.addresses.clone()
    }

    pub fn push(&mut self, command: Command, reply: Option<Reply>) {
        self.waiting.push_back(command);
        let is_followed_in_entry = false;
        self.replies.push_back(WaitingReply {
            reply,
            is_followed_in_entry,
        });
    }

    /// Adds commands that must be in the same log entry, so that no command of another node comes
    /// between them. The reply contains the result of the first command.
    pub fn push_together(&mut self, commands: Vec<Command>, reply: Reply) {
        let (last, mut reply) = (commands.len().saturating_sub(1), Some(reply));
        for (place, command) in commands.into_iter().enumerate() {
            self.waiting.push_back(command);
            self.replies.push_back(WaitingReply {
                reply: reply.take(),
                is_followed_in_entry: place < last,
            });
        }
    }

    /// Returns whether the next batch of commands can be proposed. Only one batch is in flight at a
    /// time.
    pub fn can_propose(&self) -> bool {
        self.is_up && self.in_flight.is_none()
    }

    /// Records the sequence number (`barrier`) of the last subscription change among the commands that are waiting to
    /// be proposed. The number is reported back once these commands are in the metadata log.
    pub fn record_last_subscription_change(&mut self, barrier: Barrier) {
        self.announced = Some(barrier);
    }

    /// Creates the next batch from waiting commands. Refuses commands that need a higher cluster
    /// version.
    pub fn prepare_batch(&mut self, version: u16) {
        if !self.can_propose() {
            return;
        }
        self.refuse_unsupported_commands(version);
        if self.waiting.is_empty() {
            return;
        }
        let mut commands = next_batch(&mut self.waiting);
        let is_followed_in_entry = |count: usize| {
            self.replies
                .get(count - 1)
                .is_some_and(|it| it.is_followed_in_entry)
        };
        while is_followed_in_entry(commands.len())
            && let Some(next) = self.waiting.pop_front()
        {
            commands.push(next);
        }
        debug_assert!(
            commands.iter().all(|it| it.introduced_in() <= version),
            "the metadata log must contain only commands that all nodes can read"
        );
        let replies = self.replies.drain(..commands.len());
        let replies = replies.map(|waiting| waiting.reply).collect();
        self.sequence += 1;
        self.count += 1;
        let proposal = Proposal::Batch {
            node: self.node.id,
            epoch: self.epoch,
            sequence: self.sequence,
            commands,
        };
        self.in_flight = Some(InFlightBatch {
            proposal: proposal.encode(),
            replies,
            barrier: self.announced.take_if(|_| self.waiting.is_empty()),
            sent: None,
        });
    }

    /// Refuses waiting commands that older members could not decode, together with all commands of
    /// the same entry.
    fn refuse_unsupported_commands(&mut self, version: u16) {
        let is_allowed = |command: &Command| command.introduced_in() <= version;
        if self.waiting.iter().all(is_allowed) {
            return;
        }
        let (commands, replies) = (take(&mut self.waiting), take(&mut self.replies));
        let mut entry = Vec::new();
        for (command, waiting) in commands.into_iter().zip(replies) {
            let is_followed_in_entry = waiting.is_followed_in_entry;
            entry.push((command, waiting));
            if is_followed_in_entry {
                continue;
            }
            let are_allowed = entry.iter().all(|(command, _)| is_allowed(command));
            for (command, waiting) in entry.drain(..) {
                if are_allowed {
                    self.waiting.push_back(command);
                    self.replies.push_back(waiting);
                } else if let Some(reply) = waiting.reply {
                    // The caller may have stopped waiting, so errors are ignored.
                    let _ = reply.send(Err(Refusal::RequiresNewerVersion { version }));
                } else {
                    tracing::error!(
                        version,
                        ?command,
                        "cannot write a command to the metadata log, because older nodes in the cluster would not understand it: update all nodes"
                    );
                }
            }
        }
    }

    /// Returns the encoded proposal to send now, if it was not sent yet or must be repeated. If
    /// this node is down and may come up, this is the proposal to mark it as up.
    pub fn next_to_send(&mut self, now: Instant) -> Option<Vec<u8>> {
        let stays_down = self.is_leaving
            || self.is_failed_over
            || self.is_partitioned
            || self.is_too_slow
            || self.checks_store;
        let comes_up = !self.is_up && !stays_down;
        if comes_up && self.in_flight.is_none() {
            let proposal = Proposal::Up {
                node: self.node.clone(),
                previous_epoch: self.epoch,
                process: self.process,
            };
            self.in_flight = Some(InFlightBatch {
                proposal: proposal.encode(),
                replies: Vec::new(),
                barrier: None,
                sent: None,
            });
        }
        let in_flight = self.in_flight.as_mut()?;
        if in_flight
            .sent
            .is_some_and(|sent| now - sent < RESEND_INTERVAL)
        {
            return None;
        }
        in_flight.sent = Some(now);
        Some(in_flight.proposal.clone())
    }

    /// Causes the current proposal to be sent again after a change of leader.
    pub fn resend(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.sent = None;
        }
    }

    /// Handles the log entry that marks this node as up, which starts a new epoch.
    pub fn handle_own_node_up(&mut self, epoch: Epoch, process: u64) {
        debug_assert!(
            epoch >= self.epoch,
            "epochs only grow: {epoch:?} follows {:?}",
            self.epoch
        );
        // Drop unsent `Ready` and `Retained` commands. They describe this node's state before it was marked as down,
        // and it must catch up and report that state again in the new epoch.
        let is_over =
            |command: &Command| matches!(command, Command::Ready | Command::Retained { .. });
        let (waiting, replies) = (take(&mut self.waiting), take(&mut self.replies));
        let rest = waiting.into_iter().zip(replies);
        (self.waiting, self.replies) = rest.filter(|(command, _)| !is_over(command)).unzip();
        self.epoch = epoch;
        self.is_up = process == self.process && !self.is_failed_over;
        self.in_flight = None;
        self.sequence = 0;
    }

    /// Handles the log entry that marks this node as down. Waiting commands are proposed once the
    /// node is up again.
    pub fn handle_own_node_down(&mut self) {
        self.is_up = false;
        self.in_flight = None;
    }

    /// Notes the results of this node's applied batch of commands for [`Proposals::send_results`]. `refused`
    /// lists the refused commands. Returns the sequence number of the batch's last subscription change, if any.
    pub fn complete_applied_batch(
        &mut self,
        sequence: u64,
        refused: &[(usize, Refusal)],
    ) -> Option<Barrier> {
        let in_flight = self.in_flight.take_if(|_| sequence == self.sequence)?;
        for (place, reply) in in_flight.replies.into_iter().enumerate() {
            let refusal = refused.iter().find(|(at, _)| *at == place);
            let outcome = refusal.map_or(Ok(()), |(_, refusal)| Err(*refusal));
            match (reply, outcome) {
                (Some(reply), outcome) => self.results.push((reply, outcome)),
                (None, Err(refusal)) => {
                    tracing::debug!(%refusal, "the cluster refused a command for the metadata log")
                }
                (None, Ok(())) => {}
            }
        }
        in_flight.barrier
    }

    /// Sends the results of a completed batch. Call it after the batch's effects, which the callers' threads read at once.
    pub fn send_results(&mut self) {
        for (reply, result) in self.results.drain(..) {
            // The caller may have stopped waiting, so errors are ignored.
            let _ = reply.send(result);
        }
    }

    /// Completes this node's pending batch of commands if a received snapshot already includes it. The results of the
    /// commands are then unknown, so their callers must check the cluster state. Returns the sequence number of the
    /// batch's last subscription change, if any.
    pub fn complete_batch_included_in_snapshot(&mut self, sequence: u64) -> Option<Barrier> {
        let commands = self.in_flight.as_ref()?.replies.len();
        let unknown: Vec<_> = (0..commands)
            .map(|place| (place, Refusal::AlreadyApplied))
            .collect();
        let barrier = self.complete_applied_batch(sequence, &unknown);
        self.send_results();
        barrier
    }
}

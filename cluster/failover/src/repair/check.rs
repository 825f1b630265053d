//! One attempt to verify and repair a copy that is not open as a log. It gathers the facts for [`decide`], and
//! executes its steps.

use std::io;
use std::time::Duration;

use dunlin_log::{Disk, EndState, LogEnd, LogOffset, damaged_segments, segment_name};
use dunlin_meta::NodeId;
use dunlin_peer::LinkStream;
use dunlin_replication::Repair;
use dunlin_replication::recovery::{End, OwnCopy, Stage, Step, decide};

use super::holders::{ANSWER_TIMEOUT, NodesWithCopy, absent};

/// Timeout for another node to describe its copy, if the local copy shows no sign of damage. Clients wait meanwhile.
const PEER_ANSWER_TIMEOUT_WITHOUT_DAMAGE: Duration = Duration::from_secs(2);

/// The part of a store's copy that a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckDepth {
    /// The check reads only the newest segment, unless the end of the log may be missing.
    End,
    /// The check reads all segments with records, which are the files that are replayed when the log is opened.
    Records,
}

pub(super) struct CopyCheck<'a> {
    holders: &'a NodesWithCopy<'a>,
    disk: &'a dyn Disk,
    repair: Repair<'a, LinkStream>,
    end: LogEnd,
    damaged: Vec<u64>,
    /// Nodes whose copies this check needs for the comparison.
    asked: Vec<NodeId>,
}

impl<'a> CopyCheck<'a> {
    /// Reads the copy on a disk.
    pub fn examine(
        holders: &'a NodesWithCopy<'a>,
        disk: &'a dyn Disk,
        depth: CheckDepth,
    ) -> io::Result<Self> {
        let mut check = CopyCheck {
            holders,
            disk,
            repair: Repair::new(disk, holders.is_own_current),
            end: LogEnd::examine(disk)?,
            damaged: Vec::new(),
            asked: Vec::new(),
        };
        if depth == CheckDepth::Records || !check.is_usable() {
            check.damaged = damaged_segments(disk, &check.end)?;
        }
        Ok(check)
    }

    pub fn damaged(&self) -> &[u64] {
        &self.damaged
    }

    pub fn end(&self) -> &LogEnd {
        &self.end
    }

    pub fn add_damaged(&mut self, segments: &[u64]) {
        self.damaged.extend(segments);
        self.damaged.sort_unstable();
        self.damaged.dedup();
    }

    /// Asks the store's owner for its segment files, and schedules those that are not among this replica's `existing`
    /// files for repair, like damaged ones. Only applies to an up-to-date replica, and to files older than its last
    /// valid segment.
    pub async fn add_missing(&mut self, existing: &[u64]) {
        let Some(&owner) = self
            .holders
            .current
            .first()
            .filter(|_| self.holders.is_own_current)
        else {
            return;
        };
        self.holders
            .connect(&mut self.repair, &[owner], ANSWER_TIMEOUT)
            .await;
        let files = self
            .repair
            .sources
            .values()
            .flat_map(|source| source.segments());
        let is_missing = |segment: &u64| {
            *segment < self.end.valid.segment && existing.binary_search(segment).is_err()
        };
        self.add_damaged(&files.filter(is_missing).collect::<Vec<_>>());
    }

    /// Returns whether nothing suggests that the copy lacks data.
    pub fn is_usable(&self) -> bool {
        matches!(self.step(Stage::Examined), Step::Serve | Step::Verify)
    }

    pub fn step(&self, stage: Stage) -> Step {
        let own = OwnCopy {
            is_current: self.holders.is_own_current,
            is_damaged: !self.damaged.is_empty(),
            end: End::from(&self.end),
        };
        decide(own, stage)
    }

    /// Returns whether the copy may be served after this attempt.
    pub fn last_step(&self) -> Step {
        self.step(Stage::Finished {
            is_end_known: self.is_end_known(),
            have_answered: self.absent().is_empty(),
            is_owner_here: self.holders.is_owner_here,
        })
    }

    /// Compares the store's copy on this machine with the copies on the other nodes that answer, and repairs it by
    /// fetching damaged or missing data from them.
    pub async fn compare_and_repair(&mut self) -> io::Result<()> {
        let was_damaged = !self.damaged.is_empty();
        self.connect().await;
        let holders = self.holders;
        let streams = holders.node.replica_streams();
        let sources = &self.repair.sources;
        let is_ahead = |node| {
            sources
                .get(node)
                .is_some_and(|source| source.is_ahead_of(&self.end))
        };
        // While a replication stream is open, it delivers the rest of the log anyway.
        let is_behind = !streams.is_open(holders.store) && holders.current.iter().any(is_ahead);
        // The acknowledged end may be several segments before the end of this copy. No other copy can repair these
        // segments, because they were never committed.
        let end = self
            .end
            .valid
            .min(self.repair.known_end().unwrap_or(LogOffset::MAX));
        let is_end_damaged = self.damaged.last() >= Some(&end.segment);
        let step = self.step(Stage::Compared {
            lacks_end: is_behind || is_end_damaged,
        });
        // A replica that is catching up may refer to segments that all other copies have dropped. A claim ends its
        // replication stream, so it is only worthwhile if another copy has one of the damaged segments.
        let can_fetch = |segment: &u64| self.is_segment_on_another_node(*segment);
        let claim = match step {
            Step::PatchExclusively if !self.damaged.iter().any(can_fetch) => None,
            Step::PatchExclusively | Step::FetchEnd => Some(streams.claim(holders.store).await),
            _ => None,
        };
        if step == Step::FetchEnd {
            self.fetch_log_tail_and_repair_segments().await?;
        } else {
            self.repair_segments().await?;
        }
        drop(claim);
        holders.report(&self.repair, was_damaged);
        Ok(())
    }

    async fn connect(&mut self) {
        let holders = self.holders;
        self.asked = holders.current.clone();
        if self.step(Stage::Examined) == Step::AskAll {
            self.asked.extend(&holders.outdated);
        }
        let limit = if self.is_usable() {
            PEER_ANSWER_TIMEOUT_WITHOUT_DAMAGE
        } else {
            ANSWER_TIMEOUT
        };
        holders.connect(&mut self.repair, &self.asked, limit).await;
    }

    async fn fetch_log_tail_and_repair_segments(&mut self) -> io::Result<()> {
        // If the local log has grown since it was examined, the other nodes are asked again where their logs end. Their
        // earlier answers may be older than the local data, and can't be compared with it.
        if LogEnd::examine(self.disk)? != self.end {
            self.repair.sources.clear();
            self.connect().await;
        }
        self.repair.fetch_end().await?;
        self.end = LogEnd::examine(self.disk)?;
        let extended = Stage::Extended {
            is_end_known: self.is_end_known(),
            have_answered: absent(&self.repair, &self.holders.current).is_empty(),
        };
        if self.step(extended) == Step::FetchOutdatedEnd {
            let have_answered = self.absent().is_empty();
            self.repair
                .fetch_end_from_outdated_copies(have_answered)
                .await?;
            self.end = LogEnd::examine(self.disk)?;
        }
        if self.has_changed() {
            // With the fetched end, the log may no longer need some damaged segments, and the segments that it needs
            // now may be damaged.
            let mut damaged = damaged_segments(self.disk, &self.end)?;
            let is_kept = |segment: &u64| {
                *segment >= self.end.oldest || self.is_segment_on_another_node(*segment)
            };
            damaged.extend(self.damaged.iter().copied().filter(is_kept));
            self.damaged.clear();
            self.add_damaged(&damaged);
        }
        self.repair_segments().await?;
        let step = self.step(Stage::Patched {
            is_end_known: self.is_end_known(),
            have_answered: self.absent().is_empty(),
        });
        if step == Step::Confirm {
            self.repair
                .mark_log_complete_if_confirmed(&mut self.damaged)?;
        } else if step == Step::CutOff {
            self.repair
                .cut_off_unreplicated_damaged_segments(&mut self.damaged)
                .await?;
        }
        let have_answered = self.absent().is_empty();
        if self.step(Stage::Trimmed { have_answered }) == Step::GiveUpUnreadable {
            self.repair
                .give_up_unreadable_end(&mut self.damaged)
                .await?;
        }
        self.end = LogEnd::examine(self.disk)?;
        Ok(())
    }

    async fn repair_segments(&mut self) -> io::Result<()> {
        // The header of a segment shows where the previous one ends, so newer segments are repaired first.
        for segment in std::mem::take(&mut self.damaged).into_iter().rev() {
            if !self.repair.repair_segment(segment, u64::MAX).await? {
                self.damaged.insert(0, segment);
            }
        }
        Ok(())
    }

    pub fn has_changed(&self) -> bool {
        !self.repair.changed().is_empty()
    }

    /// Returns whether the comparison with other copies has established where the acknowledged changes end.
    fn is_end_known(&self) -> bool {
        self.repair.known_end().is_some()
    }

    /// Returns whether the store may still use a segment. A replica keeps segments that the owner has dropped until the
    /// replica has caught up.
    pub fn is_needed(&self, segment: u64) -> bool {
        !self.is_end_known() || self.is_segment_on_another_node(segment)
    }

    fn is_segment_on_another_node(&self, segment: u64) -> bool {
        let mut files = self
            .repair
            .sources
            .values()
            .flat_map(|source| source.segments());
        files.any(|listed| listed == segment)
    }

    /// Returns the nodes whose copies this check needs, and that have not answered.
    pub fn absent(&self) -> Vec<NodeId> {
        absent(&self.repair, &self.asked)
    }

    /// Describes why the copy is not usable and what helps, as the predicate of a sentence.
    pub fn describe_obstacle(&self) -> String {
        let problem = match (self.damaged.first(), self.end.state) {
            (Some(&segment), _) => format!("is damaged in {}", segment_name(segment)),
            (None, EndState::Lost) => "lacks its latest changes".into(),
            (None, _) => "may lack its latest changes".into(),
        };
        let absent = self.absent();
        let names = self.holders.names(&absent).join(" or ");
        if absent.is_empty() {
            format!("{problem}, and no other node has that data")
        } else {
            format!(
                "{problem}: waiting for {names}, which has a copy; start that node, or use `dunlin cluster remove` if it is lost"
            )
        }
    }
}

//! Decides how a copy of a log recovers from damage. The table in the tests lists every case.
//!
//! A recovery passes the [`Stage`]s in their order. In each one, the caller gathers the facts, calls [`decide`], and
//! executes the [`Step`] with a [`Repair`](crate::Repair).
//!
//! # Rules
//!
//! The longest current log wins, because each had all acknowledged changes. An owner verifies its own file before it
//! shortens a replica.
//!
//! Data is only given up when every node with a copy has answered or was removed. All of them may be waiting for a lost
//! node, so waiting nodes serve reads and can propose its removal.
//!
//! A damaged segment that no current copy has begun is then cut off if one of these copies reaches its mark, because
//! nothing in it was acknowledged. Unreadable sectors behind all current ends count as a torn write, unless they
//! precede the mark or no other current copy reaches its mark. In both cases, a damaged copy also counts if its end is
//! known and the local log is valid up to that end.
//!
//! The end of a damaged copy is known if its mark is exact. After a reboot, it is the end of the last valid batch
//! behind the damage, provided that this batch reaches the mark and only zeros follow it. The other node sends its
//! unreadable sectors as zeros.

use dunlin_log::{EndState, LogEnd};

/// What the end mark says about the end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The log reaches its mark, and the machine has been running since the last commit.
    Exact,
    /// The log reaches its mark, which is only a lower limit after a reboot.
    Reached,
    /// Invalid data follows an inexact mark. A power failure explains that, and only loses the most recent writes.
    Torn,
    /// The log has no mark.
    Unmarked,
    /// The log ends before its mark.
    Lost,
    /// The files are copies of the original ones, for example from a backup.
    Copied,
}

/// Facts about the local copy.
#[derive(Clone, Copy, Debug)]
pub struct OwnCopy {
    /// Whether the metadata log says that the copy has all acknowledged changes.
    pub is_current: bool,
    pub is_damaged: bool,
    pub end: End,
}

/// What another node's copy is known to have.
#[derive(Clone, Copy, Debug)]
pub enum Source {
    Outdated,
    /// The copy is current, but may have lost its end.
    Current,
    /// The copy has every acknowledged change.
    Complete,
}

/// Progress of a recovery, with the facts about the other copies that matter at that point. `is_end_known` means that
/// one of them is [`Source::Complete`], and `have_answered` that none of the asked nodes is absent.
#[derive(Clone, Copy, Debug)]
pub enum Stage {
    /// The local copy was read, and no node was asked.
    Examined,
    /// The other copies were described. `lacks_end`: a current one is ahead, or the last committed segment is damaged.
    Compared { lacks_end: bool },
    /// Another copy offers its end. `is_salvaged`: it has newer segments with lower positions, which
    /// `dunlin store repair` writes so that intact copies win.
    Offered {
        source: Source,
        is_ahead: bool,
        is_salvaged: bool,
    },
    /// The ends of the current copies were fetched. `have_answered` only covers these copies.
    Extended {
        is_end_known: bool,
        have_answered: bool,
    },
    /// The damaged segments were patched as far as possible.
    Patched {
        is_end_known: bool,
        have_answered: bool,
    },
    /// Segments that were never acknowledged were cut off.
    Trimmed { have_answered: bool },
    /// The attempt is over. `is_owner_here`: the store is assigned to this machine.
    Finished {
        is_end_known: bool,
        have_answered: bool,
        is_owner_here: bool,
    },
}

/// The next action in a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing is done in this stage.
    Skip,
    /// The current copies are asked, with a short timeout. Nothing suggests a loss.
    Verify,
    AskCurrent,
    /// Outdated copies are asked too.
    AskAll,
    /// The damaged segments are patched, while a replication stream may append to the log.
    Patch,
    /// The damaged segments are patched without a replication stream, which could rewrite them.
    PatchExclusively,
    FetchEnd,
    FetchOutdatedEnd,
    /// The other copy's data is taken up to the first batch that contradicts the local log.
    Append,
    /// The other copy's data also replaces local data that contradicts it.
    Replace,
    /// The other copy is searched for valid batches after its own damage, at which it reports its end.
    Search,
    /// The log is marked as complete if it reaches the known end. Damage after that end is cut off.
    Confirm,
    /// Damaged segments that no other current copy has begun are cut off.
    CutOff,
    /// Unreadable sectors after the ends of all current copies are treated as a torn write.
    GiveUpUnreadable,
    Serve,
    /// The copy is served, but a starting node first waits briefly for the absent nodes, to notice a rollback.
    ServeAfterGrace,
    /// The copy is served as a last resort, and its damage is handled as by a single broker.
    ServeImperfect,
    Wait,
}

/// Returns the next step in the recovery of a copy.
pub fn decide(own: OwnCopy, stage: Stage) -> Step {
    let is_complete = matches!(own.end, End::Exact | End::Reached);
    // An outdated copy promises nothing about its end, and gets the rest when it catches up.
    let may_lack_end = own.is_current && !is_complete;
    let may_lack_older_data = may_lack_end && own.end != End::Torn;
    let is_usable = !own.is_damaged && !may_lack_end;
    match stage {
        Stage::Examined if own.is_damaged || may_lack_older_data => Step::AskAll,
        Stage::Examined if may_lack_end => Step::AskCurrent,
        Stage::Examined if own.is_current && own.end != End::Exact => Step::Verify,
        Stage::Examined => Step::Serve,

        Stage::Compared { .. } if !own.is_current => Step::PatchExclusively,
        Stage::Compared { lacks_end } if lacks_end || may_lack_end => Step::FetchEnd,
        Stage::Compared { .. } => Step::Patch,

        // Two current copies only contradict each other in batches that were never committed, so either version is
        // correct, unless one was rolled back to older files.
        Stage::Offered {
            source,
            is_ahead,
            is_salvaged,
        } => match source {
            Source::Complete if is_ahead || own.end == End::Copied => Step::Replace,
            _ if is_salvaged => Step::Skip,
            Source::Current if !is_complete && is_ahead => Step::Replace,
            Source::Current if !is_complete => Step::Search,
            _ if is_ahead => Step::Append,
            _ => Step::Skip,
        },

        Stage::Extended {
            is_end_known: false,
            have_answered: true,
        } if may_lack_older_data => Step::FetchOutdatedEnd,
        Stage::Patched { is_end_known, .. } if is_end_known => Step::Confirm,
        // Without a known end, data is only given up when no absent node can have it.
        Stage::Patched { have_answered, .. } if have_answered => Step::CutOff,
        Stage::Trimmed { have_answered } if have_answered && own.is_damaged => {
            Step::GiveUpUnreadable
        }
        Stage::Extended { .. } | Stage::Patched { .. } | Stage::Trimmed { .. } => Step::Skip,

        Stage::Finished {
            is_end_known: false,
            have_answered: false,
            ..
        } if is_usable => Step::ServeAfterGrace,
        Stage::Finished { .. } if is_usable => Step::Serve,
        Stage::Finished { have_answered, .. } if !have_answered => Step::Wait,
        // The store stays with its owner, which tells the operator to repair it.
        Stage::Finished { is_owner_here, .. }
            if own.is_damaged && own.is_current && !is_owner_here =>
        {
            Step::Wait
        }
        Stage::Finished { .. } => Step::ServeImperfect,
    }
}

impl From<&LogEnd> for End {
    fn from(end: &LogEnd) -> Self {
        match end.state {
            _ if end.is_copied => End::Copied,
            EndState::Complete if end.is_exact => End::Exact,
            EndState::Complete => End::Reached,
            EndState::Unknown if end.marked.is_some() => End::Torn,
            EndState::Unknown => End::Unmarked,
            EndState::Lost => End::Lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::End::*;
    use super::Step::*;
    use super::*;

    const ANY: &[End] = &[Exact, Reached, Torn, Unmarked, Lost, Copied];
    const COMPLETE: &[End] = &[Exact, Reached];
    const DOUBTFUL: &[End] = &[Torn, Unmarked, Lost, Copied];
    /// Ends that a power failure explains, and the others.
    const EXPLAINED: &[End] = &[Exact, Reached, Torn];
    const UNEXPLAINED: &[End] = &[Unmarked, Lost, Copied];
    const ORIGINAL: &[End] = &[Exact, Reached, Torn, Unmarked, Lost];

    /// The columns are the stage, its facts, whether the own copy is current and damaged, its end, and the step. A fact is
    /// `y`, `n`, or `-` for both.
    #[rustfmt::skip]
    const TABLE: &[(&str, &str, &str, &[End], Step)] = &[
        ("examined",       "---", "-y", ANY,         AskAll),
        ("examined",       "---", "nn", ANY,         Serve),
        ("examined",       "---", "yn", &[Exact],    Serve),
        ("examined",       "---", "yn", &[Reached],  Verify),
        ("examined",       "---", "yn", &[Torn],     AskCurrent),
        ("examined",       "---", "yn", UNEXPLAINED, AskAll),
        // Lacks the end
        ("compared",       "---", "n-", ANY,         PatchExclusively),
        ("compared",       "y--", "y-", ANY,         FetchEnd),
        ("compared",       "n--", "y-", DOUBTFUL,    FetchEnd),
        ("compared",       "n--", "y-", COMPLETE,    Patch),
        // Is ahead, is salvaged
        ("complete offer", "y--", "--", ANY,         Replace),
        ("complete offer", "n--", "--", &[Copied],   Replace),
        ("complete offer", "n--", "--", ORIGINAL,    Skip),
        ("current offer",  "-y-", "--", ANY,         Skip),
        ("current offer",  "yn-", "--", COMPLETE,    Append),
        ("current offer",  "yn-", "--", DOUBTFUL,    Replace),
        ("current offer",  "nn-", "--", COMPLETE,    Skip),
        ("current offer",  "nn-", "--", DOUBTFUL,    Search),
        ("outdated offer", "-y-", "--", ANY,         Skip),
        ("outdated offer", "yn-", "--", ANY,         Append),
        ("outdated offer", "nn-", "--", ANY,         Skip),
        // All have answered, the end is known, the owner is here
        ("extended",       "yn-", "y-", UNEXPLAINED, FetchOutdatedEnd),
        ("extended",       "yn-", "y-", EXPLAINED,   Skip),
        ("extended",       "yn-", "n-", ANY,         Skip),
        ("extended",       "yy-", "--", ANY,         Skip),
        ("extended",       "n--", "--", ANY,         Skip),
        ("patched",        "-y-", "--", ANY,         Confirm),
        ("patched",        "yn-", "--", ANY,         CutOff),
        ("patched",        "nn-", "--", ANY,         Skip),
        ("trimmed",        "y--", "-y", ANY,         GiveUpUnreadable),
        ("trimmed",        "y--", "-n", ANY,         Skip),
        ("trimmed",        "n--", "--", ANY,         Skip),
        ("finished",       "y--", "nn", ANY,         Serve),
        ("finished",       "y--", "ny", ANY,         ServeImperfect),
        ("finished",       "y--", "yn", COMPLETE,    Serve),
        ("finished",       "y--", "yn", DOUBTFUL,    ServeImperfect),
        ("finished",       "y-y", "yy", ANY,         ServeImperfect),
        ("finished",       "y-n", "yy", ANY,         Wait),
        ("finished",       "ny-", "nn", ANY,         Serve),
        ("finished",       "ny-", "yn", COMPLETE,    Serve),
        ("finished",       "nn-", "nn", ANY,         ServeAfterGrace),
        ("finished",       "nn-", "yn", COMPLETE,    ServeAfterGrace),
        ("finished",       "n--", "yn", DOUBTFUL,    Wait),
        ("finished",       "n--", "-y", ANY,         Wait),
    ];

    /// Returns each stage with its name in the table, and with these values in the columns of its facts.
    #[rustfmt::skip]
    fn stages([first, second, third]: [bool; 3]) -> [(&'static str, Stage); 9] {
        let offer = |source| Stage::Offered { source, is_ahead: first, is_salvaged: second };
        [
            ("examined", Stage::Examined),
            ("compared", Stage::Compared { lacks_end: first }),
            ("complete offer", offer(Source::Complete)),
            ("current offer", offer(Source::Current)),
            ("outdated offer", offer(Source::Outdated)),
            ("extended", Stage::Extended { have_answered: first, is_end_known: second }),
            ("patched", Stage::Patched { have_answered: first, is_end_known: second }),
            ("trimmed", Stage::Trimmed { have_answered: first }),
            ("finished", Stage::Finished { have_answered: first, is_end_known: second, is_owner_here: third }),
        ]
    }

    fn matches(columns: &str, facts: &[bool]) -> bool {
        let mut pairs = columns.chars().zip(facts);
        pairs.all(|(column, fact)| column == '-' || (column == 'y') == *fact)
    }

    #[test]
    fn each_case_has_the_step_of_exactly_one_row() {
        for bits in 0..32 {
            let [is_current, is_damaged, facts @ ..] =
                [0, 1, 2, 3, 4].map(|bit| (bits >> bit) & 1 == 1);
            for (name, stage) in stages(facts) {
                for &end in ANY {
                    let rows = TABLE.iter().filter(|(row, of_stage, of_copy, ends, _)| {
                        *row == name
                            && matches(of_stage, &facts)
                            && matches(of_copy, &[is_current, is_damaged])
                            && ends.contains(&end)
                    });
                    let expected = Vec::from_iter(rows.map(|(.., step)| *step));
                    let own = OwnCopy {
                        is_current,
                        is_damaged,
                        end,
                    };
                    assert_eq!([decide(own, stage)], *expected, "{own:?} {stage:?}");
                }
            }
        }
    }
}

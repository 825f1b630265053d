//! Repairs a copy of a log with the data of other copies. [`recovery`] decides which steps run.
//!
//! A repair fetches a file, and takes the batches that are only valid there. If both files are damaged, it tries
//! combinations of their sectors. Only invalid bytes change, so an interruption is harmless.
//!
//! An outdated copy may have another history, so it is only used up to the last common header or batch. Each opening of
//! a log starts a marked segment, inside which histories can't fork, so a segment with the same header is used if it
//! closes each gap, or is still being written. The file `headers` keeps this evidence for backlog files through
//! compaction. Without it, a backlog file from before the copy's oldest segment is still used, because it was
//! committed, unless a header shows a fork. If the local header is lost, the next one identifies the segment, provided
//! that the same opening has created both: their tags then come from the same seed.
//!
//! Segments after the last valid local header are identified by the tag in their remains. An outdated copy doesn't
//! extend the log if its segment with that number has another tag, or if it reaches that segment's first position in an
//! earlier one. A header with the same tag gives this position. Otherwise, the remaining frames give an upper bound.
//! Frames prove nothing if they have the tag of another segment, or don't fit their offset or the log's positions.
//!
//! Lost data is never replaced by zeros, because they look like unused space. Read errors may be temporary, so a copy
//! that is not in use only overwrites a block that it can restore completely. Bytes behind the local mark and the known
//! end of another current copy need not be restored.

mod frame;
mod remote;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use dunlin_log::{
    Disk, EndState, KeptHeaders, LogEnd, LogOffset, LogPatcher, LogReplica, SegmentImage,
    is_segment_intact, segment_name,
};
use dunlin_meta::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::recovery::{self, OwnCopy, Source, Stage, Step};
pub use remote::RemoteCopy;
pub use serve::serve_copy;

/// Repair of the copy of a log on one disk. All methods block on that disk, and fail only if the disk fails. They can
/// be repeated after any interruption.
pub struct Repair<'a, S> {
    local: LocalCopy<'a>,
    /// The other copies. Check afterwards whether each [has answered](RemoteCopy::has_answered).
    pub sources: BTreeMap<NodeId, RemoteCopy<S>>,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Repair<'a, S> {
    /// Creates a repair of the log on `disk`. Add the other nodes' copies to [`Repair::sources`] afterwards. Set
    /// `is_current` if the cluster's metadata says that the local copy has all acknowledged changes.
    pub fn new(disk: &'a dyn Disk, is_current: bool) -> Self {
        let changed = BTreeSet::new();
        Repair {
            local: LocalCopy {
                disk,
                is_current,
                is_open: false,
                changed,
            },
            sources: BTreeMap::new(),
        }
    }

    /// Creates a repair of a log from which this node is serving clients. Set `is_current` if the cluster's metadata
    /// says that the local copy has all acknowledged changes.
    pub fn of_open_log(disk: &'a dyn Disk, is_current: bool) -> Self {
        let mut repair = Repair::new(disk, is_current);
        repair.local.is_open = true;
        repair
    }

    /// Returns the segments that were changed so far.
    pub fn changed(&self) -> &BTreeSet<u64> {
        &self.local.changed
    }

    pub fn fetched_bytes(&self) -> u64 {
        self.sources
            .values()
            .map(|source| source.fetched_bytes)
            .sum()
    }

    /// Repairs the first `limit` bytes of a segment, and returns whether the segment is intact. The log may be in use
    /// beyond these bytes.
    pub async fn repair_segment(&mut self, segment: u64, limit: u64) -> io::Result<bool> {
        let mut fetched = Vec::new();
        for source in self.sources.values_mut() {
            if is_segment_intact(self.local.disk, segment)? {
                return Ok(true);
            }
            fetched.extend(self.local.fetch(source, segment, limit).await?);
            self.local.patch(&fetched, segment, limit)?;
        }
        is_segment_intact(self.local.disk, segment)
    }

    /// Fetches the data that other current copies have beyond the end of the local copy. The local copy must be current
    /// too, and must not be in use.
    pub async fn fetch_end(&mut self) -> io::Result<()> {
        debug_assert!(
            self.local.is_current,
            "an outdated copy catches up as a replica"
        );
        for source in self.sources.values_mut().filter(|source| source.is_current) {
            self.local.extend(source).await?;
        }
        Ok(())
    }

    /// Extends the local log with data from outdated copies, which lack recent changes but can still be longer than a
    /// local log that damage has shortened. This is the last resort, after all nodes with an up-to-date copy have
    /// answered. `have_answered` tells whether all nodes with an outdated copy have answered too.
    pub async fn fetch_end_from_outdated_copies(
        &mut self,
        mut have_answered: bool,
    ) -> io::Result<()> {
        let disk = self.local.disk;
        let last = match LogEnd::examine(disk)?.marked {
            Some(marked) => marked.segment,
            None => dunlin_log::segment_numbers(disk)?.pop().unwrap_or(0),
        };
        let forked = self.find_copies_contradicting_headerless_segments().await?;
        let mut sources = Vec::new();
        for (node, source) in &mut self.sources {
            have_answered &= source.has_answered();
            if !source.is_current && !source.has_gap() && !forked.contains(node) {
                sources.push(source);
            }
        }
        // A copy that ends before the last local segment may end in batches that a former owner never committed. They
        // would take the positions of that segment's batches, so every other copy gets to restore the segment first.
        sources.sort_by_key(|source| source.end.segment < last);
        for source in sources {
            if have_answered || source.end.segment >= last {
                self.local.extend(source).await?;
            }
            have_answered &= source.has_answered();
        }
        Ok(())
    }

    /// Returns the offset after which nothing was acknowledged. Returns `None` unless another copy is current and
    /// complete.
    pub fn known_end(&self) -> Option<LogOffset> {
        let complete = self
            .sources
            .values()
            .filter(|source| source.has_all_acknowledged_changes());
        complete.map(|source| source.end).max()
    }

    /// Marks the local log as complete if it is at least as long as another copy that is known to contain every
    /// acknowledged change. Local damage beyond the end of that copy affects nothing that was acknowledged, so it is
    /// cut off, and its segments are removed from `damaged`. The log must not be in use.
    pub fn mark_log_complete_if_confirmed(&mut self, damaged: &mut Vec<u64>) -> io::Result<()> {
        let complete = self
            .sources
            .values()
            .filter(|source| source.has_all_acknowledged_changes());
        let Some(longest) = complete.max_by_key(|source| (source.position, source.end)) else {
            return Ok(());
        };
        let disk = self.local.disk;
        if let Some(&first) = damaged
            .iter()
            .filter(|segment| **segment >= longest.end.segment)
            .min()
        {
            let valid = LogPatcher(disk).valid_end(first)?;
            if valid < longest.end {
                return Ok(());
            }
            LogPatcher(disk).truncate(valid)?;
            self.local.changed.insert(first);
            damaged.retain(|segment| *segment < first);
        }
        if !longest.is_ahead_of(&LogEnd::examine(disk)?) {
            LogEnd::declare_current_end_complete(disk)?;
        }
        Ok(())
    }

    /// Cuts off damage in segments that exist only in the local copy, and marks the rest of the log as complete.
    ///
    /// No committed change is lost: every up-to-date copy must store a change before it is committed, and durably
    /// records the start of each segment in its end mark file. So if none of the other up-to-date copies has started a
    /// segment, nothing in that segment was committed. All nodes must have answered, and the log must not be in use.
    pub async fn cut_off_unreplicated_damaged_segments(
        &mut self,
        damaged: &mut Vec<u64>,
    ) -> io::Result<()> {
        let disk = self.local.disk;
        let own = LogEnd::examine(disk)?;
        let current = self.sources.values().filter(|source| source.is_current);
        let longest = current.clone().map(|source| source.end).max();
        let longest = longest.unwrap_or_default();
        let last = longest.segment;
        let is_last_everywhere = current.flat_map(RemoteCopy::segments).max() == Some(last);
        let first = damaged.iter().copied().find(|segment| *segment >= last);
        let has_later_loss = match first {
            Some(first) => first > last,
            None => own.state == EndState::Lost && own.marked.is_some_and(|it| it.segment > last),
        };
        let has_shared_part = !own.is_copied && own.oldest <= last && own.valid >= longest;
        if !(is_last_everywhere && has_later_loss && has_shared_part) {
            return Ok(());
        }
        let kept = LogPatcher(disk).valid_end(last)?;
        if kept < longest || !self.has_remote_copy_without_loss_after(kept).await? {
            return Ok(());
        }
        if let Some(first) = first {
            LogPatcher(disk).truncate(LogPatcher(disk).valid_end(first)?)?;
            damaged.retain(|segment| *segment < first);
        }
        tracing::warn!(
            file = segment_name(first.unwrap_or(last + 1)),
            "cut off the damaged end of a store, starting at this file; no current replica has this file or a later \
             one, so their changes were not acknowledged, except by listeners whose own `durability` setting \
             lets them acknowledge without waiting for a replica"
        );
        self.local.changed.insert(first.unwrap_or(last + 1));
        LogEnd::declare_current_end_complete(disk)
    }

    /// Discards unreadable sectors at the end of the local log, if no other up-to-date copy reaches that far, so that
    /// their content was never acknowledged. They are overwritten to look like an interrupted write, which opening the
    /// log removes. This is needed after a power failure of all nodes, when possibly no copy can confirm where the log
    /// ends. All nodes must have answered, and the log must not be in use.
    pub async fn give_up_unreadable_end(&mut self, damaged: &mut Vec<u64>) -> io::Result<()> {
        let disk = self.local.disk;
        let own = LogEnd::examine(disk)?;
        let end = own.valid;
        let current = self.sources.values().filter(|source| source.is_current);
        let longest = current.map(|source| source.end).max().unwrap_or_default();
        if longest.segment == 0 || longest > end || damaged.last() != Some(&end.segment) {
            return Ok(());
        }
        // Don't overwrite the unreadable sectors if the local log is known to lack committed data, or if all other
        // copies may have lost data too. The sectors may then hold the only copy of acknowledged changes, and the read
        // error may be temporary.
        if own.state == EndState::Lost || !self.has_remote_copy_without_loss_after(end).await? {
            return Ok(());
        }
        if LogPatcher(disk).overwrite_unreadable_sectors_if_any(end.segment)? {
            self.local.changed.insert(end.segment);
            if is_segment_intact(disk, end.segment)? {
                damaged.pop();
            }
        }
        Ok(())
    }

    /// Returns the nodes whose copies contradict a local segment after the last valid header. Such a copy has another
    /// segment with that number, or uses the segment's positions in an earlier one.
    async fn find_copies_contradicting_headerless_segments(
        &mut self,
    ) -> io::Result<BTreeSet<NodeId>> {
        let disk = self.local.disk;
        let end = LogEnd::examine(disk)?;
        let mut headerless = dunlin_log::segment_numbers(disk)?;
        headerless.retain(|segment| *segment > end.valid.segment);
        let earlier = SegmentImage::read_until(disk, end.valid.segment, LogReplica::HEADER_BYTES)?;
        let mut forked = BTreeSet::new();
        for segment in headerless {
            let own = SegmentImage::read(disk, segment)?;
            let mut from_header = None;
            let mut with_other_tag = Vec::new();
            for (node, source) in &mut self.sources {
                let Some(other) = source.fetch(segment, LogReplica::HEADER_BYTES).await else {
                    continue;
                };
                if own.has_tag_of(&other) {
                    from_header = other.first_position();
                } else if other.has_header() {
                    with_other_tag.push(*node);
                }
            }
            let from_frames = || own.max_first_position(&earlier, end.position);
            let Some(first_position) = from_header.or_else(from_frames) else {
                // Nothing of the segment is left, so no copy contradicts it.
                continue;
            };
            forked.extend(with_other_tag);
            for (node, source) in &self.sources {
                if source.end.segment < segment && source.position >= first_position {
                    forked.insert(*node);
                }
            }
        }
        Ok(forked)
    }

    /// Returns whether another current copy has lost no acknowledged data after `end`. It may be damaged before `end`.
    async fn has_remote_copy_without_loss_after(&mut self, end: LogOffset) -> io::Result<bool> {
        for source in self.sources.values_mut().filter(|source| source.is_current) {
            if source.reaches_its_recorded_end().await {
                return Ok(true);
            }
            let confirmed = source.end_behind_damage(self.local.disk).await?;
            if confirmed.is_some_and(|confirmed| confirmed <= end) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

struct LocalCopy<'a> {
    disk: &'a dyn Disk,
    is_current: bool,
    /// Whether the owner serves the store from this copy.
    is_open: bool,
    changed: BTreeSet<u64>,
}

/// A segment of another copy, with the terms on which [`LogPatcher`] may use it.
struct FetchedSegment {
    image: SegmentImage,
    is_same_history: bool,
    kept_until: LogOffset,
}

impl LocalCopy<'_> {
    async fn fetch(
        &self,
        source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
        segment: u64,
        limit: u64,
    ) -> io::Result<Option<FetchedSegment>> {
        let are_current = self.is_current && source.is_current;
        let is_same_history = are_current || {
            let common = self.compare_headers(source).await?;
            common.is_remote_segment_in_local_history(segment, source.oldest)
        };
        let Some(image) = source.fetch(segment, limit).await else {
            return Ok(None);
        };
        // Unreadable local bytes before `kept_until` are only overwritten if they can be restored completely, because
        // they may be the only copy of acknowledged changes. If this node is serving clients from the log, nothing is
        // protected in this way: the repaired file will overwrite the replica's file, so it must get all of that file's
        // data now.
        let kept_until = if self.is_open {
            LogOffset::default()
        } else {
            acknowledged_end(self.disk, &LogEnd::examine(self.disk)?, source).await?
        };
        Ok(Some(FetchedSegment {
            image,
            is_same_history,
            kept_until,
        }))
    }

    /// Patches a segment with all fetched copies at once, because an unreadable block is only written when it is whole.
    fn patch(&mut self, fetched: &[FetchedSegment], segment: u64, limit: u64) -> io::Result<()> {
        // Each of these offsets is an upper bound for the acknowledged changes.
        let Some(kept_until) = fetched.iter().map(|copy| copy.kept_until).min() else {
            return Ok(());
        };
        let others = Vec::from_iter(
            fetched
                .iter()
                .map(|copy| (&copy.image, copy.is_same_history)),
        );
        if LogPatcher(self.disk).patch_from_all(segment, &others, limit, kept_until)? {
            self.changed.insert(segment);
        }
        Ok(())
    }

    async fn extend(
        &mut self,
        source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
    ) -> io::Result<()> {
        let own = LogEnd::examine(self.disk)?;
        let is_ahead = source.is_ahead_of(&own);
        let copy = OwnCopy {
            is_current: self.is_current,
            is_damaged: own.is_torn,
            end: (&own).into(),
        };
        let offer = Stage::Offered {
            source: if source.has_all_acknowledged_changes() {
                Source::Complete
            } else if source.is_current {
                Source::Current
            } else {
                Source::Outdated
            },
            is_ahead,
            is_salvaged: source.end.segment > own.valid.segment && source.position < own.position,
        };
        let step = recovery::decide(copy, offer);
        if step == Step::Skip {
            return Ok(());
        }
        let prevails = step == Step::Replace;
        if is_ahead && source.has_all_acknowledged_changes() {
            LogEnd::expect(self.disk, source.end)?;
        }
        let (first, is_same_history) = if step == Step::Search {
            (own.valid.segment, true)
        } else {
            let common = self.compare_headers(source).await?;
            // Fetch from the newest segment whose header is equal in both copies. If a later segment header differs,
            // the copies have diverged, possibly within the data that the local copy lacks. An outdated remote copy
            // then doesn't count as having the same history.
            (common.newest, source.is_current || !common.has_fork)
        };
        let kept_until = acknowledged_end(self.disk, &own, source).await?;
        let patcher = LogPatcher(self.disk);
        for segment in Vec::from_iter(source.segments().filter(|segment| *segment >= first)) {
            let Some(image) = source.fetch(segment, u64::MAX).await else {
                break;
            };
            // If all local segments are newer than the remote copy's last one, `dunlin store repair` has written them.
            // The remote copy replaces them, so delete them here. `find_fork` below would miss them, because it only
            // compares segments that both copies have.
            if prevails && is_ahead && segment == source.end.segment && own.oldest > segment {
                patcher.truncate(LogOffset {
                    segment: segment + 1,
                    offset: 0,
                })?;
                self.changed.insert(segment);
            }
            if let Some(fork) = patcher.find_fork(&image)? {
                if !prevails {
                    break;
                }
                patcher.truncate(fork)?;
                self.changed.insert(fork.segment);
            }
            if patcher.patch(&image, is_same_history, u64::MAX, kept_until)? {
                self.changed.insert(segment);
            }
        }
        Ok(())
    }

    /// Compares the segment headers of both copies, starting with the newest segment, until it finds one with the same
    /// header.
    async fn compare_headers(
        &self,
        source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
    ) -> io::Result<CommonHistory> {
        let mut common = CommonHistory::default();
        let kept = KeptHeaders::read(self.disk)?;
        let mut segments = BTreeSet::from_iter(dunlin_log::segment_numbers(self.disk)?);
        segments.extend(kept.segments());
        for segment in segments.into_iter().rev() {
            let Some(other) = source.fetch(segment, LogReplica::HEADER_BYTES).await else {
                continue;
            };
            let mut own = SegmentImage::read_until(self.disk, segment, LogReplica::HEADER_BYTES)?;
            if !own.has_header() {
                own = kept.image(segment).unwrap_or(own);
            }
            let is_same_segment = if own.has_header() && !other.has_header() {
                let whole = source.fetch(segment, u64::MAX).await;
                whole.is_some_and(|whole| whole.has_tag_of(&own))
            } else {
                own.has_header_of(&other)
            };
            if is_same_segment {
                common.newest = segment;
                common.is_newest_whole = own.is_attachment_segment();
                break;
            }
            common.has_fork |= own.contradicts_header_of(&other);
        }
        Ok(common)
    }
}

/// Result of comparing the segment headers of two copies.
#[derive(Default)]
struct CommonHistory {
    /// Newest segment that has the same header in both copies, or 0.
    newest: u64,
    /// Whether the whole content of the segment `newest` is known to be equal in both copies, and not only its header.
    /// This holds for an attachment: a segment with queued messages that is written once and never extended.
    is_newest_whole: bool,
    /// Whether a segment after `newest` has one header in the local copy and a contradicting one in the remote copy.
    has_fork: bool,
}

impl CommonHistory {
    /// Returns whether `segment` of the remote copy is known to have the content that the local log has or had in that
    /// segment, so that it can be used for a repair. `oldest` is the first segment of the remote log.
    fn is_remote_segment_in_local_history(&self, segment: u64, oldest: u64) -> bool {
        let is_proven = segment < self.newest + u64::from(self.is_newest_whole);
        // Segments before one with a matching header are proven to be equal. There may be no such proof, because the
        // saved headers of compacted segments can be lost too. Files from before the start of the remote log are then
        // accepted anyway: they were committed, and committed data only changes if an outdated replica is promoted,
        // which shows as contradicting headers.
        is_proven || segment < oldest && !self.has_fork
    }
}

/// Returns the offset up to which the local copy may contain changes that were acknowledged to clients. `own` is the
/// end of the local copy, which is on `disk`.
async fn acknowledged_end(
    disk: &dyn Disk,
    own: &LogEnd,
    source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
) -> io::Result<LogOffset> {
    if source.has_all_acknowledged_changes() {
        return Ok(source.end);
    }
    let marked = own.marked.unwrap_or_default();
    let end = if own.is_exact {
        marked
    } else if source.is_current && source.reaches_its_recorded_end().await {
        marked.max(source.end)
    } else if source.is_current
        && let Some(confirmed) = source.end_behind_damage(disk).await?
    {
        marked.max(confirmed)
    } else {
        // The local end mark records how far the log was written, but after a power failure it may lag behind. The
        // remote copy can't tell how much more was acknowledged either, so assume that all local data was.
        LogOffset::MAX
    };
    Ok(end)
}

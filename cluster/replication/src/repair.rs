//! Repairs a copy of a log with the data of other copies. Decision 079 explains the rules.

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

pub use remote::RemoteCopy;
pub use serve::{REPAIR_LISTENER, serve_copy};

/// Repair of the copy of a log on one disk. All methods block on that disk, and fail only if the disk fails. They can
/// be repeated after any interruption.
pub struct Repair<'a, S> {
    local: LocalCopy<'a>,
    /// The other copies. Check afterwards whether each [has answered](RemoteCopy::has_answered).
    pub sources: BTreeMap<NodeId, RemoteCopy<S>>,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin> Repair<'a, S> {
    /// Starts a repair without sources. `is_current` is what the metadata log says about the copy on the disk.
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

    /// Starts the repair of a log that its owner has opened, like [`Repair::new`].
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
        for source in self.sources.values_mut() {
            if is_segment_intact(self.local.disk, segment)? {
                return Ok(true);
            }
            self.local.patch(source, segment, limit).await?;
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

    /// Extends the local log with data from outdated copies. This is the last resort, after all nodes with a current
    /// copy have answered.
    pub async fn fetch_outdated_end(&mut self) -> io::Result<()> {
        let is_usable = |source: &&mut RemoteCopy<S>| !source.is_current && !source.has_gap();
        for source in self.sources.values_mut().filter(is_usable) {
            self.local.extend(source).await?;
        }
        Ok(())
    }

    /// Returns the offset after which nothing was acknowledged. Returns `None` unless another copy is current and
    /// complete.
    pub fn known_end(&self) -> Option<LogOffset> {
        let complete = self.sources.values().filter(|source| source.knows_end());
        complete.map(|source| source.end).max()
    }

    /// Marks the local copy as complete if it reaches the end of another copy that is current and complete. Damage
    /// after that end is cut off and removed from `damaged`, because it affects nothing that was acknowledged. The log
    /// must not be in use.
    pub fn confirm_end(&mut self, damaged: &mut Vec<u64>) -> io::Result<()> {
        let complete = self.sources.values().filter(|source| source.knows_end());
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
            LogEnd::accept(disk)?;
        }
        Ok(())
    }

    /// Cuts off damage in segments that no other current copy has started, and marks the rest of the log as complete.
    /// Each copy syncs its end mark when it starts a segment. So even a copy whose exact end is unknown proves that
    /// nothing in later segments was acknowledged. All nodes must have answered, and the log must not be in use.
    pub async fn give_up_unshared_segments(&mut self, damaged: &mut Vec<u64>) -> io::Result<()> {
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
        if !(is_last_everywhere && has_later_loss && has_shared_part)
            || LogPatcher(disk).valid_end(last)? < longest
            || !self.has_source_without_loss().await
        {
            return Ok(());
        }
        if let Some(first) = first {
            LogPatcher(disk).truncate(LogPatcher(disk).valid_end(first)?)?;
            damaged.retain(|segment| *segment < first);
        }
        tracing::warn!(
            file = segment_name(first.unwrap_or(last + 1)),
            "cut off the damaged end of a store, because no other node has these files and nothing in them was acknowledged"
        );
        self.local.changed.insert(first.unwrap_or(last + 1));
        LogEnd::accept(disk)
    }

    /// Turns unreadable sectors after the end of all other current copies into a torn write, so that the log can be
    /// opened. This is needed after a power failure of all nodes, when possibly no copy can confirm where the log ends.
    /// All nodes must have answered, and the log must not be in use.
    pub async fn give_up_unreadable_end(&mut self, damaged: &mut Vec<u64>) -> io::Result<()> {
        let disk = self.local.disk;
        let own = LogEnd::examine(disk)?;
        let end = own.valid;
        let current = self.sources.values().filter(|source| source.is_current);
        let longest = current.map(|source| source.end).max().unwrap_or_default();
        if longest.segment == 0 || longest > end || damaged.last() != Some(&end.segment) {
            return Ok(());
        }
        // These sectors may have the only copy of acknowledged changes, and the read error may be temporary.
        if own.state == EndState::Lost || !self.has_source_without_loss().await {
            return Ok(());
        }
        if LogPatcher(disk).give_up_unreadable(end.segment)? {
            self.local.changed.insert(end.segment);
            if is_segment_intact(disk, end.segment)? {
                damaged.pop();
            }
        }
        Ok(())
    }

    async fn has_source_without_loss(&mut self) -> bool {
        for source in self.sources.values_mut() {
            if source.is_current && source.reaches_mark().await {
                return true;
            }
        }
        false
    }
}

struct LocalCopy<'a> {
    disk: &'a dyn Disk,
    is_current: bool,
    /// Whether the owner serves the store from this copy.
    is_open: bool,
    changed: BTreeSet<u64>,
}

impl LocalCopy<'_> {
    async fn patch(
        &mut self,
        source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
        segment: u64,
        limit: u64,
    ) -> io::Result<()> {
        let are_current = self.is_current && source.is_current;
        let is_same_history = are_current || {
            let common = self.compare_headers(source).await?;
            common.includes(segment, source.oldest)
        };
        let Some(image) = source.fetch(segment, limit).await else {
            return Ok(());
        };
        // If the owner has the log open, all data from the source is written, even over unreadable bytes. The repaired
        // file replaces the replica's file afterwards.
        let kept_until = if self.is_open {
            LogOffset::default()
        } else {
            acknowledged_end(&LogEnd::examine(self.disk)?, source).await
        };
        if LogPatcher(self.disk).patch(&image, is_same_history, limit, kept_until)? {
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
        // `store repair` continues a copy in later segments but with lower positions, so that other copies take
        // precedence over it.
        let yields = source.end.segment > own.valid.segment && source.position < own.position;
        if yields && !source.knows_end() {
            return Ok(());
        }
        // A source that seems shorter can have valid batches behind damage of its own.
        let may_have_more =
            source.is_current && !source.knows_end() && own.state != EndState::Complete;
        // Current copies contradict each other only if one has batches that were never committed. Both histories are
        // then acceptable, unless a copy was rolled back. `prevails` is set if the source's history replaces the local
        // one.
        let prevails = if source.knows_end() {
            is_ahead || own.is_copied
        } else {
            is_ahead && source.is_current && own.state != EndState::Complete
        };
        if !is_ahead && !may_have_more && !prevails {
            return Ok(());
        }
        if is_ahead && source.knows_end() {
            LogEnd::expect(self.disk, source.end)?;
        }
        let (first, is_same_history) = if is_ahead || prevails {
            let common = self.compare_headers(source).await?;
            // If the headers show that the two histories diverge, they may diverge within the part that the local copy
            // lacks.
            (common.newest, source.is_current || !common.has_fork)
        } else {
            (own.valid.segment, true)
        };
        let kept_until = acknowledged_end(&own, source).await;
        let patcher = LogPatcher(self.disk);
        for segment in Vec::from_iter(source.segments().filter(|segment| *segment >= first)) {
            let Some(image) = source.fetch(segment, u64::MAX).await else {
                break;
            };
            // The local segments that `store repair` has written are removed explicitly. They are newer than all
            // segments of the source, so the comparison below would find no conflict with them.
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
            if own.has_header_of(&other) {
                common.newest = segment;
                common.is_newest_whole = own.is_attachment();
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
    /// Whether the equal header proves that the content of the segment `newest` is equal too. This holds for an
    /// attachment, which never gets another batch.
    is_newest_whole: bool,
    /// Whether a later segment has different headers.
    has_fork: bool,
}

impl CommonHistory {
    /// Returns whether a file of the other copy belongs to the local log. The other log begins with the segment
    /// `oldest`.
    fn includes(&self, segment: u64, oldest: u64) -> bool {
        let is_proven = segment < self.newest + u64::from(self.is_newest_whole);
        // The headers that are kept of dropped segments may be lost too. A log only drops committed segments, so the
        // files before `oldest` belong to every later history, unless the promotion of an outdated replica has
        // discarded them.
        is_proven || segment < oldest && !self.has_fork
    }
}

/// Returns the offset up to which the local copy, whose end is `own`, may have acknowledged changes.
async fn acknowledged_end(
    own: &LogEnd,
    source: &mut RemoteCopy<impl AsyncRead + AsyncWrite + Unpin>,
) -> LogOffset {
    if source.knows_end() {
        return source.end;
    }
    let marked = own.marked.unwrap_or_default();
    if own.is_exact {
        marked
    } else if source.is_current && source.reaches_mark().await {
        marked.max(source.end)
    } else {
        // After a power failure, the end mark is only a lower limit, and this source doesn't show how much more was
        // acknowledged.
        LogOffset::MAX
    }
}

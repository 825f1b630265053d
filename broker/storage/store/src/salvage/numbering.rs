//! Keeps the offsets of a stream's messages where they are known, and gives unused ones to the rest.

use std::collections::HashMap;

use dunlin_journal::{Gaps, Offsets, Progress, SessionRecord};

use super::part::{Part, PartKey};

/// Assigns offsets to the messages of a stream during a repair. Starts from the offsets that were recorded before the
/// first damaged part of the log, so that surviving messages keep their offsets where possible.
#[derive(Clone, Default)]
pub(super) struct Numbering {
    /// For each page or single queue entry of the stream, the sequence number that its first message had before the
    /// damage.
    numbers: HashMap<PartKey, u64>,
    /// Range of the sequence numbers from before the damage that the repair has not processed yet, that is, neither
    /// assigned to a surviving message nor skipped as lost.
    old: Offsets,
    /// Numbers of the kept messages.
    new: Offsets,
    gaps: Gaps,
    /// Whether the numbering has jumped ahead to offsets that were never used, because the repair has met a surviving
    /// message whose original offset is unknown. Offsets must increase, so all later messages get new offsets too.
    has_jumped: bool,
}

impl Numbering {
    /// Starts from the recorded offsets of a session. Returns `None` if its messages have no offsets.
    pub fn of(record: &SessionRecord) -> Option<Self> {
        let progress = record.progress.as_ref()?;
        let old = progress.offsets?;
        let mut numbers = HashMap::new();
        let mut number = old.first;
        for part in Part::all_of(record) {
            numbers.insert(part.key(), number);
            number += part.messages();
        }
        Some(Numbering {
            numbers,
            old,
            new: Offsets {
                end: old.first,
                ..old
            },
            gaps: progress.gaps.clone(),
            has_jumped: false,
        })
    }

    /// Assigns offsets in the repaired stream to `count` messages that have survived the damage. `part` is the page or
    /// queue entry that contains them, and `index` is the position of the first one in it.
    pub fn assign_offsets_to_surviving_messages(
        &mut self,
        part: &Part,
        index: u64,
        count: u64,
        now_ms: u64,
    ) {
        let number = self.numbers.get(&part.key()).map(|first| first + index);
        match number {
            Some(number) if !self.has_jumped && number >= self.old.first => {
                self.skip_until(number);
                self.old.first += count;
            }
            _ => self.skip_to_unused_offsets(now_ms),
        }
        self.new.end += count;
    }

    /// Sets the offsets of the repaired session.
    pub fn finish(mut self, progress: &mut Progress, now_ms: u64) {
        self.skip_until(self.old.end);
        if self.new.epoch == 0 {
            self.new.epoch = now_ms;
        }
        progress.offsets = Some(self.new);
        progress.gaps = self.gaps;
    }

    fn skip_to_unused_offsets(&mut self, now_ms: u64) {
        if !self.has_jumped {
            self.has_jumped = true;
            self.skip_until(self.old.end);
            self.gaps.skip_lost(self.new.first..self.new.end, now_ms);
        }
    }

    fn skip_until(&mut self, number: u64) {
        while self.old.first < number {
            self.gaps.remove_message(self.new.end);
            self.old.first += 1;
        }
    }
}

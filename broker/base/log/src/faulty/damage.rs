//! Damage to data that a simulated disk has already stored.

use std::ops::Range;

/// A change of a file that no process has made. It takes effect at once, and survives a power loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileDamage {
    /// One bit of the byte at `offset` is inverted.
    FlippedBit { offset: u64, bit: u8 },
    /// The range contains zeros.
    Zeroed(Range<u64>),
    /// Data that belongs elsewhere replaces the bytes from `offset` on. The file doesn't grow.
    Misplaced { offset: u64, bytes: Vec<u8> },
    /// Each byte in the range makes reads fail until it is written again.
    Unreadable(Range<u64>),
    /// The file ends at this length.
    Truncated(u64),
    /// The file has no name any more. Open handles keep working.
    Missing,
}

impl FileDamage {
    /// Changes the content of a file, if this kind of damage affects the content.
    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            FileDamage::FlippedBit { offset, bit } => {
                if let Some(byte) = content.get_mut(*offset as usize) {
                    *byte ^= 1 << bit;
                }
            }
            FileDamage::Zeroed(range) => clamp_to_file(content, range.clone()).fill(0),
            FileDamage::Misplaced { offset, bytes } => {
                let target = clamp_to_file(content, *offset..offset + bytes.len() as u64);
                target.copy_from_slice(&bytes[..target.len()]);
            }
            FileDamage::Truncated(bytes) => content.truncate(*bytes as usize),
            FileDamage::Unreadable(_) | FileDamage::Missing => {}
        }
    }
}

/// Returns the part of a range that is within a file.
fn clamp_to_file(content: &mut [u8], range: Range<u64>) -> &mut [u8] {
    let end = content.len().min(range.end as usize);
    let start = end.min(range.start as usize);
    &mut content[start..end]
}

/// The parts of a file that cannot be read.
#[derive(Clone, Default)]
pub(super) struct BadRanges(Vec<Range<u64>>);

impl BadRanges {
    pub fn add(&mut self, range: Range<u64>) {
        self.0.push(range);
    }

    pub fn remove(&mut self, range: Range<u64>) {
        for bad in std::mem::take(&mut self.0) {
            self.0.push(bad.start..bad.end.min(range.start));
            self.0.push(bad.start.max(range.end)..bad.end);
        }
        self.0.retain(|bad| !bad.is_empty());
    }

    pub fn overlap(&self, range: Range<u64>) -> bool {
        let mut all = self.0.iter();
        all.any(|bad| bad.start.max(range.start) < bad.end.min(range.end))
    }
}

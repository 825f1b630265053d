//! Replaces the `mapped_tail` module on systems without ext4, where all writes are ordinary ones.

use std::fs::File;

#[derive(Default)]
pub(crate) struct MappedTail;

impl MappedTail {
    pub fn write(&mut self, _: &File, _offset: u64, _bytes: &[u8]) -> bool {
        false
    }

    pub fn reset(&mut self, _: &File) {}
}

pub(crate) fn allocate_in_one_piece(_: &File, _bytes: u64) {}

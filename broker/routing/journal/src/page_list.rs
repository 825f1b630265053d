//! The list of the pages of a backlog.

use std::collections::VecDeque;
use std::ops::{Index, Range};
use std::sync::Arc;

use crate::Page;

/// Maximum number of pages in a chunk. They hold up to 128 MiB of messages.
const CHUNK_PAGES: usize = 512;

/// Pages of a backlog, oldest first.
///
/// The list consists of chunks, which its clones share until one of them changes. Work on a whole list can therefore
/// take a clone under the locks of the store, and continue without them.
#[derive(Clone, Debug, Default)]
pub struct PageList {
    /// No chunk is empty.
    chunks: VecDeque<Chunk>,
    /// Sum of [`Page::messages`].
    messages: u64,
}

#[derive(Clone, Debug)]
struct Chunk {
    /// Number of the chunk's first page. Pages have successive numbers, starting at any value, so that a change only
    /// has to renumber the chunks either before or after it.
    start: i64,
    pages: Arc<VecDeque<Page>>,
}

impl PageList {
    pub fn len(&self) -> usize {
        let end = self.chunks.back().map_or(0, Chunk::end);
        (end - self.start()) as usize
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns whether the list is too long to be processed at once while the store is locked.
    pub fn is_long(&self) -> bool {
        self.len() > CHUNK_PAGES
    }

    /// Returns the number of messages in all pages.
    pub fn messages(&self) -> u64 {
        self.messages
    }

    pub fn get(&self, index: usize) -> Option<&Page> {
        let (chunk, within) = self.locate(index)?;
        self.chunks[chunk].pages.get(within)
    }

    pub fn front(&self) -> Option<&Page> {
        self.chunks.front()?.pages.front()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Page> + Clone {
        self.chunks.iter().flat_map(|chunk| chunk.pages.iter())
    }

    /// Returns the pages with these indices.
    ///
    /// # Panics
    /// The range exceeds the list.
    pub fn range(&self, indices: Range<usize>) -> impl Iterator<Item = &Page> {
        indices.map(|index| &self[index])
    }

    pub fn push_back(&mut self, page: Page) {
        self.insert(self.len(), page);
    }

    /// Inserts a page before the one with this index, or at the end if there is none.
    pub(crate) fn insert(&mut self, index: usize, page: Page) {
        debug_assert!(index <= self.len(), "the list lacks page {index}");
        self.messages += u64::from(page.messages);
        let (chunk, within) = self.make_room(index);
        let pages = Arc::make_mut(&mut self.chunks[chunk].pages);
        // Doubling the capacity would waste up to half of the memory that a backlog needs.
        if pages.len() == pages.capacity() {
            pages.reserve_exact((pages.len() / 8 + 1).min(CHUNK_PAGES - pages.len()));
        }
        pages.insert(within, page);
        self.renumber(chunk, 1);
    }

    /// Removes the page with this index, if there is one.
    pub(crate) fn remove(&mut self, index: usize) -> Option<Page> {
        let (chunk, within) = self.locate(index)?;
        let pages = Arc::make_mut(&mut self.chunks[chunk].pages);
        let page = pages.remove(within)?;
        if pages.len() < pages.capacity() / 4 {
            pages.shrink_to_fit();
        }
        self.messages -= u64::from(page.messages);
        self.renumber(chunk, -1);
        if self.chunks[chunk].pages.is_empty() {
            self.chunks.remove(chunk);
        }
        Some(page)
    }

    /// Returns the reference-counted chunks in which the list stores its pages. Chunks are copied on write, so while a
    /// clone of the list exists, a chunk with the same address as in the clone has the same pages.
    pub(crate) fn chunks(&self) -> impl DoubleEndedIterator<Item = &Arc<VecDeque<Page>>> {
        self.chunks.iter().map(|chunk| &chunk.pages)
    }

    fn start(&self) -> i64 {
        self.chunks.front().map_or(0, |chunk| chunk.start)
    }

    /// Returns the index of the chunk with a page, and the index of the page in it.
    fn locate(&self, index: usize) -> Option<(usize, usize)> {
        let number = self.start().checked_add_unsigned(index as u64)?;
        let chunk = self.chunks.partition_point(|chunk| chunk.end() <= number);
        let within = number - self.chunks.get(chunk)?.start;
        Some((chunk, within as usize))
    }

    /// Returns the place for a new page like [`PageList::locate`], in a chunk that isn't full.
    fn make_room(&mut self, index: usize) -> (usize, usize) {
        let (chunk, within) = match (self.locate(index), self.chunks.back()) {
            (Some(place), _) => place,
            (None, Some(last)) => (self.chunks.len() - 1, last.pages.len()),
            (None, None) => return self.add_chunk(0, 0, VecDeque::new()),
        };
        let full = &mut self.chunks[chunk];
        if full.pages.len() < CHUNK_PAGES {
            return (chunk, within);
        }
        let start = full.start + within as i64;
        // At either end of a full chunk, an empty chunk is added instead of splitting it. A list that grows at one of
        // its ends thus consists of full chunks.
        match within {
            0 => self.add_chunk(chunk, start, VecDeque::new()),
            CHUNK_PAGES => self.add_chunk(chunk + 1, start, VecDeque::new()),
            _ => {
                let earlier = Arc::make_mut(&mut full.pages);
                let later = earlier.split_off(within);
                earlier.shrink_to_fit();
                self.add_chunk(chunk + 1, start, later)
            }
        }
    }

    /// Inserts `pages` as a new chunk at the index `chunk`. `start` is the running number of its first page. Returns
    /// the location of that page as (index of the chunk, index within the chunk).
    fn add_chunk(&mut self, chunk: usize, start: i64, pages: VecDeque<Page>) -> (usize, usize) {
        // Most backlogs have only one chunk.
        if self.chunks.is_empty() {
            self.chunks.reserve_exact(1);
        }
        let pages = Arc::new(pages);
        self.chunks.insert(chunk, Chunk { start, pages });
        (chunk, 0)
    }

    /// Makes the page numbers in [`Chunk::start`] consecutive again, after the length of a chunk has changed.
    fn renumber(&mut self, chunk: usize, change: i64) {
        if chunk < self.chunks.len() / 2 {
            for earlier in self.chunks.range_mut(..=chunk) {
                earlier.start -= change;
            }
        } else {
            for later in self.chunks.range_mut(chunk + 1..) {
                later.start += change;
            }
        }
    }
}

impl Chunk {
    fn end(&self) -> i64 {
        self.start + self.pages.len() as i64
    }
}

impl Index<usize> for PageList {
    type Output = Page;

    fn index(&self, index: usize) -> &Page {
        let page = self.get(index);
        page.unwrap_or_else(|| panic!("no page {index} in a list of {}", self.len()))
    }
}

impl FromIterator<Page> for PageList {
    fn from_iter<I: IntoIterator<Item = Page>>(pages: I) -> Self {
        let mut list = PageList::default();
        for page in pages {
            list.push_back(page);
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(file: u64) -> Page {
        Page {
            file,
            messages: 1 + file as u32 % 5,
            ..Page::of([])
        }
    }

    fn assert_equal(list: &PageList, reference: &VecDeque<Page>) {
        assert!(list.iter().eq(reference));
        assert!(list.range(0..list.len()).eq(reference));
        assert_eq!(list.get(reference.len()), None);
        assert_eq!(list.get(usize::MAX), None);
        assert_eq!(list.front(), reference.front());
        let messages = reference.iter().map(|page| u64::from(page.messages));
        assert_eq!(list.messages(), messages.sum());
        let sizes = 1..=CHUNK_PAGES;
        assert!(list.chunks().all(|chunk| sizes.contains(&chunk.len())));
    }

    #[test]
    fn a_list_and_its_clones_match_a_plain_list() {
        let mut list = PageList::default();
        let mut reference = VecDeque::new();
        let mut clones = Vec::new();
        for step in 0..40_000u64 {
            let random = (step.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize;
            let index = match step / 2000 % 3 {
                0 => reference.len(),
                1 => 0,
                _ => random % (reference.len() + 1),
            };
            let is_growing = step < 16_000;
            if is_growing != random.is_multiple_of(8) {
                list.insert(index, page(step));
                reference.insert(index, page(step));
            } else {
                let index = index.min(reference.len().saturating_sub(1));
                assert_eq!(list.remove(index), reference.remove(index));
            }
            if step % 1000 == 0 {
                clones.push((list.clone(), reference.clone()));
            }
        }
        assert_equal(&list, &reference);
        assert!(clones.iter().any(|(list, _)| list.chunks().count() > 10));
        for (list, reference) in &clones {
            assert_equal(list, reference);
        }
    }

    #[test]
    fn a_list_that_grows_at_its_ends_wastes_no_memory() {
        let mut list = PageList::from_iter((0..4 * CHUNK_PAGES as u64).map(page));
        (0..4 * CHUNK_PAGES as u64).for_each(|file| list.insert(0, page(file)));
        let capacity: usize = list.chunks().map(|chunk| chunk.capacity()).sum();
        assert_eq!(capacity, list.len());
    }
}

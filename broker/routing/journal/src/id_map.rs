//! Ordered map for IDs that mostly ascend.

use std::collections::VecDeque;
use std::iter::{Flatten, Map};
use std::ops::{Bound, Index, RangeBounds};
use std::{fmt, slice, vec};

use dunlin_session::{MessageId, SessionId};

/// Maximum number of entries in a chunk.
const MAX_CHUNK_ENTRIES: usize = 256;

/// Key of an [`IdMap`].
pub trait Id: Copy {
    /// Returns the integer by which IDs are ordered.
    fn to_u64(self) -> u64;
}

impl Id for SessionId {
    fn to_u64(self) -> u64 {
        self.get()
    }
}

impl Id for MessageId {
    fn to_u64(self) -> u64 {
        self.get()
    }
}

/// Map with the interface of a `BTreeMap`, whose entries are in short sorted arrays (chunks).
///
/// Ascending or descending IDs fill the chunks completely, whereas they leave half of each node of a B-tree empty. The
/// newest chunk, and an ID in a chunk without gaps, are found without a search.
pub struct IdMap<K, V> {
    /// Lowest ID that belongs into each chunk, ascending. The first one is 0.
    starts: Vec<u64>,
    chunks: Vec<Chunk<K, V>>,
    len: usize,
    /// Number of times that a chunk became empty since empty chunks were last removed.
    emptied: usize,
}

type Chunk<K, V> = VecDeque<(K, V)>;

/// Iterator over the entries of an [`IdMap`], in ascending order.
type Iter<'a, K, V> = Map<Flatten<slice::Iter<'a, Chunk<K, V>>>, fn(&'a (K, V)) -> (&'a K, &'a V)>;

impl<K: Id, V> IdMap<K, V> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether an ID has a value.
    pub fn contains_key(&self, id: &K) -> bool {
        self.get(id).is_some()
    }

    /// Returns the value of an ID.
    #[inline]
    pub fn get(&self, id: &K) -> Option<&V> {
        let chunk = self.chunks.get(self.chunk_of(id.to_u64()))?;
        let at = search(chunk, id.to_u64()).ok()?;
        Some(&chunk[at].1)
    }

    /// Returns the value of an ID for a change.
    #[inline]
    pub fn get_mut(&mut self, id: &K) -> Option<&mut V> {
        let index = self.chunk_of(id.to_u64());
        let chunk = self.chunks.get_mut(index)?;
        let at = search(chunk, id.to_u64()).ok()?;
        Some(&mut chunk[at].1)
    }

    /// Returns the value of an ID, after adding the result of `new` if it has none.
    #[inline]
    pub fn get_or_insert_with(&mut self, id: K, new: impl FnOnce() -> V) -> &mut V {
        if self.chunks.is_empty() {
            self.starts.push(0);
            self.chunks.push(Chunk::new());
        }
        loop {
            let index = self.chunk_of(id.to_u64());
            let chunk = &mut self.chunks[index];
            let at = match search(chunk, id.to_u64()) {
                Ok(at) => at,
                Err(at) if chunk.len() == MAX_CHUNK_ENTRIES => {
                    self.split(index, at);
                    continue;
                }
                Err(at) => {
                    if at == chunk.len() {
                        chunk.push_back((id, new()));
                    } else {
                        chunk.insert(at, (id, new()));
                    }
                    self.len += 1;
                    at
                }
            };
            return &mut self.chunks[index][at].1;
        }
    }

    /// Sets the value of an ID.
    pub fn insert(&mut self, id: K, value: V) {
        match self.get_mut(&id) {
            Some(known) => *known = value,
            None => {
                self.get_or_insert_with(id, || value);
            }
        }
    }

    /// Removes an ID, and returns its value.
    pub fn remove(&mut self, id: &K) -> Option<V> {
        self.remove_if(id, |_| true)
    }

    /// Removes an ID if `is_removed` accepts its value, and returns the value.
    #[inline]
    pub fn remove_if(&mut self, id: &K, is_removed: impl FnOnce(&V) -> bool) -> Option<V> {
        let index = self.chunk_of(id.to_u64());
        let chunk = self.chunks.get_mut(index)?;
        let at = search(chunk, id.to_u64()).ok()?;
        if !is_removed(&chunk[at].1) {
            return None;
        }
        let (_, value) = match at {
            0 => chunk.pop_front()?,
            _ => chunk.remove(at)?,
        };
        self.len -= 1;
        // The last chunk keeps its memory for the next IDs.
        if index + 1 < self.chunks.len() {
            self.shrink(index);
        }
        Some(value)
    }

    /// Removes the entries for which `is_kept` returns `false`.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&K, &V) -> bool) {
        for chunk in &mut self.chunks {
            chunk.retain(|(id, value)| is_kept(id, value));
            release_spare_capacity(chunk);
        }
        self.len = self.chunks.iter().map(VecDeque::len).sum();
        self.remove_empty_chunks();
    }

    /// Returns all entries in ascending order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        self.into_iter()
    }

    /// Returns all IDs in ascending order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.chunks.iter().flatten().map(|(id, _)| id)
    }

    /// Returns all values in the order of their IDs.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.chunks.iter().flatten().map(|(_, value)| value)
    }

    /// Returns the entries in a range of IDs, in ascending order.
    pub fn range(&self, range: impl RangeBounds<K>) -> impl Iterator<Item = (&K, &V)> {
        let start = range.start_bound().map(|id| id.to_u64());
        let end = range.end_bound().map(|id| id.to_u64());
        let first = match start {
            Bound::Included(id) | Bound::Excluded(id) => self.chunk_of(id),
            Bound::Unbounded => 0,
        };
        let entries = self.chunks[first..].iter().flatten();
        entries
            .skip_while(move |(id, _)| !(start, Bound::<u64>::Unbounded).contains(&id.to_u64()))
            .take_while(move |(id, _)| (start, end).contains(&id.to_u64()))
            .map(|(id, value)| (id, value))
    }

    /// Returns the index of the chunk into which an ID belongs, or 0 if there are no chunks.
    #[inline]
    fn chunk_of(&self, id: u64) -> usize {
        match self.starts.split_last() {
            Some((last, earlier)) if id < *last => {
                earlier.partition_point(|start| *start <= id) - 1
            }
            Some((_, earlier)) => earlier.len(),
            None => 0,
        }
    }

    /// Splits a full chunk that needs room at the position `at`.
    #[cold]
    fn split(&mut self, index: usize, at: usize) {
        let lower = &mut self.chunks[index];
        // An ID at either end is usually followed by its neighbours. They get an empty chunk that covers the whole gap.
        let cut = match at {
            0 | MAX_CHUNK_ENTRIES => at,
            _ => MAX_CHUNK_ENTRIES / 2,
        };
        let start = match lower.get(cut) {
            Some((first, _)) => first.to_u64(),
            None => lower[cut - 1].0.to_u64() + 1,
        };
        let upper = lower.split_off(cut);
        release_spare_capacity(lower);
        self.starts.insert(index + 1, start);
        self.chunks.insert(index + 1, upper);
    }

    /// Frees memory after a chunk has lost an entry. Empty chunks are removed together, because that moves all others.
    fn shrink(&mut self, index: usize) {
        let chunk = &mut self.chunks[index];
        release_spare_capacity(chunk);
        if chunk.is_empty() {
            self.emptied += 1;
            if 2 * self.emptied >= self.chunks.len() {
                self.remove_empty_chunks();
            }
        }
    }

    #[cold]
    fn remove_empty_chunks(&mut self) {
        self.emptied = 0;
        self.chunks.retain(|chunk| !chunk.is_empty());
        self.chunks.shrink_to_fit();
        self.starts = Vec::from_iter(self.chunks.iter().map(|chunk| chunk[0].0.to_u64()));
        if let Some(first) = self.starts.first_mut() {
            *first = 0;
        }
    }
}

impl<K, V> Default for IdMap<K, V> {
    fn default() -> Self {
        IdMap {
            starts: Vec::new(),
            chunks: Vec::new(),
            len: 0,
            emptied: 0,
        }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for IdMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Id, V> Index<&K> for IdMap<K, V> {
    type Output = V;

    /// # Panics
    /// If the ID has no value.
    fn index(&self, id: &K) -> &V {
        self.get(id).expect("the caller knows that the ID exists")
    }
}

impl<'a, K, V> IntoIterator for &'a IdMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        let split: fn(&'a (K, V)) -> (&'a K, &'a V) = |(id, value)| (id, value);
        self.chunks.iter().flatten().map(split)
    }
}

impl<K, V> IntoIterator for IdMap<K, V> {
    type Item = (K, V);
    type IntoIter = Flatten<vec::IntoIter<Chunk<K, V>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}

/// Returns the position of an ID in a chunk, or else the position at which it belongs.
#[inline]
fn search<K: Id, V>(chunk: &Chunk<K, V>, id: u64) -> Result<usize, usize> {
    let distance = chunk
        .front()
        .and_then(|(first, _)| id.checked_sub(first.to_u64()));
    let Some(distance) = distance else {
        return Err(0);
    };
    // The ID can't be further back than its distance from the first one.
    let at = distance.min(chunk.len() as u64 - 1) as usize;
    let found = chunk[at].0.to_u64();
    if found == id {
        return Ok(at);
    }
    if found < id {
        return Err(at + 1);
    }
    chunk.binary_search_by_key(&id, |(other, _)| other.to_u64())
}

/// Moves the entries of a chunk that is at most half full into a new allocation. After `shrink_to_fit`, mimalloc would
/// keep a block of up to twice the size.
fn release_spare_capacity<K, V>(chunk: &mut Chunk<K, V>) {
    if 2 * chunk.len() <= chunk.capacity() {
        let mut exact = Chunk::with_capacity(chunk.len());
        exact.append(chunk);
        *chunk = exact;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const IDS: u64 = 3001;

    fn assert_equal(map: &IdMap<SessionId, u64>, model: &BTreeMap<SessionId, u64>) {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().eq(model.iter()));
        assert!(map.keys().rev().eq(model.keys().rev()));
        for id in (0..=IDS).map(SessionId::from_u64) {
            assert_eq!(map.get(&id), model.get(&id));
        }
        for number in (0..=IDS).step_by(97) {
            let id = SessionId::from_u64(number);
            assert!(map.range(id..).take(2).eq(model.range(id..).take(2)));
            let range = (
                Bound::Excluded(id),
                Bound::Included(SessionId::from_u64(number + 300)),
            );
            assert!(map.range(range).eq(model.range(range)));
        }
    }

    #[test]
    fn the_map_matches_a_tree_while_chunks_are_split_and_emptied() {
        let mut map = IdMap::<SessionId, u64>::default();
        let mut model = BTreeMap::<SessionId, u64>::new();
        // `IDS` is a prime, so each stride visits all IDs. The stride `IDS - 1` descends.
        for stride in [1, IDS - 1, 7, 1000] {
            for (stride, inserts) in [(stride, true), (13, true), (stride, false)] {
                for step in 0..IDS {
                    let id = SessionId::from_u64(step * stride % IDS);
                    if inserts {
                        map.insert(id, step);
                        model.insert(id, step);
                    } else {
                        assert_eq!(map.remove_if(&id, |_| false), None);
                        assert_eq!(map.remove(&id), model.remove(&id));
                        assert_eq!(map.remove(&id), None);
                    }
                    if step.is_multiple_of(1000) {
                        assert_equal(&map, &model);
                    }
                }
            }
            assert!(map.is_empty() && map.chunks.len() <= 2);
        }
    }

    #[test]
    fn runs_of_ids_fill_their_chunks() {
        let mut map = IdMap::<SessionId, u64>::default();
        let run = 4 * MAX_CHUNK_ENTRIES as u64;
        for number in (0..run).chain((run..2 * run).rev()) {
            map.insert(SessionId::from_u64(3 * number), number);
        }
        assert_eq!(map.chunks.len(), 8);
        map.retain(|_, number| *number >= run && number.is_multiple_of(2));
        assert!(map.values().copied().eq((run..2 * run).step_by(2)));
        assert_eq!(
            map.chunks.iter().map(VecDeque::capacity).sum::<usize>(),
            map.len()
        );
    }
}

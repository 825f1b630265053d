//! Ordered storage of values that contain their own topic name.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Separates topic levels in keys, instead of `/`. Topic names can't contain U+0000 \[MQTT-4.7.3-2\]. Since it is the
/// smallest character, comparing keys as strings orders them by level.
pub(super) const SEPARATOR: char = '\0';

/// Number of values at which a chunk is split.
const MAX_VALUES: usize = 64;
/// Number of values by which the capacity of a full chunk grows.
const GROWTH_VALUES: usize = 8;
/// Number of bytes of a name and a key that are tested for equality at once.
const BLOCK_BYTES: usize = 16;
/// Upper bound of the last chunk. It is greater than all keys, because UTF-8 doesn't use this byte.
const LAST_BOUND: &[u8] = &[u8::MAX];

/// Value of a [`NameTree`](crate::NameTree). It contains its topic name, so that the tree needs no copy.
pub trait Named {
    /// Returns the topic name. It must be valid, and must not change while the value is in a tree.
    fn name(&self) -> &str;

    /// Returns the bytes of the topic name. Override this method if it can be faster than [`Named::name`].
    fn name_bytes(&self) -> &[u8] {
        self.name().as_bytes()
    }
}

/// Values in the order of their [keys](key), in short arrays. Only one key is stored for each array.
///
/// Small chunks aren't merged: a chunk with one value costs about as much as an entry of a map with its own key.
#[derive(Debug, Clone)]
pub(super) struct Chunks<V> {
    /// Sorted values by their inclusive upper bound. A value is in the first chunk whose bound isn't less than its key.
    /// The chunk with [`LAST_BOUND`] always exists, and is the only one that may be empty. Each other bound is the key of
    /// the last value in its chunk.
    chunks: BTreeMap<Box<[u8]>, Vec<V>>,
    len: usize,
}

impl<V: Named> Chunks<V> {
    pub fn new() -> Self {
        Chunks {
            chunks: BTreeMap::from([(LAST_BOUND.into(), Vec::new())]),
            len: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &str) -> Option<&V> {
        let (_, chunk) = self.chunks.range::<[u8], _>(bounds_from(key)).next()?;
        chunk.get(search(chunk, key).ok()?)
    }

    /// Returns the values whose keys aren't less than `key`, in order.
    pub fn starting_at<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a V> + use<'a, V> {
        let mut chunks = self.chunks.range::<[u8], _>(bounds_from(key));
        let first: &[V] = match chunks.next() {
            Some((_, chunk)) => chunk,
            None => &[],
        };
        let (Ok(start) | Err(start)) = search(first, key);
        let later = chunks.flat_map(|(_, chunk)| chunk);
        first[start..].iter().chain(later)
    }

    /// Sets the value of `key` to the result of `next`, unless that is `None`. Returns the value that was replaced.
    pub fn update(&mut self, key: &str, next: impl FnOnce(Option<&V>) -> Option<V>) -> Option<V> {
        let (_, chunk) = self.chunks.range_mut::<[u8], _>(bounds_from(key)).next()?;
        let position = search(chunk, key);
        let value = next(position.ok().map(|at| &chunk[at]))?;
        debug_assert!(
            compare(&value, key).is_eq(),
            "a value is stored under its own name"
        );
        let at = match position {
            Ok(at) => return Some(std::mem::replace(&mut chunk[at], value)),
            Err(at) => at,
        };
        if chunk.len() == chunk.capacity() {
            chunk.reserve_exact(GROWTH_VALUES);
        }
        chunk.insert(at, value);
        self.len += 1;
        if chunk.len() == MAX_VALUES {
            let lower: Vec<V> = chunk.drain(..MAX_VALUES / 2).collect();
            release_spare_capacity(chunk);
            self.insert_chunk(lower);
        }
        None
    }

    pub fn remove(&mut self, key: &str) -> Option<V> {
        let (bound, chunk) = self.chunks.range_mut::<[u8], _>(bounds_from(key)).next()?;
        let at = search(chunk, key).ok()?;
        let removed = chunk.remove(at);
        self.len -= 1;
        if chunk.capacity() - chunk.len() > GROWTH_VALUES {
            release_spare_capacity(chunk);
        }
        // The bound would keep a copy of the removed name, which no quota counts.
        if **bound == *key.as_bytes() {
            let rest = std::mem::take(chunk);
            self.chunks.remove(key.as_bytes());
            self.insert_chunk(rest);
        }
        Some(removed)
    }

    /// Adds a chunk with the key of its last value as the bound, unless it is empty.
    fn insert_chunk(&mut self, chunk: Vec<V>) {
        if let Some(last) = chunk.last() {
            let bound = key(last.name());
            self.chunks.insert(bound.as_bytes().into(), chunk);
        }
    }
}

/// Returns the key of a topic name, which contains [`SEPARATOR`] instead of `/`.
pub(super) fn key(name: &str) -> String {
    name.replace('/', SEPARATOR.encode_utf8(&mut [0]))
}

/// Returns the [key](key()) of a topic name, and stores it in `buffer` to avoid an allocation.
pub(super) fn key_in<'b>(name: &str, buffer: &'b mut Vec<u8>) -> &'b str {
    buffer.clear();
    buffer.extend(name.bytes().map(key_byte));
    std::str::from_utf8(buffer).expect("one ASCII character has replaced another")
}

/// Compares the key of a value with `key`, without an allocation.
fn compare(value: &impl Named, key: &str) -> Ordering {
    let name = value.name_bytes();
    let key = key.as_bytes();
    // Neighbouring names often have a long common prefix.
    let (name_blocks, _) = name.as_chunks::<BLOCK_BYTES>();
    let (key_blocks, _) = key.as_chunks::<BLOCK_BYTES>();
    let blocks = name_blocks.iter().zip(key_blocks);
    let equal = blocks.take_while(|&(own, other)| own.map(key_byte) == *other);
    let start = equal.count() * BLOCK_BYTES;
    let own_rest = name[start..].iter().copied().map(key_byte);
    own_rest.cmp(key[start..].iter().copied())
}

/// Compares two topic names level by level, which is the order of a [`NameTree`](crate::NameTree).
pub fn compare_names(first: &[u8], second: &[u8]) -> Ordering {
    let first = first.iter().copied().map(key_byte);
    first.cmp(second.iter().copied().map(key_byte))
}

/// Returns the byte that a key has for a byte of a topic name.
fn key_byte(byte: u8) -> u8 {
    if byte == b'/' { SEPARATOR as u8 } else { byte }
}

/// Returns the range of upper bounds that starts with the chunk for `key`.
fn bounds_from(key: &str) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(key.as_bytes()), Bound::Unbounded)
}

fn search<V: Named>(chunk: &[V], key: &str) -> Result<usize, usize> {
    chunk.binary_search_by(|value| compare(value, key))
}

/// Moves the values into a new allocation. After `shrink_to_fit`, mimalloc would keep a block of up to twice the size.
fn release_spare_capacity<V>(chunk: &mut Vec<V>) {
    let mut exact = Vec::with_capacity(chunk.len());
    exact.append(chunk);
    *chunk = exact;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, PartialEq)]
    struct Value(String, usize);

    impl Named for Value {
        fn name(&self) -> &str {
            &self.0
        }
    }

    const NAMES: usize = 1000;

    /// Returns different names for all numbers below [`NAMES`]. The space is less than `/`, but greater than the separator.
    fn name(number: usize) -> String {
        let separator = ["/", " ", "ü", "//"][number % 4];
        format!("{}{separator}{number}", number % 7)
    }

    fn assert_equal(chunks: &Chunks<Value>, model: &BTreeMap<String, Value>) {
        assert_eq!(chunks.len(), model.len());
        assert!(chunks.starting_at("").eq(model.values()));
        for number in 0..NAMES {
            let key = key(&name(number));
            assert_eq!(chunks.get(&key), model.get(&key));
            let expected = model.range(key.clone()..).map(|(_, value)| value);
            assert!(chunks.starting_at(&key).take(2).eq(expected.take(2)));
        }
        for (bound, chunk) in &chunks.chunks {
            if **bound != *LAST_BOUND {
                let last = chunk.last().expect("only the last chunk may be empty");
                assert_eq!(**bound, *key(last.name()).as_bytes());
            }
            assert!(chunk.len() < MAX_VALUES);
            assert!(chunk.capacity() - chunk.len() <= GROWTH_VALUES);
        }
    }

    #[test]
    fn chunks_match_a_map_while_they_are_split_and_emptied() {
        let mut chunks = Chunks::<Value>::new();
        let mut model = BTreeMap::<String, Value>::new();
        // Each stride has no common divisor with `NAMES`, so each pass visits all names.
        for (stride, inserts) in [(1, true), (7, true), (13, false), (999, true), (1, false)] {
            for step in 0..NAMES {
                let value = Value(name(step * stride % NAMES), stride);
                let key = key(value.name());
                assert_eq!(chunks.update(&key, |_| None), None);
                if inserts {
                    let replaced = chunks.update(&key, |earlier| {
                        assert_eq!(earlier, model.get(&key));
                        Some(value.clone())
                    });
                    assert_eq!(replaced, model.insert(key, value));
                } else {
                    assert_eq!(chunks.remove(&key), model.remove(&key));
                    assert_eq!(chunks.remove(&key), None);
                }
                if step % 200 == 190 {
                    assert_equal(&chunks, &model);
                }
            }
            assert_equal(&chunks, &model);
            assert!(chunks.chunks.len() <= 1 + model.len() / (MAX_VALUES / 2));
        }
    }

    #[test]
    fn names_with_a_common_prefix_compare_like_their_keys() {
        let mut names = Vec::new();
        for length in 0..3 * BLOCK_BYTES {
            let prefix: String = "ab/".chars().cycle().take(length).collect();
            for rest in [
                "",
                "/",
                " ",
                "ü",
                "/long/enough/for/a/block",
                " long/enough/for/a/block",
            ] {
                names.push(format!("{prefix}{rest}"));
            }
        }
        let keys: Vec<String> = names.iter().map(|name| key(name)).collect();
        let mut buffer = Vec::new();
        for (name, own_key) in names.iter().zip(&keys) {
            assert_eq!(key_in(name, &mut buffer), own_key.as_str());
            let value = Value(name.clone(), 0);
            for (other_name, other) in names.iter().zip(&keys) {
                let order = own_key.cmp(other);
                assert_eq!(compare(&value, other), order);
                assert_eq!(compare_names(name.as_bytes(), other_name.as_bytes()), order);
            }
        }
    }
}

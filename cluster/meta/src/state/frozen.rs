//! Tables that never change and contain no pointers, so that several processes can map the same bytes.
//!
//! All these processes run the same program file, so the format has no version.

use std::io::{self, Write};

use bytes::{Buf, Bytes};

use crate::ids::{ClientHash, Generation, StoreId};
use crate::state::filter_table::{Key, OwnedKey};
use crate::wire::DecodeError;

const TRUNCATED: DecodeError = DecodeError("truncated image of the tables");

/// Size of a session: the hash of the client ID, the store, and the generation.
const SESSION_BYTES: usize = 16 + 2 + 8;
/// Size of a filter without its text: the hash, the end of the text, and the QoS.
const FILTER_BYTES: usize = 8 + 7 + 1;

/// Locations of sessions, in ascending order of the client hashes.
#[derive(Clone, Default)]
pub(crate) struct FrozenSessions {
    rows: Bytes,
}

/// Topic filters with their QoS, in ascending order of their keys.
#[derive(Clone, Default)]
pub(crate) struct FrozenFilters {
    rows: Bytes,
    /// Filters in the order of `rows`, without separators.
    text: Bytes,
}

impl FrozenSessions {
    /// Writes `count` sessions in ascending order for [`FrozenSessions::take`].
    pub fn write(
        count: usize,
        sessions: impl Iterator<Item = (ClientHash, StoreId, Generation)>,
        out: &mut impl Write,
    ) -> io::Result<()> {
        write_length(count * SESSION_BYTES, out)?;
        for (client, store, generation) in sessions {
            out.write_all(&client.0)?;
            out.write_all(&store.get().to_le_bytes())?;
            out.write_all(&generation.0.to_le_bytes())?;
        }
        Ok(())
    }

    /// Takes a table from the start of `image`, without copying it.
    pub fn take(image: &mut Bytes) -> Result<Self, DecodeError> {
        let rows = take_part(image)?;
        Ok(FrozenSessions { rows })
    }

    /// Returns whether both tables are the same memory, or empty.
    pub fn is_same(&self, other: &Self) -> bool {
        is_same(&self.rows, &other.rows)
    }

    pub fn len(&self) -> usize {
        self.rows().len()
    }

    /// Returns the position of a client's session.
    pub fn find(&self, client: ClientHash) -> Option<usize> {
        let compare = |row: &[u8; SESSION_BYTES]| row[..16].cmp(&client.0);
        self.rows().binary_search_by(compare).ok()
    }

    pub fn row(&self, position: usize) -> (ClientHash, StoreId, Generation) {
        let mut row = &self.rows()[position][..];
        let mut client = ClientHash([0; 16]);
        row.copy_to_slice(&mut client.0);
        let store = StoreId::new(row.get_u16_le()).expect("`write` has written a store ID");
        (client, store, Generation(row.get_u64_le()))
    }

    fn rows(&self) -> &[[u8; SESSION_BYTES]] {
        self.rows.as_chunks().0
    }
}

impl FrozenFilters {
    /// Writes `count` filters for [`FrozenFilters::take`]. `filters` returns them in ascending order at each call.
    pub fn write<'a, I: Iterator<Item = (Key<'a>, u8)>>(
        count: usize,
        filters: impl Fn() -> I,
        out: &mut impl Write,
    ) -> io::Result<()> {
        write_length(count * FILTER_BYTES, out)?;
        let mut end = 0;
        for (key, qos) in filters() {
            end += key.filter.len();
            out.write_all(&key.hash.to_le_bytes())?;
            out.write_all(&(end as u64).to_le_bytes()[..7])?;
            out.write_all(&[qos])?;
        }
        write_length(end, out)?;
        filters().try_for_each(|(key, _)| out.write_all(key.filter.as_bytes()))
    }

    /// Takes a table from the start of `image`, without copying it.
    pub fn take(image: &mut Bytes) -> Result<Self, DecodeError> {
        let rows = take_part(image)?;
        let text = take_part(image)?;
        Ok(FrozenFilters { rows, text })
    }

    /// Returns whether both tables are the same memory, or empty.
    pub fn is_same(&self, other: &Self) -> bool {
        is_same(&self.rows, &other.rows)
    }

    pub fn get(&self, key: Key<'_>) -> Option<u8> {
        let rows = self.rows();
        let first = rows.partition_point(|row| (&row[..]).get_u64_le() < key.hash);
        let later = (first..rows.len()).map(|position| self.row(position));
        let mut same_hash = later.take_while(|(other, _)| other.hash == key.hash);
        same_hash.find_map(|(other, qos)| (other == key).then_some(qos))
    }

    pub fn iter(&self) -> impl Iterator<Item = (Key<'_>, u8)> {
        (0..self.rows().len()).map(|position| self.row(position))
    }

    pub fn into_rows(self) -> impl Iterator<Item = (OwnedKey, u8)> {
        (0..self.rows().len()).map(move |position| {
            let (key, qos) = self.row(position);
            (key.into_owned(), qos)
        })
    }

    fn row(&self, position: usize) -> (Key<'_>, u8) {
        let rows = self.rows();
        let end_of = |position: usize| (&rows[position][8..]).get_uint_le(7) as usize;
        let start = position.checked_sub(1).map_or(0, end_of);
        let filter = str::from_utf8(&self.text[start..end_of(position)]);
        let key = Key {
            hash: (&rows[position][..]).get_u64_le(),
            filter: filter.expect("`write` has written a string"),
        };
        (key, rows[position][FILTER_BYTES - 1])
    }

    fn rows(&self) -> &[[u8; FILTER_BYTES]] {
        self.rows.as_chunks().0
    }
}

fn write_length(bytes: usize, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&(bytes as u64).to_le_bytes())
}

fn take_part(image: &mut Bytes) -> Result<Bytes, DecodeError> {
    let length = image.try_get_u64_le().map_err(|_| TRUNCATED)?;
    match usize::try_from(length) {
        // An empty table must not keep the image alive.
        Ok(0) => Ok(Bytes::new()),
        Ok(length) if length <= image.len() => Ok(image.split_to(length)),
        _ => Err(TRUNCATED),
    }
}

fn is_same(one: &[u8], other: &[u8]) -> bool {
    std::ptr::eq(one, other) || (one.is_empty() && other.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_with_the_same_hash_are_told_apart() {
        let key = |hash, filter| Key { hash, filter };
        let rows = [(key(1, ""), 0), (key(5, "a"), 1), (key(5, "é"), 2)];
        let mut image = Vec::new();
        FrozenFilters::write(rows.len(), || rows.into_iter(), &mut image).unwrap();
        let filters = FrozenFilters::take(&mut image.into()).unwrap();
        assert!(filters.iter().eq(rows));
        for (key, qos) in rows {
            assert_eq!(filters.get(key), Some(qos));
        }
        for missing in [key(0, ""), key(1, "a"), key(5, "b"), key(6, "é")] {
            assert_eq!(filters.get(missing), None);
        }
    }
}

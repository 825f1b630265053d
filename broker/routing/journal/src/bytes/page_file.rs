//! Format of the files that contain pages.
//!
//! ```text
//! file    = message* (list groups?)*
//! message = crc:u32 provenance stamp publisher flags expiry topic properties payload
//! list    = crc:u32 (offset length options)*
//! groups  = crc:u32 identifier:u32*
//! ```
//!
//! A list names the messages of one [`Page`] by their positions, so pages of several sessions can share a message. Each
//! `crc` is the CRC-32 of the rest of its block, little endian. The other fields are encoded as in changes.
//!
//! `groups` names the shared subscription of each entry with the option [`HAS_GROUP`].

use std::num::NonZeroU32;
use std::ops::Range;

use dunlin_session::Message;
use foldhash::fast::RandomState;
use hashbrown::HashMap;

use super::flipped_bit::correct_bit;
use super::number::{RecordError, RecordReader, put_bytes, put_number};
use super::parts::{put_entry, put_message, read_content, read_entry};
use crate::{MessageSource, Page, PageEntry, QueueEntry};

const CHECKSUM_BYTES: usize = 4;
/// Flag in the first byte of an entry's options: the block after the list names the entry's shared subscription.
const HAS_GROUP: u8 = 16;
const GROUP_BYTES: usize = 4;

/// Position of each message of a page in the file, and the options of its delivery.
type List = Vec<(Range<u32>, QueueEntry)>;

/// Encodes the pages of one file. The caller must keep the file below 4 GiB.
#[derive(Default)]
pub struct PageFileWriter {
    /// The encoded messages.
    messages: Vec<u8>,
    /// The encoded message list of each page, with the offset, length and delivery options of each of its messages.
    lists: Vec<u8>,
    /// Maps each message to its index in `slots`.
    known: HashMap<MessageSource, u32, RandomState>,
    slots: Vec<Slot>,
    /// The pages with the slots of their messages. Their offsets refer to `lists`.
    pages: Vec<(Page, Vec<u32>)>,
}

/// Position of a message in the file, and the number of entries that refer to it.
struct Slot {
    offset: u32,
    length: u32,
    users: u32,
}

impl PageFileWriter {
    /// Returns the current size of the file.
    pub fn bytes(&self) -> usize {
        self.messages.len() + self.lists.len()
    }

    /// Adds a page, and returns its index in the result of [`PageFileWriter::finish`].
    pub fn add(&mut self, entries: &[PageEntry]) -> usize {
        debug_assert!(!entries.is_empty(), "a page needs a message");
        let start = begin_block(&mut self.lists);
        let mut slots = Vec::with_capacity(entries.len());
        for entry in entries {
            let index = self.slot_of(entry);
            let slot = &mut self.slots[index as usize];
            slot.users += 1;
            put_number(&mut self.lists, slot.offset.into());
            put_number(&mut self.lists, slot.length.into());
            let flags_at = self.lists.len();
            put_entry(&mut self.lists, &entry.entry);
            if entry.entry.group.is_some() {
                self.lists[flags_at] |= HAS_GROUP;
            }
            slots.push(index);
        }
        let (offset, length) = end_block(&mut self.lists, start);
        self.add_groups(entries);
        let page = Page {
            offset,
            length,
            file_bytes: (self.lists.len() - start) as u32,
            ..Page::of(entries)
        };
        self.pages.push((page, slots));
        self.pages.len() - 1
    }

    fn add_groups(&mut self, entries: &[PageEntry]) {
        let mut groups = entries
            .iter()
            .filter_map(|paged| paged.entry.group)
            .peekable();
        if groups.peek().is_none() {
            return;
        }
        let start = begin_block(&mut self.lists);
        for group in groups {
            self.lists.extend(group.get().to_le_bytes());
        }
        end_block(&mut self.lists, start);
    }

    fn slot_of(&mut self, entry: &PageEntry) -> u32 {
        *self.known.entry(entry.source).or_insert_with(|| {
            let out = &mut self.messages;
            let start = begin_block(out);
            put_bytes(out, entry.message.provenance());
            put_number(out, entry.message.stamp());
            put_message(out, &entry.message);
            let (offset, length) = end_block(out, start);
            self.slots.push(Slot {
                offset,
                length,
                users: 0,
            });
            self.slots.len() as u32 - 1
        })
    }

    /// Passes the content of the file to `store`, which returns the file's number. Returns the pages.
    pub fn finish(mut self, store: impl FnOnce(&[u8]) -> u64) -> Vec<Page> {
        debug_assert!(u32::try_from(self.bytes()).is_ok(), "offsets have 32 bits");
        let lists_at = self.messages.len() as u32;
        self.messages.extend_from_slice(&self.lists);
        let file = store(&self.messages);
        let share = |index: &u32| {
            let slot = &self.slots[*index as usize];
            slot.length.div_ceil(slot.users)
        };
        let complete = |(page, slots): &(Page, Vec<u32>)| Page {
            file,
            offset: lists_at + page.offset,
            file_bytes: page.file_bytes + slots.iter().map(share).sum::<u32>(),
            ..page.clone()
        };
        self.pages.iter().map(complete).collect()
    }
}

impl Page {
    /// Returns the messages of the page, with `None` for each damaged one. `read` fills a buffer with the content of
    /// the file from an offset. It leaves zeros for missing bytes.
    ///
    /// # Errors
    /// `read` has failed.
    pub fn read<E>(
        &self,
        mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<Vec<Option<PageEntry>>, E> {
        let mut is_corrected = false;
        let list = self.read_list(|offset, length| {
            let mut block = vec![0; length];
            read(offset, &mut block)?;
            if verify_block(&block).is_err() && correct_bit(&mut block) {
                is_corrected = true;
            }
            Ok(block)
        })?;
        let mut bytes = Vec::new();
        let mut scratch = Vec::new();
        let mut entries = Vec::with_capacity(self.messages as usize);
        // Messages that follow each other in the file are read together.
        for run in list.chunk_by(|(one, _), (next, _)| one.end == next.start) {
            let start = run[0].0.start;
            let end = run[run.len() - 1].0.end;
            bytes.clear();
            bytes.resize((end - start) as usize, 0);
            read(start.into(), &mut bytes)?;
            for (place, entry) in run {
                let block = &bytes[(place.start - start) as usize..(place.end - start) as usize];
                let message = read_message(block, &mut scratch).ok();
                entries.push(message.map(|message| PageEntry {
                    message,
                    entry: entry.clone(),
                    source: MessageSource::File {
                        file: self.file,
                        offset: place.start,
                    },
                }));
            }
        }
        // `is_corrected` means that the page's list of messages had a wrong checksum, which flipping one bit has fixed.
        // Other damage can look like a single flipped bit, so such a list is only used if all of its messages have
        // valid checksums.
        if is_corrected
            && (entries.len() != self.messages as usize || entries.iter().any(Option::is_none))
        {
            entries.clear();
        }
        entries.resize(self.messages as usize, None);
        Ok(entries)
    }

    /// Returns the page's list, which is empty if it is damaged. `read_block` returns the bytes with an offset and a
    /// length.
    fn read_list<E>(
        &self,
        mut read_block: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
    ) -> Result<List, E> {
        let block = read_block(self.offset.into(), self.length as usize)?;
        let (mut list, with_group) = self.decode_list(&block).unwrap_or_default();
        if !with_group.is_empty() {
            let offset = u64::from(self.offset) + u64::from(self.length);
            let block = read_block(offset, CHECKSUM_BYTES + with_group.len() * GROUP_BYTES)?;
            let Ok(RecordReader(groups)) = verify_block(&block) else {
                return Ok(List::new());
            };
            let (groups, _) = groups.as_chunks::<GROUP_BYTES>();
            for (index, group) in with_group.into_iter().zip(groups) {
                let (_, entry) = &mut list[index];
                entry.group = NonZeroU32::new(u32::from_le_bytes(*group));
            }
        }
        let selected = list
            .into_iter()
            .enumerate()
            .filter(|(index, _)| self.has_entry(*index));
        Ok(selected.map(|(_, entry)| entry).collect())
    }

    /// Returns all entries in a list, and the indexes of those with [`HAS_GROUP`].
    fn decode_list(&self, block: &[u8]) -> Result<(List, Vec<usize>), RecordError> {
        let mut reader = verify_block(block)?;
        let mut list = List::new();
        let mut with_group = Vec::new();
        while !reader.is_empty() {
            let start: u32 = reader.number_as()?;
            let end = start.checked_add(reader.number_as()?);
            let end = end.filter(|end| *end <= self.offset);
            let end = end.ok_or(RecordError("message is outside the file"))?;
            if reader.0.first().is_some_and(|flags| flags & HAS_GROUP != 0) {
                with_group.push(list.len());
            }
            list.push((start..end, read_entry(&mut reader)?));
        }
        Ok((list, with_group))
    }
}

fn read_message(block: &[u8], scratch: &mut Vec<u8>) -> Result<Message, RecordError> {
    let mut reader = verify_block(block)?;
    let provenance = reader.bytes()?;
    let stamp = reader.number()?;
    let message = read_content(&mut reader, provenance, scratch)?;
    message.set_stamp(stamp);
    Ok(message)
}

/// Leaves room for a checksum, and returns its position.
fn begin_block(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; CHECKSUM_BYTES]);
    out.len() - CHECKSUM_BYTES
}

/// Fills in the checksum of the last block, and returns the block's offset and length.
fn end_block(out: &mut [u8], start: usize) -> (u32, u32) {
    let (checksum, content) = out[start..].split_at_mut(CHECKSUM_BYTES);
    checksum.copy_from_slice(&crc32fast::hash(content).to_le_bytes());
    (start as u32, (out.len() - start) as u32)
}

/// Returns the content of a block if its checksum is right.
fn verify_block(block: &[u8]) -> Result<RecordReader<'_>, RecordError> {
    match block.split_first_chunk() {
        Some((checksum, content)) if u32::from_le_bytes(*checksum) == crc32fast::hash(content) => {
            Ok(RecordReader(content))
        }
        _ => Err(RecordError("wrong checksum")),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use dunlin_codec::Qos;
    use dunlin_session::{Identifiers, MessageId, MessageParts, SessionId};
    use dunlin_time::WallTime;

    use super::*;
    use crate::DeliveryState;

    fn entry(number: u8) -> PageEntry {
        let parts = MessageParts {
            publisher: SessionId::new(0, 3),
            qos: Qos::ExactlyOnce,
            retain: false,
            expires: Some(WallTime(number.into())),
            topic: "t",
            forwarded: &[],
            provenance: &[],
            payload: &[number],
        };
        PageEntry {
            message: Message::new(parts, &mut Vec::new()),
            entry: QueueEntry {
                message: None,
                identifiers: Identifiers::None,
                state: DeliveryState::Pending,
                qos: Qos::AtLeastOnce,
                retain: false,
                group: None,
            },
            source: MessageSource::Log(MessageId::from_u64(number.into()).unwrap()),
        }
    }

    /// Returns a file with two pages that share the message 2.
    fn file() -> (Vec<u8>, Vec<Page>) {
        let (mut writer, mut bytes) = (PageFileWriter::default(), Vec::new());
        writer.add(&[entry(1), entry(2)]);
        writer.add(&[entry(3), entry(2)]);
        let pages = writer.finish(|content| {
            bytes = content.to_vec();
            7
        });
        (bytes, pages)
    }

    fn content(file: &[u8], page: &Page) -> Vec<Option<PageEntry>> {
        let Ok(entries) = page.read(|offset, into| {
            into.copy_from_slice(&file[offset as usize..][..into.len()]);
            Ok::<_, Infallible>(())
        });
        entries
    }

    fn payloads(file: &[u8], page: &Page) -> Vec<Option<u8>> {
        let payload = |entry: Option<PageEntry>| Some(entry?.message.payload()[0]);
        content(file, page).into_iter().map(payload).collect()
    }

    #[test]
    fn files_have_the_bytes_of_version_4() {
        let hex: String = file().0.iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "1bc07300 00000302020174000101 04422652 00000302030174000102 2a422438 00000302040174000103 \
                        e91c1b0d 000e01000e0e0100 8d380f26 1c0e01000e0e0100";
        assert_eq!(hex, expected.replace(' ', ""));
    }

    #[test]
    fn shared_subscriptions_follow_their_list() {
        let mut entries = [entry(1), entry(1), entry(1)];
        entries[0].entry.group = NonZeroU32::new(5);
        entries[2].entry.group = NonZeroU32::new(6);
        let mut writer = PageFileWriter::default();
        writer.add(&entries);
        let mut bytes = Vec::new();
        let pages = writer.finish(|content| {
            bytes = content.to_vec();
            7
        });
        assert_eq!(bytes[18..30], [0, 14, 0x19, 0, 0, 14, 1, 0, 0, 14, 0x19, 0]);
        assert_eq!(bytes[34..], [5, 0, 0, 0, 6, 0, 0, 0]);
        let groups = |file: &[u8], page: &Page| {
            let intact = content(file, page).into_iter().flatten();
            Vec::from_iter(intact.map(|paged| paged.entry.group.map(NonZeroU32::get)))
        };
        let page = &pages[0];
        let (last, _) = page.split(&content(&bytes, page), &[false, false, true]);
        assert_eq!(groups(&bytes, &last), [Some(6)]);
        // One flipped bit is corrected, and more count as damage.
        bytes[34] ^= 1;
        assert_eq!(groups(&bytes, page), [Some(5), None, Some(6)]);
        bytes[38] ^= 1;
        assert_eq!(groups(&bytes, page), []);
    }

    #[test]
    fn pages_share_messages_and_their_size() {
        let (bytes, pages) = file();
        assert_eq!(payloads(&bytes, &pages[0]), [Some(1), Some(2)]);
        assert_eq!(payloads(&bytes, &pages[1]), [Some(3), Some(2)]);
        assert_eq!(
            pages[0].file_bytes + pages[1].file_bytes,
            bytes.len() as u32
        );
        assert_eq!((pages[1].file, pages[1].expires), (7, WallTime(3)));
    }

    #[test]
    fn a_bit_in_a_list_is_corrected_if_all_messages_confirm_it() {
        let (whole, pages) = file();
        for at in pages[0].offset..pages[1].offset {
            let mut bytes = whole.clone();
            bytes[at as usize] ^= 0x10;
            assert_eq!(payloads(&bytes, &pages[0]), [Some(1), Some(2)]);
            bytes[0] ^= 1;
            assert_eq!(payloads(&bytes, &pages[0]), [None, None]);
        }
    }

    #[test]
    fn damage_loses_one_message_or_one_page() {
        let (whole, pages) = file();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x11;
            let read: Vec<_> = pages.iter().flat_map(|it| payloads(&bytes, it)).collect();
            let expected = match (at / 14, at < pages[1].offset as usize) {
                (0, _) => [None, Some(2), Some(3), Some(2)],
                (1, _) => [Some(1), None, Some(3), None],
                (2, _) => [Some(1), Some(2), None, Some(2)],
                (_, true) => [None, None, Some(3), Some(2)],
                (_, false) => [Some(1), Some(2), None, None],
            };
            assert_eq!(read, expected, "byte {at}");
        }
    }
}

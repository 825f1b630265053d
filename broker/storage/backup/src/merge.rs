//! Merges stores into one.
//!
//! The logs of running nodes don't end at the same moment, and messages and sessions move between stores. The states at
//! the ends of the logs can therefore lack a message that has left one store and has not reached the other one yet. For
//! this reason, a backup first notes the current position in every log, called its *begin*, and only then determines the
//! end of each log:
//!
//! ```text
//!  store 1  ─────── begin ───────────┊─── end
//!  store 2  ──────────────── begin ──┊────────── end
//!                                    ┊ at this moment, everything is in at least one store
//! ```
//!
//! The merge uses every session and every message in a queue between nodes that a store had at any time between its
//! begin and its end, and removes the duplicates.
//!
//! Each log is read twice. The first pass (`scan.rs`) keeps everything in memory except payloads and pages, and `sessions.rs`
//! selects the sessions. The second pass copies the needed messages to the new log (`output.rs`), and notes which of the
//! messages between nodes have arrived. `transit.rs` delivers the others. `backlogs.rs` copies the pages of backlogs.

mod backlogs;
mod output;
mod scan;
mod sessions;
mod tenants;
mod transit;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dunlin_journal::{Change, MissingMessage, Page, SessionRecord};
use dunlin_log::Disk;
use dunlin_session::{Message, MessageId, MessageParts};
use dunlin_topic::tenant;

use self::backlogs::PageFiles;
use self::output::Output;
use self::scan::{Scan, replay};
use self::sessions::Sessions;
use self::transit::Arrivals;
use crate::error::MergeError;
use crate::locations::Locations;
use crate::part::BackupPart;
use crate::source::Source;

/// Stores to merge, and what to keep of them.
pub struct Merge<'a> {
    /// The stores. If `locations` doesn't decide between copies of a session, the one in an earlier store is used.
    /// The new store continues the clock of the first one, to which the times of the saved bans refer.
    pub sources: &'a [Source],
    pub locations: &'a Locations,
    /// Subset of the sessions to write to the new store, if a backup is split among several nodes. Retained messages
    /// are not split: the new store always gets all of them.
    pub part: BackupPart,
    /// Whether to keep the records of deleted retained messages, because nodes with older data may still join.
    pub keeps_tombstones: bool,
    /// Current time in milliseconds since 1970. A restored stream continues at an offset that is derived from this
    /// time, so that it doesn't reuse offsets that were assigned after the backup.
    pub now_ms: u64,
}

/// Content of a merged store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergeSummary {
    pub sessions: usize,
    /// Number of queued messages. A message in several queues counts several times.
    pub queued: usize,
    pub retained: usize,
    /// Number of messages that are left out, because they were queued for stores that are not among the sources.
    pub undeliverable: usize,
    /// Number of queued messages that are left out, because they are damaged.
    pub damaged: usize,
    /// Tenants that have sessions or retained messages in the sources, even outside the restored [`BackupPart`].
    pub tenants: BTreeSet<String>,
    /// Tenants whose messages are queued in a session outside any tenant, such as a stream of `$tenant/+/events`. All
    /// sessions of the sources are considered, including those that aren't restored on this node.
    pub tenants_in_queues: BTreeSet<String>,
    /// Whether a declared queue or stream takes messages of tenants.
    pub has_tenant_feeds: bool,
}

/// A message of a source that the new store needs.
#[derive(Default)]
struct NeededMessage {
    is_retained: bool,
    /// ID in the new store, once the message is written.
    id: Option<MessageId>,
}

/// The needed messages of one source, by their ID there.
type NeededMessages = HashMap<MessageId, NeededMessage>;

impl Merge<'_> {
    /// Writes the merged store to an empty directory, or only checks that this is possible if `target` is `None`.
    /// `progress` gets the length of each record that is read. Each record is read twice.
    ///
    /// # Errors
    /// A store is damaged or too new, or the new one cannot be written.
    pub fn run(
        &self,
        target: Option<Arc<dyn Disk>>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<MergeSummary, MergeError> {
        let scans = self.sources.iter().map(|it| Scan::read(it, progress));
        let scans = scans.collect::<Result<Vec<_>, _>>()?;
        let mut sessions = Sessions::select(&scans, self.locations);
        let mut summary = MergeSummary {
            tenants_in_queues: tenants::find_tenants_with_queued_messages(
                self.sources,
                &scans,
                &sessions,
            )?,
            has_tenant_feeds: tenants::have_tenant_feeds(&sessions),
            ..MergeSummary::default()
        };
        let mut needed = self.needed_messages(&scans, &sessions, &mut summary);
        let mut arrivals = Arrivals::new(&scans, &sessions);
        let mut output = Output::open(target)?;
        let clock = scans.iter().find_map(|scan| scan.state.clock());
        let mut new_pages = Vec::new();
        for (index, (source, scan)) in self.sources.iter().zip(&scans).enumerate() {
            let convert = |message: &Message| {
                let parts = MessageParts {
                    publisher: sessions.publisher_id_in_new_store(index, message.publisher()),
                    expires: message.expires().map(|at| at.shifted(scan.shift_ms(clock))),
                    ..message.parts()
                };
                let copy = Message::new(parts, &mut Vec::new());
                copy.set_stamp(message.stamp());
                copy
            };
            let mut copy_needed = |change: Change<'_>| {
                arrivals.record_arrivals_from_log(index, &change, &sessions);
                if let Change::Published { message, .. } | Change::MessageSnapshot { message, .. } =
                    &change
                    && let Some(needed) = message.id().and_then(|id| needed[index].get_mut(&id))
                    && needed.id.is_none()
                {
                    needed.id = Some(output.add_message(convert(message), needed.is_retained)?);
                }
                Ok(())
            };
            let mut files = PageFiles::new(source);
            replay(source, progress, &mut copy_needed)?;
            files.replay(&scan.loaded_pages, &mut copy_needed)?;
            let pages = self.needed_pages(&sessions, index);
            new_pages.push(files.copy(pages, &output, |position, it| {
                arrivals.record_arrival_from_backlog_page(position, it);
                convert(&it.message)
            })?);
            summary.damaged += scan.damaged + files.damaged;
            if let Some((id, _)) = needed[index].iter().find(|(_, it)| it.id.is_none()) {
                let missing = MissingMessage(*id);
                return Err(MergeError::Incomplete(source.name.clone(), missing));
            }
        }
        let new_id = |source: usize, id: MessageId| needed[source].get(&id)?.id;
        transit::add_shared_messages_from_duplicate_sessions(&mut sessions, &mut arrivals, new_id);
        summary.undeliverable = transit::deliver(&scans, &mut sessions, arrivals, new_id);
        for session in sessions.list {
            if !self.part.contains(session.id, &session.record.client_id) {
                continue;
            }
            if !has_valid_offsets(session.record) {
                let source = self.sources[session.source].name.clone();
                return Err(MergeError::InvalidOffsets(
                    source,
                    session.record.client_id.to_string(),
                ));
            }
            let mut record = session.record.clone();
            let tail = record.backlog.iter_mut().flat_map(|it| &mut it.tail);
            for entry in record.queue.iter_mut().chain(tail) {
                let copy = entry.message.and_then(|id| new_id(session.source, id));
                debug_assert_eq!(
                    copy.is_some(),
                    entry.message.is_some(),
                    "a queued message was not copied"
                );
                entry.message = copy;
            }
            // Even a source that counts as current may have missed messages, if its node was cut off from the cluster.
            // New messages therefore skip the offsets that the missed ones may have had.
            if let Some(progress) = &mut record.progress
                && let Some(stored) = progress.offsets
            {
                progress
                    .gaps
                    .skip_lost(stored.first..stored.end, self.now_ms);
            }
            new_pages[session.source].replace_pages(&mut record);
            if let Some(progress) = &mut record.progress {
                let failures = std::mem::take(&mut progress.failures).into_iter();
                let renumber = |(id, count)| Some((new_id(session.source, id)?, count));
                progress.failures = failures.filter_map(renumber).collect();
            }
            record.append(session.delivered);
            if self.sources[session.source].is_outdated {
                // The packet IDs of incoming QoS 2 messages are forgotten, because the client may use them for new
                // messages by now.
                record.received.clear();
                record.has_lost_packet_ids = true;
            }
            let shift_ms = scans[session.source].shift_ms(clock);
            record.set_disconnected_at(record.disconnected_at().map(|at| at.shifted(shift_ms)));
            if let (Some(arrivals), Some(clock)) = (record.arrivals_mut(), clock) {
                arrivals.move_to(clock.wall, shift_ms);
            }
            summary.sessions += 1;
            summary.queued += record.queued_messages();
            output.add_session(session.id, record)?;
        }
        let names = scans.iter().flat_map(|scan| scan.state.stream_names.keys());
        for name in BTreeSet::from_iter(names) {
            output.append(&Change::StreamNamed(*name))?;
        }
        output.finish(clock)?;
        Ok(summary)
    }

    /// Returns the backlog pages to copy from the store `self.sources[source]`: those of the sessions that the new
    /// store gets. Each page comes with the index of its session in `sessions.list`.
    fn needed_pages(&self, sessions: &Sessions<'_>, source: usize) -> Vec<(usize, Page)> {
        let mut needed = Vec::new();
        for (position, session) in sessions.list.iter().enumerate() {
            if session.source == source && self.part.contains(session.id, &session.record.client_id)
            {
                let pages = session.record.pages();
                needed.extend(pages.map(|page| (position, page.clone())));
            }
        }
        needed
    }

    /// Returns, for each source store, the messages to copy to the new store: those that are queued for the restored
    /// sessions, those in transit between nodes, and the retained messages.
    fn needed_messages(
        &self,
        scans: &[Scan],
        sessions: &Sessions<'_>,
        summary: &mut MergeSummary,
    ) -> Vec<NeededMessages> {
        let mut needed: Vec<_> = scans.iter().map(|_| NeededMessages::new()).collect();
        for session in &sessions.list {
            let owner = tenant::of(&session.record.client_id);
            summary.tenants.extend(owner.map(str::to_owned));
            if self.part.contains(session.id, &session.record.client_id) {
                let queued = session.record.entries().filter_map(|it| it.message);
                needed[session.source].extend(queued.map(|id| (id, NeededMessage::default())));
            }
        }
        for (source, id) in sessions.shared_messages_in_duplicates() {
            needed[source].entry(id).or_default();
        }
        let mut newest = HashMap::<&str, (usize, MessageId, &Message)>::new();
        for (source, scan) in scans.iter().enumerate() {
            let in_transit = scan.in_transit.iter();
            needed[source].extend(in_transit.map(|it| (it.message, NeededMessage::default())));
            for (id, message) in scan.state.retained.iter() {
                let topic = message.topic();
                if (newest.get(topic)).is_none_or(|(.., it)| it.stamp() < message.stamp()) {
                    newest.insert(topic, (source, id, message));
                }
            }
        }
        for (source, id, message) in newest.into_values() {
            let is_tombstone = message.payload().is_empty();
            summary.retained += usize::from(!is_tombstone);
            let owner = tenant::of(message.topic()).filter(|_| !is_tombstone);
            summary.tenants.extend(owner.map(str::to_owned));
            if !is_tombstone || self.keeps_tombstones {
                needed[source].entry(id).or_default().is_retained = true;
            }
        }
        needed
    }
}

/// Returns whether a session has one offset for each of its messages, or no offsets at all.
fn has_valid_offsets(record: &SessionRecord) -> bool {
    record.offsets().is_none_or(|offsets| {
        offsets.first.checked_add(record.queued_messages() as u64) == Some(offsets.end)
    })
}

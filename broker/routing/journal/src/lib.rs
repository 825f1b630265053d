//! Persistent state of the broker: sessions, queues and retained messages, and the changes to them.
//!
//! ```text
//!            Change ──write──▶ bytes ──read──▶ Change
//!               │       (a record of the log)     │
//!               ▼                                 ▼
//!       StoreState::apply                StoreState::apply
//! ```
//!
//! Every change of this state is recorded as a [`Change`]. The same code applies a change when it happens and when it
//! is read after a restart, so both result in the same state. [`StoreState`] contains all live data, and where it is in
//! the log, which is needed to reclaim disk space. Of the messages in a [`Backlog`], it knows only their pages.
//!
//! This crate uses no disk, clock or lock.
//!
//! Start reading at [`Change`], then [`StoreState::apply`]. `bytes.rs` contains the encoding, and explains how to add a
//! kind of change. `recovery.rs` reads a log, and `compaction.rs` writes live data again.
#![forbid(unsafe_code)]

mod arrivals;
mod backlog;
mod backlog_files;
mod bytes;
mod change;
mod compaction;
mod decoded;
mod entry_queue;
mod feed_index;
mod gaps;
mod history;
mod id_map;
mod identity;
mod invariants;
mod packet_id_set;
mod page;
mod page_entry;
mod page_list;
mod progress;
mod queue_entry;
mod queue_snapshot;
mod received;
mod recent_texts;
mod recovery;
mod session_record;
mod state;
mod stream_name;
mod subscription;
mod subscription_list;

pub use arrivals::{AgeLimit, Arrivals};
pub use backlog::{Amount, Backlog};
pub use backlog_files::{BacklogFiles, FilePin};
pub use bytes::{EncodedDeliveries, EncodedPages, PageFileWriter, RecordError, RecordReader};
pub use change::{Change, QueuedDelivery, RetainedChange};
pub use compaction::CompactionItem;
pub use decoded::DecodedRecords;
pub use entry_queue::EntryQueue;
pub use feed_index::{FeedIndex, TenantMeter};
pub use gaps::{Gaps, offset_after_possibly_lost_messages};
pub use history::{Excerpt, History, HistoryPart};
pub use id_map::{Id, IdMap};
pub use identity::{ClientIdentity, IdentityDetails};
pub use packet_id_set::PacketIdSet;
pub use page::{LoadedPage, Page, PageDetails};
pub use page_entry::{MessageSource, PageEntry};
pub use page_list::PageList;
pub use progress::{Cursor, Offsets, Progress, ProgressChange, StreamPosition};
pub use queue_entry::{DeliveryState, EntryKey, QueueEntry};
pub use queue_snapshot::{PinnedQueue, QueuePart, QueueSnapshot};
pub use received::ReceivedRange;
pub use recent_texts::RecentTexts;
pub use recovery::MissingMessage;
pub use session_record::SessionRecord;
pub use state::{
    FeedIndexes, NODE_CLIENT_ID_PREFIX, NodeQueues, RetainedIndex, StoreState, StoredMessage,
};
pub use stream_name::StreamName;
pub use subscription::{SubscriptionFlags, SubscriptionState};
pub use subscription_list::SubscriptionList;

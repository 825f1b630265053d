//! Stores with chosen contents, and their backups.

use std::borrow::Cow;
use std::fs::File;
use std::io::{Seek, Write};
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_backup::{
    Archive, BackupPart, CHUNK_BYTES, Encoder, Locations, Manifest, Merge, MergeSummary, SavedStore,
};
use dunlin_codec::Qos;
use dunlin_journal::{
    Change, DeliveryState, EntryKey, LoadedPage, MessageSource, Page, PageEntry, PageFileWriter,
    QueueEntry, QueuedDelivery, RetainedChange, StoreState, SubscriptionFlags, SubscriptionState,
};
use dunlin_log::{MemoryDisk, Options};
use dunlin_router::ports::{Store as _, Urgency};
use dunlin_session::{Identifiers, Message, MessageId, MessageParts, Provenance, SessionId};
use dunlin_store::{DiskStore, inspect};

/// Time of all restores.
pub const NOW_MS: u64 = 1_767_225_600_000;

/// Number of a message that is damaged when it is written to a page.
pub const DAMAGED: u64 = 0x0bad_0bad;

/// The store of a node, with segments so small that most tests have several.
pub struct Store {
    saved: SavedStore,
    files: MemoryDisk,
    disk: DiskStore,
    sessions: u64,
}

impl Store {
    pub fn new(id: u16) -> Self {
        let files = MemoryDisk::default();
        let options = Options {
            segment_bytes: 512,
            low_space_bytes: 0,
            ..Options::default()
        };
        let disk =
            DiskStore::open(Arc::new(files.clone()), options, &mut |_| ()).expect("a new store");
        let (node, begin) = (format!("n{id}"), None);
        Store {
            saved: SavedStore { id, node, begin },
            files,
            disk,
            sessions: 0,
        }
    }

    pub fn record(&self, change: Change<'_>) {
        self.disk.record(&[change], Urgency::Now);
        while self.disk.commit().expect("there is room") {}
    }

    /// Notes the begin of the backup.
    pub fn begin(&mut self) {
        self.saved.begin = self.disk.log().extents().pop();
    }

    /// Creates a session with subscriptions that have QoS 2 and, unless they are shared, No Local.
    pub fn session(&mut self, client_id: &str, filters: &[&str]) -> SessionId {
        self.sessions += 1;
        let session = SessionId::new(0, self.sessions);
        self.record(Change::SessionCreated {
            session,
            client_id: client_id.into(),
            expiry: u32::MAX,
            will: None,
        });
        for (&filter, identifier) in filters.iter().zip(1..) {
            let subscription = SubscriptionState {
                flags: SubscriptionFlags::new(
                    Qos::ExactlyOnce,
                    !filter.starts_with('$'),
                    false,
                    false,
                ),
                identifier: NonZeroU32::new(identifier),
            };
            self.record(Change::Subscribed {
                session,
                filter: filter.into(),
                subscription,
            });
        }
        session
    }

    /// Adds the message with this number to the queue of a session.
    pub fn queue(&self, session: SessionId, number: u64) -> EntryKey {
        self.queue_as(
            session,
            &message(number, SessionId::SERVER),
            Identifiers::None,
            false,
        )
    }

    pub fn queue_as(
        &self,
        session: SessionId,
        message: &Message,
        identifiers: Identifiers,
        shared: bool,
    ) -> EntryKey {
        let group = shared.then(|| dunlin_router::group_identifier("$share/g/t"));
        let entry = QueueEntry {
            message: None,
            identifiers,
            state: DeliveryState::Pending,
            qos: Qos::ExactlyOnce,
            retain: false,
            group,
        };
        self.record(Change::Published {
            message: Cow::Borrowed(message),
            retained: RetainedChange::Untouched,
            queued: vec![QueuedDelivery { session, entry }].into(),
        });
        let message = message.id();
        EntryKey { message, group }
    }

    /// Adds a page with the messages that have these numbers to the backlog of a session, at the position `at`.
    pub fn add_page(&self, session: SessionId, at: usize, numbers: [u64; 2]) -> Page {
        let entries = numbers.map(|number| PageEntry {
            message: message(number, SessionId::SERVER),
            entry: QueueEntry {
                message: None,
                identifiers: Identifiers::None,
                state: DeliveryState::Pending,
                qos: Qos::ExactlyOnce,
                retain: false,
                group: None,
            },
            source: MessageSource::File {
                file: number,
                offset: 0,
            },
        });
        let mut writer = PageFileWriter::default();
        writer.add(&entries);
        let page = writer
            .finish(|content| self.disk.log().append_attachment(&damage(content)))
            .pop()
            .expect("a page");
        self.record(Change::PageStored {
            session,
            replaced: at..at,
            from_tail: Vec::new(),
            page: Some(page.clone()),
        });
        page
    }

    /// Moves messages through a page into the queue of a session without a backlog. The log doesn't get their content.
    /// Can be called once per store, because the message IDs are fixed.
    pub fn queue_from_page(&self, session: SessionId, numbers: [u64; 2]) -> [Message; 2] {
        let loaded = LoadedPage {
            page: self.add_page(session, 0, numbers),
            first: MessageId::from_u64(1000).expect("an ID"),
        };
        let messages = numbers.map(|number| message(number, SessionId::SERVER));
        let mut entries = Vec::new();
        for (id, message) in loaded.ids().zip(&messages) {
            message.set_id(id);
            entries.push(QueueEntry {
                message: Some(id),
                identifiers: Identifiers::None,
                state: DeliveryState::Pending,
                qos: Qos::ExactlyOnce,
                retain: false,
                group: None,
            });
        }
        self.record(Change::PageLoaded {
            session,
            loaded,
            entries,
            messages: messages.to_vec(),
        });
        messages
    }

    pub fn dequeue(&self, session: SessionId, entry: EntryKey) {
        self.record(Change::Dequeued { session, entry });
    }
}

/// Returns the content of a file with a flipped bit in the message [`DAMAGED`].
fn damage(content: &[u8]) -> Vec<u8> {
    let mut content = content.to_vec();
    let payload = DAMAGED.to_be_bytes();
    if let Some(at) = content.windows(8).position(|bytes| bytes == payload) {
        content[at] ^= 1;
    }
    content
}

/// Returns a message on the topic `t` whose payload and global ID are `number`. It has no global ID if that is 0.
pub fn message(number: u64, publisher: SessionId) -> Message {
    let mut provenance = Vec::new();
    if number > 0 {
        let id = Provenance {
            accepted_ms: 1,
            serial: number,
            client_id: "",
            user_name: "",
        };
        id.encode(&mut provenance);
    }
    let parts = MessageParts {
        publisher,
        qos: Qos::ExactlyOnce,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &provenance,
        payload: &number.to_be_bytes(),
    };
    Message::new(parts, &mut Vec::new())
}

/// Encodes a backup whose entries have these contents.
pub fn encode(manifest: &Manifest, contents: &[Vec<u8>]) -> Vec<u8> {
    let (mut encoder, mut bytes) = Encoder::start(manifest);
    for chunk in contents.iter().flat_map(|it| it.chunks(CHUNK_BYTES)) {
        bytes.extend(encoder.data(chunk));
    }
    [bytes, encoder.end()].concat()
}

pub fn file_with(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(bytes).expect("there is room");
    file.rewind().expect("a file");
    file
}

/// Makes a backup of the stores, restores a part of it, and reads the result like a broker.
pub fn restore_part(
    stores: &[&Store],
    locations: &Locations,
    part: BackupPart,
) -> (StoreState, MergeSummary) {
    let (mut entries, mut contents) = (Vec::new(), Vec::new());
    for store in stores {
        for (name, bytes) in store.files.files() {
            if !dunlin_log::is_segment(&name) {
                continue;
            }
            entries.push(store.saved.file(&name, bytes.len() as u64));
            contents.push(bytes);
        }
    }
    let manifest = Manifest {
        began_at: 0,
        software: String::new(),
        stores: stores.iter().map(|store| store.saved.clone()).collect(),
        entries,
    };
    let archive = Archive::open(file_with(&encode(&manifest, &contents)), &mut |_, _| ());
    let merge = Merge {
        sources: &archive.expect("a backup").sources(),
        locations,
        part,
        keeps_tombstones: false,
        now_ms: NOW_MS,
    };
    let target = MemoryDisk::default();
    let summary = merge.run(Some(Arc::new(target.clone())), &mut |_| ());
    let summary = summary.expect("intact stores");
    assert_eq!(
        merge.run(None, &mut |_| ()).expect("intact stores"),
        summary
    );
    (
        inspect(&target, &mut |_| ()).expect("a store").state,
        summary,
    )
}

pub fn restore(stores: &[&Store]) -> StoreState {
    restore_part(stores, &Locations::default(), BackupPart::WHOLE).0
}

/// Returns the numbers of the messages in a client's queue.
pub fn queue_of(state: &StoreState, client_id: &str) -> Vec<u64> {
    let sessions = state.sessions.values();
    let sessions: Vec<_> = sessions.filter(|it| *it.client_id == *client_id).collect();
    assert_eq!(sessions.len(), 1, "{client_id}");
    let messages = sessions[0]
        .queue
        .iter()
        .filter_map(|it| state.message(it.message?));
    let number = |message: &Message| message.payload().try_into().map(u64::from_be_bytes);
    messages.map(|it| number(it).expect("a number")).collect()
}

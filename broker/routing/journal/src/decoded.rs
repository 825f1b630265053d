//! Records that one thread has decoded, and that another thread applies.

use std::borrow::Cow;
use std::sync::Arc;

use dunlin_session::{Message, MessageId, SessionId, Will};

use crate::{
    Change, QueuedDelivery, RecordError, RecordReader, RetainedChange, SessionRecord, StoreState,
    SubscriptionState,
};

/// Number of changes from which [`DecodedRecords`] are full.
const FULL_CHANGES: usize = 1024;
/// Size of the records from which [`DecodedRecords`] are full.
const FULL_BYTES: usize = 256 << 10;

/// Consecutive records of a log segment, prepared as far as that is possible without a [`StoreState`].
pub struct DecodedRecords {
    segment: u64,
    changes: Vec<DecodedChange>,
    /// Bytes of all [`DecodedChange::Encoded`], in their order.
    encoded: Vec<u8>,
    /// Total size of the records.
    bytes: usize,
}

/// The frequent variants of [`Change`] whose decoding allocates, without borrowed data and at a fraction of its size.
enum DecodedChange {
    SessionCreated(SessionId, Arc<str>, u32, Option<Box<Will>>),
    Subscribed(SessionId, Arc<str>, SubscriptionState),
    Published(Message, RetainedChange, Vec<QueuedDelivery>),
    Enqueued(MessageId, Vec<QueuedDelivery>),
    MessageSnapshot(Message, bool),
    SessionSnapshot(SessionId, Box<SessionRecord>),
    /// Length of any other change. It is decoded again when it is applied.
    Encoded(usize),
}

impl DecodedRecords {
    /// Creates an empty list for records of the log segment `segment`.
    pub fn new(segment: u64) -> Self {
        DecodedRecords {
            segment,
            changes: Vec::with_capacity(FULL_CHANGES),
            encoded: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the number of the log segment that contains the records.
    pub fn segment(&self) -> u64 {
        self.segment
    }

    /// Returns whether the records should be applied before more are added.
    pub fn is_full(&self) -> bool {
        self.changes.len() >= FULL_CHANGES || self.bytes >= FULL_BYTES
    }

    /// Decodes and adds a record. `scratch` is a buffer that callers can reuse.
    ///
    /// # Errors
    /// This version cannot decode one of the changes.
    pub fn push(&mut self, record: &[u8], scratch: &mut Vec<u8>) -> Result<(), RecordError> {
        self.bytes += record.len();
        let mut reader = RecordReader(record);
        while !reader.is_empty() {
            let start = reader.0;
            let change = Change::read(&mut reader, scratch)?;
            let length = start.len() - reader.0.len();
            let change = DecodedChange::new(change, length);
            if matches!(change, DecodedChange::Encoded(_)) {
                self.encoded.extend_from_slice(&start[..length]);
            }
            self.changes.push(change);
        }
        Ok(())
    }

    /// Has the effect of [`StoreState::read`] for each record.
    ///
    /// # Errors
    /// A change contradicts the earlier records.
    pub fn apply_to(self, state: &mut StoreState) -> Result<(), RecordError> {
        let mut encoded = &self.encoded[..];
        let mut scratch = Vec::new();
        for change in self.changes {
            let change = match change {
                DecodedChange::SessionCreated(session, client_id, expiry, will) => {
                    Change::SessionCreated {
                        session,
                        client_id,
                        expiry,
                        will: will.map(|will| Cow::Owned(*will)),
                    }
                }
                DecodedChange::Subscribed(session, filter, subscription) => Change::Subscribed {
                    session,
                    filter,
                    subscription,
                },
                DecodedChange::Published(message, retained, queued) => Change::Published {
                    message: Cow::Owned(message),
                    retained,
                    queued: Cow::Owned(queued),
                },
                DecodedChange::Enqueued(message, queued) => Change::Enqueued {
                    message,
                    queued: Cow::Owned(queued),
                },
                DecodedChange::MessageSnapshot(message, retained) => Change::MessageSnapshot {
                    message: Cow::Owned(message),
                    retained,
                },
                DecodedChange::SessionSnapshot(session, record) => Change::SessionSnapshot {
                    session,
                    record: Cow::Owned(*record),
                },
                DecodedChange::Encoded(length) => {
                    let (bytes, rest) = encoded.split_at(length);
                    encoded = rest;
                    Change::read(&mut RecordReader(bytes), &mut scratch)?
                }
            };
            state.check_and_apply(change, self.segment)?;
        }
        Ok(())
    }
}

impl DecodedChange {
    /// Converts a change that was decoded from `length` bytes.
    fn new(change: Change<'_>, length: usize) -> Self {
        match change {
            Change::SessionCreated {
                session,
                client_id,
                expiry,
                will,
            } => {
                let will = will.map(|will| Box::new(will.into_owned()));
                DecodedChange::SessionCreated(session, client_id, expiry, will)
            }
            Change::Subscribed {
                session,
                filter,
                subscription,
            } => DecodedChange::Subscribed(session, filter, subscription),
            Change::Published {
                message,
                retained,
                queued,
            } => DecodedChange::Published(message.into_owned(), retained, queued.into_owned()),
            Change::Enqueued { message, queued } => {
                DecodedChange::Enqueued(message, queued.into_owned())
            }
            Change::MessageSnapshot { message, retained } => {
                DecodedChange::MessageSnapshot(message.into_owned(), retained)
            }
            Change::SessionSnapshot { session, record } => {
                DecodedChange::SessionSnapshot(session, Box::new(record.into_owned()))
            }
            _ => DecodedChange::Encoded(length),
        }
    }
}

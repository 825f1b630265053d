//! Kinds of change, which are the first byte of an encoded change.

pub const SESSION_CREATED: u8 = 1;
pub const SESSION_RESUMED: u8 = 2;
pub const SESSION_DISCONNECTED: u8 = 3;
pub const SESSION_ENDED: u8 = 4;
pub const SUBSCRIBED: u8 = 5;
pub const UNSUBSCRIBED: u8 = 6;
pub const PUBLISHED: u8 = 7;
pub const ENQUEUED: u8 = 8;
pub const RETAINED_CLEARED: u8 = 9;
pub const PUBLISH_RECEIVED: u8 = 10;
pub const PUBREL_RECEIVED: u8 = 11;
pub const SENT: u8 = 12;
pub const PUBREC_RECEIVED: u8 = 13;
pub const PUBCOMP_RECEIVED: u8 = 14;
pub const DEQUEUED: u8 = 15;
pub const WILL_CLEARED: u8 = 16;
pub const MESSAGE_SNAPSHOT: u8 = 17;
pub const SESSION_SNAPSHOT: u8 = 18;
pub const CLOCK: u8 = 19;
/// Prefix of an encoded change that contains a message. Holds the message's stamp: a number that orders the
/// retained messages of a topic across the nodes of a cluster.
pub const STAMP: u8 = 20;
/// Prefix of an encoded change that contains a message. Holds the message's provenance: its time, ID and
/// publisher. A `STAMP` prefix may follow before the change itself.
pub const PROVENANCE: u8 = 21;
pub const IDENTIFIED: u8 = 22;
pub const PACKET_IDS_LOST: u8 = 23;
/// A message that is already in the log was added to the backlogs (the parts of long queues that go to disk) of
/// some sessions. Has the same fields as `ENQUEUED`.
pub const DEFERRED: u8 = 24;
pub const PAGE_STORED: u8 = 25;
pub const PAGE_LOADED: u8 = 26;
pub const TAIL_LOADED: u8 = 27;
pub const NUMBERED: u8 = 28;
pub const POSITIONED: u8 = 29;
pub const FAILED: u8 = 30;
pub const CONSUMED: u8 = 31;
pub const GAPS_SET: u8 = 32;
pub const ARRIVALS_SET: u8 = 33;
pub const STREAM_NAMED: u8 = 34;
/// Prefix of an encoded `PAGE_STORED` or `PAGE_LOADED` change. Holds optional details of that change's page:
/// which messages it selects, and the bytes per tenant.
pub const PAGE_DETAILS: u8 = 35;
/// First prefix of an encoded change with queue entries or their keys. Holds the identifier of the shared
/// subscription for each of them that is marked as shared.
pub const GROUPS: u8 = 36;
/// Position of a reader in one partition of a stream: its index, and then the fields of `POSITIONED`.
pub const POSITIONED_IN_PARTITION: u8 = 37;
pub const NUMBERS_RECEIVED: u8 = 38;

//! Kinds of change, which are the first byte of an encoded change.

/// Declares the first byte of each kind of change, grouped by the format version that introduced it.
macro_rules! kinds {
    ($(since $format:literal { $($(#[$doc:meta])* $name:ident = $number:literal)* })*) => {
        $($($(#[$doc])* pub const $name: u8 = $number;)*)*

        /// Returns the format version that introduced a kind of change, or `None` for an unknown kind.
        pub const fn format_version_that_introduced(kind: u8) -> Option<u16> {
            match kind {
                $($($number => Some($format),)*)*
                _ => None,
            }
        }
    };
}

kinds! {
    since 1 {
        SESSION_CREATED = 1
        SESSION_RESUMED = 2
        SESSION_DISCONNECTED = 3
        SESSION_ENDED = 4
        SUBSCRIBED = 5
        UNSUBSCRIBED = 6
        PUBLISHED = 7
        ENQUEUED = 8
        RETAINED_CLEARED = 9
        PUBLISH_RECEIVED = 10
        PUBREL_RECEIVED = 11
        SENT = 12
        PUBREC_RECEIVED = 13
        PUBCOMP_RECEIVED = 14
        DEQUEUED = 15
        WILL_CLEARED = 16
        MESSAGE_SNAPSHOT = 17
        SESSION_SNAPSHOT = 18
        CLOCK = 19
        /// Prefix of an encoded change that contains a message. Holds the message's stamp: a number that orders the
        /// retained messages of a topic across the nodes of a cluster.
        STAMP = 20
    }
    since 4 {
        /// Prefix of an encoded change that contains a message. Holds the message's provenance: its time, ID and
        /// publisher. A `STAMP` prefix may follow before the change itself.
        PROVENANCE = 21
        IDENTIFIED = 22
        PACKET_IDS_LOST = 23
        /// A message that is already in the log was added to the backlogs (the parts of long queues that go to disk) of
        /// some sessions. Has the same fields as `ENQUEUED`.
        DEFERRED = 24
        PAGE_STORED = 25
        PAGE_LOADED = 26
        TAIL_LOADED = 27
        NUMBERED = 28
        POSITIONED = 29
        FAILED = 30
        CONSUMED = 31
    }
    since 5 {
        GAPS_SET = 32
        ARRIVALS_SET = 33
        STREAM_NAMED = 34
        /// Prefix of an encoded `PAGE_STORED` or `PAGE_LOADED` change. Holds optional details of that change's page:
        /// which messages it selects, and the bytes per tenant.
        PAGE_DETAILS = 35
        /// First prefix of an encoded change with queue entries or their keys. Holds the identifier of the shared
        /// subscription for each of them that is marked as shared.
        GROUPS = 36
        /// Position of a reader in one partition of a stream: its index, and then the fields of `POSITIONED`.
        POSITIONED_IN_PARTITION = 37
    }
}

#[cfg(test)]
mod tests {
    /// Example of a table with kinds of change from two format versions.
    mod later {
        kinds! {
            since 1 {
                OLD = 1
            }
            since 2 {
                NEW = 2
            }
        }
    }

    #[test]
    fn kinds_are_declared_with_their_format_version() {
        assert_eq!(later::format_version_that_introduced(later::OLD), Some(1));
        assert_eq!(later::format_version_that_introduced(later::NEW), Some(2));
        assert_eq!(later::format_version_that_introduced(3), None);
    }
}

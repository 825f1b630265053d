//! Fields of a [`Message`](super::Message) that precede its bytes.

use std::sync::atomic::{AtomicU8, AtomicU64};

use bytes::Bytes;

use crate::SessionId;

pub(super) struct Header {
    /// The [`MessageId`](crate::MessageId), or 0 if the message isn't stored.
    pub id: AtomicU64,
    /// Stamp that orders the retained messages of a topic: the greater one is newer.
    pub stamp: AtomicU64,
    /// [`Arrival`](super::Arrival) of the message. The lowest bit is set if another node sent the message; the others
    /// contain the time. 0 if unknown.
    pub arrival: AtomicU64,
    form: Form,
}

/// Fields whose layout depends on the place of the payload. The pointer to a separate payload takes the place of the
/// publisher, so that other messages need no room for it.
// With this representation, the common fields have the same offsets in both variants, and are read without a branch.
#[repr(u8)]
enum Form {
    Inline {
        flags: AtomicU8,
        topic_length: u16,
        payload_start: u32,
        publisher: SessionId,
    },
    Shared {
        flags: AtomicU8,
        topic_length: u16,
        payload_start: u32,
        shared: Box<SharedPayload>,
    },
}

struct SharedPayload {
    publisher: SessionId,
    payload: Bytes,
}

impl Header {
    /// Creates the header of a message without ID, stamp and arrival.
    #[inline(always)]
    pub fn new(
        publisher: SessionId,
        flags: u8,
        topic_length: u16,
        payload_start: u32,
        shared_payload: Option<Bytes>,
    ) -> Self {
        let flags = AtomicU8::new(flags);
        let form = match shared_payload {
            None => Form::Inline {
                flags,
                topic_length,
                payload_start,
                publisher,
            },
            Some(payload) => Form::Shared {
                flags,
                topic_length,
                payload_start,
                shared: Box::new(SharedPayload { publisher, payload }),
            },
        };
        Header {
            id: AtomicU64::new(0),
            stamp: AtomicU64::new(0),
            arrival: AtomicU64::new(0),
            form,
        }
    }

    /// Returns the bit set of the message's QoS and flags.
    #[inline(always)]
    pub fn flags(&self) -> &AtomicU8 {
        let (Form::Inline { flags, .. } | Form::Shared { flags, .. }) = &self.form;
        flags
    }

    #[inline(always)]
    pub fn topic_length(&self) -> usize {
        let (Form::Inline { topic_length, .. } | Form::Shared { topic_length, .. }) = self.form;
        topic_length.into()
    }

    /// Returns the position of the payload. It follows the topic, the properties if there are any, the time of expiry if
    /// there is one, and the provenance.
    #[inline(always)]
    pub fn payload_start(&self) -> usize {
        let (Form::Inline { payload_start, .. } | Form::Shared { payload_start, .. }) = self.form;
        payload_start as usize
    }

    #[inline]
    pub fn publisher(&self) -> SessionId {
        match &self.form {
            Form::Inline { publisher, .. } => *publisher,
            Form::Shared { shared, .. } => shared.publisher,
        }
    }

    /// Returns the payload, if it has its own allocation. This is the case if it is large, or if the message shares it
    /// with the received packet.
    #[inline(always)]
    pub fn shared_payload(&self) -> Option<&Bytes> {
        match &self.form {
            Form::Inline { .. } => None,
            Form::Shared { shared, .. } => Some(&shared.payload),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node has a header for each retained message of the cluster.
    #[test]
    fn a_header_fits_into_40_bytes() {
        assert!(size_of::<Header>() <= 40);
    }

    #[test]
    fn both_forms_keep_their_fields() {
        let publisher = SessionId::new(u16::MAX, 7);
        for payload in [None, Some(Bytes::from_static(b"large"))] {
            let header = Header::new(publisher, 0, 3, 70_000, payload.clone());
            assert_eq!(header.publisher(), publisher);
            assert_eq!(header.topic_length(), 3);
            assert_eq!(header.payload_start(), 70_000);
            assert_eq!(header.shared_payload(), payload.as_ref());
        }
    }
}

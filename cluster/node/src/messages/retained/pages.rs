//! Encoding of the retained messages that nodes copy from each other.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::wire::{DecodeError, Reader};
use dunlin_meta::{NodeId, StoreId};
use dunlin_peer::{Channel, Transport};
use dunlin_router::{RetainedCopy, Router};
use dunlin_session::Message;

use super::comparison::Window;
use crate::frames::control::BulkFrame;
use crate::frames::encode;
use crate::frames::messages::{Envelope, put_message, read_message};

/// Approximate size of a page of retained messages, in bytes.
pub(super) const PAGE_BYTES: usize = 64 << 10;
/// Timeout for a requested page of retained messages. Afterwards, another node is asked if there is one.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends and reads pages of retained messages.
pub(super) struct PageChannel {
    pub router: Arc<Router>,
    pub transport: Arc<dyn Transport>,
    /// Store that is named for the messages that this node keeps. Without one, the receiver records them.
    pub own_store: Option<NonZeroU16>,
    /// Store of this node, if it is a failover instance that makes no full copy.
    pub partial_store: Option<StoreId>,
}

impl PageChannel {
    pub fn new(router: Arc<Router>, transport: Arc<dyn Transport>) -> Self {
        PageChannel {
            router,
            transport,
            own_store: None,
            partial_store: None,
        }
    }

    /// Returns whether this node is a failover instance that makes no full copy.
    pub fn is_partial(&self) -> bool {
        self.partial_store.is_some()
    }

    /// Sends a frame, which can be lost.
    pub fn send(&self, to: NodeId, frame: &BulkFrame) {
        let _ = self.transport.send(to, Channel::Bulk, 0, encode(frame));
    }

    /// Returns the next messages to compare after the topic `after`.
    pub fn window_after(&self, after: &str) -> Window {
        Window::read(after, |topic, bytes| {
            self.router.retained_after(topic, bytes)
        })
    }

    pub fn put(&self, copy: &RetainedCopy, out: &mut Vec<u8>) {
        let envelope = Envelope {
            stamp: Some(copy.message.stamp()),
            stored_in: copy.stored_in.or(self.own_store),
            ..Envelope::default()
        };
        let parts = copy.message.parts();
        let now = self.router.now().wall;
        let now = self.router.time_for(&copy.message, None, now);
        put_message(&parts, envelope, now, out);
    }

    pub fn read(&self, bytes: &[u8]) -> Result<Vec<RetainedCopy>, DecodeError> {
        let mut input = Reader(bytes);
        let mut copies = Vec::new();
        let mut scratch = Vec::new();
        let now = self.router.now().wall;
        while !input.is_empty() {
            let (parts, envelope) = read_message(&mut input, now)?;
            let message = Message::new(parts, &mut scratch);
            message.set_stamp(envelope.stamp.unwrap_or_default());
            copies.push(RetainedCopy {
                message,
                stored_in: envelope.stored_in,
            });
        }
        Ok(copies)
    }
}

//! Queues of the streams that other nodes have opened. The links limit the number of open streams.

use dunlin_connection::PreAuthenticated;
use dunlin_peer::LinkStream;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Stream from another node, with the description of its client that was read from the start of the stream.
pub(crate) struct StreamWithClientHeader {
    pub stream: LinkStream,
    pub client: PreAuthenticated,
    pub needs_confirmation: bool,
}

/// Two queues of streams that other nodes have opened: new streams, and streams whose header (the client's listener,
/// address and login) has been read. Each queue is taken once, by the task that serves it.
pub(crate) struct IncomingStreams {
    opened: Mutex<Option<UnboundedReceiver<LinkStream>>>,
    described: Mutex<Option<UnboundedReceiver<StreamWithClientHeader>>>,
}

impl IncomingStreams {
    pub fn new(opened: UnboundedReceiver<LinkStream>) -> Self {
        IncomingStreams {
            opened: Mutex::new(Some(opened)),
            described: Mutex::default(),
        }
    }

    /// Returns the queue of streams whose header is still unread, and a sender into which the caller puts each stream
    /// after reading its header. Returns `None` after the first call.
    pub fn take_streams_awaiting_header(
        &self,
    ) -> Option<(
        UnboundedReceiver<LinkStream>,
        UnboundedSender<StreamWithClientHeader>,
    )> {
        let opened = self.opened.lock().take()?;
        let (sender, described) = unbounded_channel();
        *self.described.lock() = Some(described);
        Some((opened, sender))
    }

    pub fn take_streams_with_header(&self) -> Option<UnboundedReceiver<StreamWithClientHeader>> {
        self.described.lock().take()
    }
}

//! Queues of the streams that other nodes have opened. The links limit the number of open streams.

use std::collections::BTreeMap;
use std::sync::Arc;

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

/// Passes streams whose header has been read to the queue of their listener, or else to the common queue.
pub(crate) struct StreamSorter {
    by_listener: ListenerQueues,
    common: UnboundedSender<StreamWithClientHeader>,
}

type ListenerQueues = Arc<Mutex<BTreeMap<&'static str, UnboundedSender<StreamWithClientHeader>>>>;

/// Two queues of streams that other nodes have opened: new streams, and streams whose header (the client's listener,
/// address and login) has been read. Each queue is taken once, by the task that serves it.
pub(crate) struct IncomingStreams {
    opened: Mutex<Option<UnboundedReceiver<LinkStream>>>,
    described: Mutex<Option<UnboundedReceiver<StreamWithClientHeader>>>,
    /// Separate queues of the listeners that are served before the node is ready.
    by_listener: ListenerQueues,
}

impl IncomingStreams {
    pub fn new(opened: UnboundedReceiver<LinkStream>) -> Self {
        IncomingStreams {
            opened: Mutex::new(Some(opened)),
            described: Mutex::default(),
            by_listener: Arc::default(),
        }
    }

    /// Returns the queue of streams whose header is still unread, and the sorter into which the caller puts each stream
    /// after reading its header. Returns `None` after the first call.
    pub fn take_streams_awaiting_header(
        &self,
    ) -> Option<(UnboundedReceiver<LinkStream>, StreamSorter)> {
        let opened = self.opened.lock().take()?;
        let (sender, described) = unbounded_channel();
        *self.described.lock() = Some(described);
        let sorter = StreamSorter {
            by_listener: self.by_listener.clone(),
            common: sender,
        };
        Some((opened, sorter))
    }

    /// Returns a queue that gets all further streams whose header names `listener`.
    pub fn take_streams_of_listener(
        &self,
        listener: &'static str,
    ) -> UnboundedReceiver<StreamWithClientHeader> {
        let (sender, streams) = unbounded_channel();
        self.by_listener.lock().insert(listener, sender);
        streams
    }

    pub fn take_streams_with_header(&self) -> Option<UnboundedReceiver<StreamWithClientHeader>> {
        self.described.lock().take()
    }
}

impl StreamSorter {
    pub fn enqueue(&self, described: StreamWithClientHeader) {
        let by_listener = self.by_listener.lock();
        let own_queue = by_listener.get(&*described.client.listener);
        // Sending fails only during shutdown.
        let _ = own_queue.unwrap_or(&self.common).send(described);
    }
}

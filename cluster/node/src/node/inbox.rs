//! Receiving end of the links to other nodes. Frames on the channel for client messages are handled
//! immediately, all others by the metadata thread.

use std::sync::mpsc::{Receiver as Events, Sender, channel};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dunlin_meta::{DecodeError, NodeId};
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_peer::{
    BoxFuture, Channel, FramePermit, LinkHandler, LinkStream, PathHandler, PathHandlers, ReturnPath,
};
use dunlin_topic::TopicFilter;
use sha2::{Digest, Sha256};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::clients::claims::Claims;
use crate::clients::wills::Wills;
use crate::frames::messages::{MessageFrame, read_message_frame};
use crate::messages::incoming::Incoming;
use crate::messages::large_frames;
use crate::messages::pauses::PAUSE_DURATION;
use crate::messages::routing_table::RoutingTable;
use crate::metadata::handle::MetadataEvent;

/// Receiving end of the transport between nodes. Created before the node itself.
pub struct TransportInbox {
    pub(super) receiver: Arc<TransportReceiver>,
    pub(super) events: Events<MetadataEvent>,
    pub(super) streams: UnboundedReceiver<LinkStream>,
}

impl TransportInbox {
    #[allow(clippy::new_without_default, reason = "one is made for each node")]
    pub fn new() -> Self {
        let (sender, events) = channel();
        let (opened, streams) = unbounded_channel();
        let receiver = Arc::new(TransportReceiver {
            events: sender,
            opened,
            messages: OnceLock::new(),
        });
        TransportInbox {
            receiver,
            events,
            streams,
        }
    }

    /// Returns the handler for frames and link events, to be registered with the transport between
    /// nodes.
    pub fn receiver(&self) -> Arc<dyn LinkHandler> {
        self.receiver.clone()
    }

    /// Returns the handlers for frames on message paths.
    pub(super) fn path_handlers(&self, workers: u16) -> PathHandlers {
        let handler = |may_wait| -> Arc<dyn PathHandler> {
            Arc::new(PathReceiver {
                receiver: self.receiver.clone(),
                incoming: OnceLock::new(),
                may_wait,
            })
        };
        PathHandlers {
            workers: (0..workers).map(|_| handler(false)).collect(),
            large: handler(true),
        }
    }
}

pub(super) struct TransportReceiver {
    pub events: Sender<MetadataEvent>,
    opened: UnboundedSender<LinkStream>,
    /// Handler for frames on the channel for client messages. Set while this node is being built.
    pub messages: OnceLock<MessageHandler>,
}

/// Handler for frames on the channel for client messages.
pub(super) struct MessageHandler {
    pub incoming: Incoming,
    pub routing: Arc<RoutingTable>,
    pub claims: Arc<Claims>,
    pub wills: Arc<Wills>,
}

impl MessageHandler {
    /// Handles a frame. `path` is set if the frame arrived on one of the per-thread connections between nodes, and
    /// contains that thread's message receiver and the connection on which to send confirmations.
    fn receive(&self, from: NodeId, frame: &[u8], path: Option<OnPath<'_>>) {
        if let Err(error) = self.try_receive(from, frame, path) {
            tracing::warn!(node = %from, %error, "cannot decode client messages from another node, dropping them: update the older of the two nodes");
        }
    }

    fn try_receive(
        &self,
        from: NodeId,
        frame: &[u8],
        path: Option<OnPath<'_>>,
    ) -> Result<(), DecodeError> {
        match read_message_frame(frame)? {
            MessageFrame::Batch(header, messages) => {
                let (incoming, reply) = path.unzip();
                let incoming = incoming.unwrap_or(&self.incoming);
                return incoming.receive(from, header, messages, reply);
            }
            MessageFrame::Confirmed {
                epoch,
                thread,
                number,
            } => {
                if let Some(link) = self.routing.links.load().get(&from) {
                    link.confirmed(epoch, thread, number);
                }
            }
            MessageFrame::Busy { subscription } => {
                self.routing.groups.mark_busy(subscription, from);
            }
            MessageFrame::Members(groups) => {
                for (subscription, counts) in groups {
                    self.routing.groups.set_counts(subscription, from, counts);
                }
            }
            MessageFrame::Pause { level, publishers } => {
                let router = self.incoming.router();
                router.pause_publishers(&publishers, level, PAUSE_DURATION);
            }
            MessageFrame::Refuse { filters, partition } => {
                for filter in &filters {
                    let filter = TopicFilter::new_bounded(filter, usize::MAX);
                    let filter = filter.map_err(|_| DecodeError("invalid topic filter"))?;
                    (self.incoming.router()).refuse_publishes_for_full_remote_queue(
                        filter,
                        partition.clone(),
                        PAUSE_DURATION,
                    );
                }
            }
            MessageFrame::Usage { store, tenants } => {
                let router = self.incoming.router();
                let now = router.now().monotonic;
                if tenants.is_empty() {
                    router.tenants().record_complete_report(store);
                }
                for (name, usage) in tenants {
                    router.tenants().account(name).report(store, usage, now);
                }
            }
            MessageFrame::QueuesDelivered { store, before } => {
                let earlier_queues = &self.routing.links.earlier_queues;
                earlier_queues.record_report(store, before);
            }
            MessageFrame::Claim(frame) => self.claims.receive(from, frame),
            MessageFrame::Will(frame) => self.wills.receive(from, frame),
        }
        Ok(())
    }
}

type OnPath<'a> = (&'a Incoming, &'a Arc<dyn ReturnPath>);

/// Receiving end of the message paths of one thread.
struct PathReceiver {
    receiver: Arc<TransportReceiver>,
    /// Receiver of this thread's message batches. Created when the first frame arrives, so that its task that sends
    /// batch confirmations is spawned on the thread that receives the frames.
    incoming: OnceLock<Incoming>,
    /// Whether frames may wait for memory. Those of workers may not, because they show that this node responds.
    may_wait: bool,
}

impl PathHandler for PathReceiver {
    fn frame_received(&self, from: NodeId, frame: Bytes, reply: &Arc<dyn ReturnPath>) {
        // Workers never wait here, because they start after the node is built.
        let messages = self.receiver.messages.wait();
        let incoming = self.incoming.get_or_init(|| {
            let (incoming, confirmations) = messages.incoming.new_receiver_and_confirmation_task();
            tokio::spawn(confirmations);
            incoming
        });
        messages.receive(from, &frame, Some((incoming, reply)));
    }

    fn admit_large_frame(&self, frame_bytes: usize) -> Option<BoxFuture<FramePermit>> {
        let messages = self.receiver.messages.get().filter(|_| self.may_wait)?;
        let router = messages.incoming.router().clone();
        Some(Box::pin(large_frames::admit(router, frame_bytes)))
    }
}

impl LinkHandler for TransportReceiver {
    fn connected(&self, peer: NodeId) {
        let _ = self.events.send(MetadataEvent::Connected(peer));
    }

    fn disconnected(&self, peer: NodeId, _reason: &str) {
        // The end of a link must be handled before a new link to the same node comes up.
        if let Some(messages) = self.messages.get()
            && let Some(link) = messages.routing.links.load().get(&peer)
        {
            link.handle_connection_lost();
        }
        let _ = self.events.send(MetadataEvent::Disconnected(peer));
    }

    fn frame_received(&self, from: NodeId, channel: Channel, frame: Bytes) {
        match channel {
            Channel::Messages => {
                // Links can be up a moment before the handler is set, so this call waits for it.
                self.messages.wait().receive(from, &frame, None);
            }
            _ => drop(self.events.send(MetadataEvent::Frame(from, channel, frame))),
        }
    }

    fn process_exited(&self, secret: &ExitSecret) {
        if let Some(messages) = self.messages.get()
            && let Some((node, epoch)) = messages
                .routing
                .links
                .find_process(process_id_from_exit_secret(secret))
        {
            let _ = self.events.send(MetadataEvent::ProcessEnded(node, epoch));
        }
    }

    fn stream_opened(&self, _: NodeId, stream: LinkStream) {
        // Sending fails only during shutdown, which closes the stream.
        let _ = self.opened.send(stream);
    }
}

/// Returns the number that identifies a node's process in the metadata log, derived from its
/// secret.
pub fn process_id_from_exit_secret(secret: &ExitSecret) -> u64 {
    let digest = Sha256::digest(secret);
    let first = digest.iter().take(8);
    first.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

//! Transfer of snapshots of the cluster state between nodes.

use std::iter::Peekable;

use bytes::Bytes;
use dunlin_meta::{ClusterState, DecodeError, NodeId, SnapshotDecoder};
use dunlin_peer::{Channel, SendError, Transport};

use crate::frames::control::BulkFrame;
use crate::frames::encode;

#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    outgoing: Vec<OutgoingSnapshot>,
    /// Snapshot that is being received from another node.
    incoming: SnapshotDecoder,
    /// Completely received snapshot with its log index, until Raft installs it.
    received: Option<(u64, ClusterState)>,
}

/// Snapshot that is being sent to a node.
struct OutgoingSnapshot {
    to: NodeId,
    /// Frames are encoded when the link has room for them, because a snapshot can be large.
    frames: Peekable<Box<dyn Iterator<Item = Bytes> + Send>>,
}

impl SnapshotTransfers {
    /// Starts to send a snapshot of the state to a node. `message` is the Raft message that
    /// announces the snapshot.
    pub fn start(&mut self, to: NodeId, state: &ClusterState, message: Vec<u8>) {
        let chunks = state.snapshot();
        let chunks = chunks.map(|chunk| encode(&BulkFrame::SnapshotChunk { chunk }));
        let end = encode(&BulkFrame::SnapshotEnd { message });
        let frames: Box<dyn Iterator<Item = Bytes> + Send> = Box::new(chunks.chain([end]));
        let frames = frames.peekable();
        self.outgoing.push(OutgoingSnapshot { to, frames });
    }

    /// Continues to send snapshots until the links are full. Returns the nodes to which a transfer
    /// has ended, and whether all frames were sent.
    pub fn send_and_report_transfer_success(
        &mut self,
        transport: &dyn Transport,
    ) -> Vec<(NodeId, bool)> {
        let mut ended = Vec::new();
        self.outgoing.retain_mut(|snapshot| {
            while let Some(frame) = snapshot.frames.peek() {
                match transport.send(snapshot.to, Channel::Bulk, 0, frame.clone()) {
                    Ok(()) => drop(snapshot.frames.next()),
                    Err(SendError::Full) => return true,
                    Err(SendError::NotConnected) => {
                        ended.push((snapshot.to, false));
                        return false;
                    }
                }
            }
            ended.push((snapshot.to, true));
            false
        });
        ended
    }

    /// Returns whether a received chunk follows the chunks that have arrived so far.
    pub fn is_next_snapshot_chunk(&self, chunk: &[u8]) -> bool {
        self.incoming.is_next(chunk)
    }

    /// Adds a received chunk.
    ///
    /// # Errors
    /// Returns an error if this version cannot decode the chunk.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), DecodeError> {
        self.incoming.add(chunk)
    }

    /// Returns the state after all chunks have arrived.
    ///
    /// # Errors
    /// Returns an error if chunks are missing.
    pub fn finish(&mut self) -> Result<ClusterState, DecodeError> {
        std::mem::take(&mut self.incoming).finish()
    }

    /// Drops an incomplete snapshot, for example because the link has ended.
    pub fn cancel(&mut self) {
        self.incoming = SnapshotDecoder::default();
    }

    /// Keeps a complete snapshot until Raft installs it.
    pub fn keep(&mut self, index: u64, state: ClusterState) {
        self.received = Some((index, state));
    }

    /// Takes the complete snapshot of this log index.
    pub fn take(&mut self, index: u64) -> Option<ClusterState> {
        let (_, state) = self.received.take_if(|(of, _)| *of == index)?;
        Some(state)
    }
}

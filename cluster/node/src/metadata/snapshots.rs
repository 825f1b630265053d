//! Transfer of snapshots of the cluster state between nodes.
//!
//! The leader sends no entries to a node while its snapshot is in transit. They could overtake the chunks, and their
//! rejection would start another snapshot.

use std::iter::Peekable;

use bytes::Bytes;
use dunlin_meta::{ClusterState, DecodeError, NodeId, SnapshotDecoder};
use dunlin_peer::{Channel, SendError, Transport};

use crate::frames::control::BulkFrame;
use crate::frames::encode;

/// Size of the frames that are encoded and sent in one step, for all nodes together.
const STEP_BYTES: usize = 1 << 20;

/// Maximum number of ticks for which a sent snapshot counts as in transit. Each [`STEP_BYTES`] add one tick.
const MAX_TRANSIT_TICKS: usize = 50;

#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    outgoing: Vec<OutgoingSnapshot>,
    /// Nodes for which the links have accepted a whole snapshot, with the remaining ticks until Raft is told so.
    ///
    /// Raft continues without this report as soon as the node confirms the snapshot. After the report, it sends entries,
    /// which would overtake the buffered chunks. The node would reject them, and get another snapshot.
    in_transit: Vec<(NodeId, usize)>,
    /// Size of the frames that the last step has sent.
    step_bytes: usize,
    /// Snapshot that is being received from another node.
    pub incoming: SnapshotDecoder,
    /// Completely received snapshot with its log index, until Raft installs it.
    received: Option<(u64, ClusterState)>,
}

/// Snapshot that is being sent to a node.
struct OutgoingSnapshot {
    to: NodeId,
    sent_bytes: usize,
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
        self.in_transit.retain(|(node, _)| *node != to);
        self.outgoing.push(OutgoingSnapshot {
            to,
            sent_bytes: 0,
            frames,
        });
    }

    /// Continues to send snapshots until the links are full or [`STEP_BYTES`] are sent. Returns the nodes to which a
    /// transfer has ended, and whether all frames were sent.
    pub fn send_and_report_transfer_success(
        &mut self,
        transport: &dyn Transport,
    ) -> Vec<(NodeId, bool)> {
        let mut ended = Vec::new();
        let mut bytes = 0;
        self.outgoing.retain_mut(|snapshot| {
            while let Some(frame) = snapshot.frames.peek() {
                if bytes >= STEP_BYTES {
                    return true;
                }
                let frame_bytes = frame.len();
                match transport.send(snapshot.to, Channel::Bulk, 0, frame.clone()) {
                    Ok(()) => {
                        bytes += frame_bytes;
                        snapshot.sent_bytes += frame_bytes;
                        snapshot.frames.next();
                    }
                    Err(SendError::Full) => return true,
                    Err(SendError::NotConnected) => {
                        ended.push((snapshot.to, false));
                        return false;
                    }
                }
            }
            let ticks = MAX_TRANSIT_TICKS.min(snapshot.sent_bytes / STEP_BYTES);
            self.in_transit.push((snapshot.to, ticks));
            false
        });
        self.step_bytes = bytes;
        let arrived = self.in_transit.extract_if(.., |(_, ticks)| *ticks == 0);
        ended.extend(arrived.map(|(node, _)| (node, true)));
        ended
    }

    /// Advances the time of the snapshots in transit. Call it at each tick of Raft.
    pub fn tick(&mut self) {
        for (_, ticks) in &mut self.in_transit {
            *ticks = ticks.saturating_sub(1);
        }
    }

    /// Stops waiting for a snapshot in transit to a node, because the link to the node has ended.
    pub fn disconnected(&mut self, node: NodeId) {
        for (_, ticks) in self.in_transit.iter_mut().filter(|(to, _)| *to == node) {
            *ticks = 0;
        }
    }

    /// Returns whether a snapshot has frames that no link has accepted yet.
    pub fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether the last step has ended at its size limit, so that the next one needn't wait for the links.
    pub fn has_more_to_send(&self) -> bool {
        self.step_bytes >= STEP_BYTES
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

#[cfg(test)]
mod tests {
    use dunlin_meta::Command;

    use super::*;
    use crate::testing::{MockTransport, apply_command, cluster_of_version, id};

    #[test]
    fn large_snapshots_are_sent_in_steps() {
        let mut state = cluster_of_version(6);
        let entries = (0..600).map(|key| (format!("{key}"), "x".repeat(4_000)));
        let command = Command::EditAccess {
            version: 0,
            entries: entries.collect(),
        };
        apply_command(&mut state, 1, command);
        let chunks = state.snapshot();
        let chunks = chunks.map(|chunk| encode(&BulkFrame::SnapshotChunk { chunk }));
        let frames =
            Vec::from_iter(chunks.chain([encode(&BulkFrame::SnapshotEnd { message: vec![9] })]));

        let transport = MockTransport::default();
        let mut transfers = SnapshotTransfers::default();
        let mut expected = Vec::new();
        for node in [id(2), id(3)] {
            transfers.start(node, &state, vec![9]);
            expected.extend(frames.iter().map(|frame| (node, frame.clone())));
        }
        // The thread must sleep while the links are full.
        *transport.capacity.lock() = Some(0);
        let mut ended = transfers.send_and_report_transfer_success(&transport);
        assert!(!transfers.has_more_to_send());

        *transport.capacity.lock() = None;
        let mut sent = Vec::new();
        while transfers.is_sending() {
            ended.extend(transfers.send_and_report_transfer_success(&transport));
            let step = transport.take();
            let bytes: usize = step.iter().map(|(_, frame)| frame.len()).sum();
            assert!(bytes < 2 * STEP_BYTES, "{bytes} bytes");
            assert!(transfers.has_more_to_send() || !transfers.is_sending());
            sent.extend(step);
        }
        assert!(sent == expected);

        // The two steps of each snapshot may be in transit for two ticks, unless the link ends.
        assert!(ended.is_empty());
        transfers.disconnected(id(3));
        for node in [id(3), id(2)] {
            transfers.tick();
            let ended = transfers.send_and_report_transfer_success(&transport);
            assert_eq!(ended, [(node, true)]);
        }
    }
}

//! Stream between two nodes for the frames of a move.

use std::io;
use std::time::Duration;

use dunlin_framing::{Frame, FrameStream};
use dunlin_meta::{DecodeError, NodeId};
use dunlin_peer::LinkStream;
use dunlin_service::Request;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::frames::moves::MoveFrame;
use crate::metadata::handle::ProposeError;
use crate::node::Node;

/// Maximum time for one step of a move. Connected clients of the moving sessions wait meanwhile.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(2);

impl Frame for MoveFrame {
    /// A frame can contain a message of the largest size.
    const MAX_BYTES: u32 = 1 << 29;
    const TIMEOUT: Duration = STEP_TIMEOUT;
}

/// Reason why a move is cancelled.
#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "another node has cancelled the move, usually because it could not deliver its queued messages for other nodes in time"
    )]
    Cancelled,
    #[error(
        "a step of the session move timed out: another node did not respond in time, or this node's disk is slow"
    )]
    Timeout(#[from] Elapsed),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(
        "this node cannot create the sessions: it has reached limits.sessions, or is still deleting earlier sessions of these clients"
    )]
    NoCopies,
    #[error(
        "the other node is giving another queue, stream or partition away, or has postponed this move"
    )]
    Busy,
    #[error("its messages would take too much of the space that this node has left in limits.disk")]
    TooLarge,
    #[error("this node has run short of disk space or memory during the copy, or is not ready")]
    NoRoom,
    #[error(
        "it keeps running on the other node, usually because its consumers are busy with long jobs"
    )]
    NotStopped,
    #[error("another node has sent an unexpected frame")]
    UnexpectedFrame,
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    #[error(
        "one of the nodes that the session move needs is down, stopping, or short of memory or disk space: see `dunlin cluster status`"
    )]
    Unavailable,
    #[error(
        "no other node has an up-to-date replica of this node's session store, so sessions moved here would have only one copy"
    )]
    NoReplica,
}

pub(super) struct MoveStream(pub FrameStream<LinkStream>);

impl MoveStream {
    pub async fn open(node: &Node, to: NodeId) -> Result<Self, MoveError> {
        let call = timeout(STEP_TIMEOUT, node.call(to, &Request::Move {})).await??;
        Ok(MoveStream(FrameStream(call.into_stream())))
    }

    pub async fn send(&mut self, frame: MoveFrame) -> Result<(), MoveError> {
        Ok(self.0.send(&frame).await?)
    }

    /// Receives a frame that must begin within `time`.
    pub async fn receive(&mut self, time: Duration) -> Result<MoveFrame, MoveError> {
        match self.0.receive_within(Some(time)).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(MoveError::Cancelled),
            frame => Ok(frame?),
        }
    }

    pub async fn expect(&mut self, frame: MoveFrame, time: Duration) -> Result<(), MoveError> {
        let is_expected = self.receive(time).await? == frame;
        is_expected.then_some(()).ok_or(MoveError::UnexpectedFrame)
    }

    /// Sends a request whose only response is `Done`.
    pub async fn call(&mut self, request: MoveFrame) -> Result<(), MoveError> {
        self.send(request).await?;
        self.expect(MoveFrame::Done {}, STEP_TIMEOUT).await
    }
}

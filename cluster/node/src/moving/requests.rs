//! Requests that the target of a move sends to other nodes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_framing::FrameStream;
use dunlin_router::Dispatch;

use super::flush::wait_until_published_messages_delivered;
use super::precopy::Reserved;
use super::source::{TARGET_TIMEOUT, give_sessions};
use super::stream::{MoveError, MoveStream};
use crate::frames::moves::MoveFrame;
use crate::node::Node;

/// From now on, takes part in the moves of sessions to other nodes. Must be called on the thread of
/// [`serve_peers`](crate::serve_peers).
pub fn serve_moves(node: &Arc<Node>, dispatch: Rc<RefCell<Dispatch>>) {
    let own = node.clone();
    node.dispatcher().moves.serve(async move |call, ()| {
        let stream = MoveStream(FrameStream(Box::new(call.into_stream())));
        // The other node reports failed moves.
        let _ = serve(&own, &dispatch, stream).await;
        Ok(())
    });
}

async fn serve(
    node: &Node,
    dispatch: &RefCell<Dispatch>,
    mut stream: MoveStream,
) -> Result<(), MoveError> {
    let router = dispatch.borrow().router().clone();
    let mut reserved = None;
    loop {
        // The timeout is long, because a stream that only carries `Flush` requests is idle while the target receives
        // long queues from another node.
        let time = if reserved.is_some() {
            2 * TARGET_TIMEOUT
        } else {
            60 * TARGET_TIMEOUT
        };
        match stream.receive(time).await? {
            MoveFrame::Flush { index } => {
                wait_until_published_messages_delivered(node, &router, index).await?
            }
            MoveFrame::Hurry {} => {
                node.moves().begin_rebalance();
                node.ticks().note_activity();
            }
            MoveFrame::Reserve {
                client_ids,
                free_bytes,
            } => match Reserved::new(node, &router, client_ids, free_bytes) {
                Ok(accepted) => reserved = Some(accepted),
                Err(refusal) => stream.send(refusal).await?,
            },
            MoveFrame::Precopy { session } => {
                let reserved = reserved.as_mut().ok_or(MoveError::UnexpectedFrame)?;
                reserved.send_pages(session, &router, &mut stream).await?;
            }
            MoveFrame::Stop {} => {
                let reserved = reserved.as_ref().ok_or(MoveError::UnexpectedFrame)?;
                reserved.stop(&router).await?;
            }
            MoveFrame::HoldWithBacklogs {
                request,
                free_bytes,
            } => {
                return give_sessions(node, dispatch, stream, request, free_bytes, reserved).await;
            }
            _ => return Err(MoveError::UnexpectedFrame),
        }
        stream.send(MoveFrame::Done {}).await?;
    }
}

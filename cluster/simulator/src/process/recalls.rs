//! Counts how often a stream takes batches back from readers on other nodes. The broker has no metric for that.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use dunlin_net::ByteStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::environment::Environment;

/// Encoding of the frame `FrameToConsumer::Recall`, including its length prefix. The frame is sent after an idle period, so it is
/// the only content of its write.
const RECALL: [u8; 5] = [0, 0, 0, 1, 6];

/// Counts the `FrameToConsumer::Recall` frames that the node hosting a stream writes to a consumer on another node.
pub struct RecallCounter {
    stream: Box<dyn ByteStream>,
    environment: Rc<Environment>,
}

impl RecallCounter {
    pub fn new(stream: Box<dyn ByteStream>, environment: Rc<Environment>) -> Self {
        RecallCounter {
            stream,
            environment,
        }
    }
}

impl AsyncRead for RecallCounter {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for RecallCounter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if written.is_ready() && bytes == RECALL {
            let recalls = &self.environment.recalls;
            recalls.set(recalls.get() + 1);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

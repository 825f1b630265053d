//! The stream of one request, at either end.
//!
//! Frames have the encoding of the metadata log. A receiver waits without a limit only where the other node's next step
//! has none, such as the load of a replica in a handover. Replication and the links of queues and streams keep their
//! own batched frames in a call.

use std::io;
use std::time::Duration;

use dunlin_framing::{Frame, FrameStream, with_timeout};
use dunlin_net::ByteStream;
use dunlin_wire::Versioned;
use tokio::io::{AsyncRead, AsyncWrite, join, split};

use crate::request::Request;

/// Stream between two nodes whose [`Request`] has been sent or received.
pub struct Call<S = Box<dyn ByteStream>> {
    frames: FrameStream<S>,
}

impl Call {
    /// Creates one end of a call within this process, which needs no request.
    pub fn local(stream: impl ByteStream + 'static) -> Self {
        Call {
            frames: FrameStream(Box::new(stream)),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Call<S> {
    /// Waits for a new stream, and sends a request if all nodes of a cluster with this version can read it.
    ///
    /// # Errors
    /// The stream has failed, both steps have taken longer than five seconds, or the request needs a later version.
    pub async fn open(
        stream: impl Future<Output = io::Result<S>>,
        request: &Request,
        cluster_version: u16,
    ) -> io::Result<Self> {
        if request.introduced_in() > cluster_version {
            return Err(io::Error::other("not all nodes are updated yet"));
        }
        let open = async {
            let mut frames = FrameStream(stream.await?);
            frames.send(request).await?;
            Ok(Call { frames })
        };
        with_timeout(Some(Request::TIMEOUT), open).await
    }

    /// Reads the request from a stream that another node has opened.
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the request is invalid.
    pub async fn accept(stream: S) -> io::Result<(Request, Self)> {
        let mut frames = FrameStream(stream);
        let request = frames.receive().await?;
        Ok((request, Call { frames }))
    }

    /// Sends a frame, like [`FrameStream::send`].
    ///
    /// # Errors
    /// The stream has failed or stalled.
    pub async fn send<F: Frame>(&mut self, frame: &F) -> io::Result<()> {
        self.frames.send(frame).await
    }

    /// Receives a frame, like [`FrameStream::receive`].
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive<F: Frame>(&mut self) -> io::Result<F> {
        self.frames.receive().await
    }

    /// Receives a frame, like [`FrameStream::receive_within`].
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive_within<F: Frame>(&mut self, limit: Option<Duration>) -> io::Result<F> {
        self.frames.receive_within(limit).await
    }

    /// Returns the stream, for bytes between frames.
    pub fn stream(&mut self) -> &mut S {
        &mut self.frames.0
    }

    pub fn into_stream(self) -> S {
        self.frames.0
    }

    /// Erases the type of the stream.
    pub fn boxed(self) -> Call
    where
        S: Send + 'static,
    {
        let (reader, writer) = split(self.frames.0);
        Call {
            frames: FrameStream(Box::new(join(reader, writer))),
        }
    }
}

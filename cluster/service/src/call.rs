//! The stream of one request, at either end.
//!
//! Frames have the encoding of the metadata log. A receiver waits without a limit only where the other node's next step
//! has none, such as the load of a replica in a handover. Replication and the links of queues and streams keep their
//! own batched frames in a call.
//!
//! Until a process knows that the cluster has version 6, it sends the form of `version_5.rs`. The called node
//! recognizes the form by the first byte of the frame, and replies in the same form.

use std::io::{self, ErrorKind};
use std::time::Duration;

use dunlin_framing::{Frame, FrameStream, with_timeout};
use dunlin_net::ByteStream;
use dunlin_wire::{Versioned, decode};
use tokio::io::{AsyncRead, AsyncWrite, join, split};

use crate::request::Request;
use crate::version_5::{self, Version5Frame};

/// Stream between two nodes whose [`Request`] has been sent or received.
///
/// The frames of this crate are exchanged through its methods, which use the form of the request in both directions. All
/// other content is the same in each cluster version, and uses [`into_stream`](Self::into_stream).
pub struct Call<S = Box<dyn ByteStream>> {
    frames: FrameStream<S>,
    is_version_5: bool,
}

impl Call {
    /// Creates one end of a call within this process, which needs no request.
    pub fn local(stream: impl ByteStream + 'static) -> Self {
        Call {
            frames: FrameStream(Box::new(stream)),
            is_version_5: false,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Call<S> {
    /// Waits for a new stream, and sends a request in the form that all nodes of a cluster with this version can read.
    ///
    /// # Errors
    /// The stream has failed, both steps have taken longer than five seconds, or the request needs a later version.
    pub async fn open(
        stream: impl Future<Output = io::Result<S>>,
        request: &Request,
        cluster_version: u16,
    ) -> io::Result<Self> {
        let open = async {
            let mut frames = FrameStream(stream.await?);
            let is_version_5 = cluster_version <= 5;
            if is_version_5 {
                version_5::write_request(&mut frames.0, request).await?;
            } else if request.introduced_in() <= cluster_version {
                frames.send(request).await?;
            } else {
                return Err(io::Error::other("not all nodes are updated yet"));
            }
            Ok(Call {
                frames,
                is_version_5,
            })
        };
        with_timeout(Some(Request::TIMEOUT), open).await
    }

    /// Reads the request from a stream that another node has opened. The first bytes tell its form, because two nodes
    /// don't learn of a new cluster version at the same moment.
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the request is invalid.
    pub async fn accept(mut stream: S) -> io::Result<(Request, Self)> {
        let first = Request::FRAMING.read(&mut stream).await?;
        let is_version_5 = version_5::is_request(&first);
        let request = if is_version_5 {
            version_5::read_request(&first, &mut stream).await?
        } else {
            decode(&first).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?
        };
        let call = Call {
            frames: FrameStream(stream),
            is_version_5,
        };
        Ok((request, call))
    }

    /// Sends a frame, like [`FrameStream::send`].
    ///
    /// # Errors
    /// The stream has failed or stalled.
    pub async fn send<F: Version5Frame>(&mut self, frame: &F) -> io::Result<()> {
        if self.is_version_5 {
            with_timeout(Some(F::TIMEOUT), frame.write_to(self.stream())).await
        } else {
            self.frames.send(frame).await
        }
    }

    /// Receives a frame, like [`FrameStream::receive`].
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive<F: Version5Frame>(&mut self) -> io::Result<F> {
        self.receive_within(Some(F::TIMEOUT)).await
    }

    /// Receives a frame, like [`FrameStream::receive_within`].
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive_within<F: Version5Frame>(
        &mut self,
        limit: Option<Duration>,
    ) -> io::Result<F> {
        if self.is_version_5 {
            with_timeout(limit, F::read_from(self.stream())).await
        } else {
            self.frames.receive_within(limit).await
        }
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
            is_version_5: self.is_version_5,
        }
    }
}

//! Connection of an HTTP client, as the main thread serves it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use dunlin_net::Stream;
use tokio::io::{AsyncRead, BufReader, Join, ReadBuf, ReadHalf, WriteHalf, join, split};

pub type ClientStream = Join<Input, WriteHalf<BufReader<Stream>>>;

/// Input that reports its end one poll late.
///
/// A client such as `nc` closes its side right after the request. If hyper reads both at once, it drops the request without
/// starting its handler. Its option `half_close` would prevent that, but keep the event streams of lost readers open.
pub struct Input {
    inner: ReadHalf<BufReader<Stream>>,
    has_ended: bool,
}

pub fn wrap(stream: BufReader<Stream>) -> ClientStream {
    let (inner, output) = split(stream);
    let input = Input {
        inner,
        has_ended: false,
    };
    join(input, output)
}

pub fn into_inner(stream: ClientStream) -> BufReader<Stream> {
    let (input, output) = stream.into_inner();
    input.inner.unsplit(output)
}

impl AsyncRead for Input {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        // TLS reports a close without its alert as an error. Like the end, it is reported again by the next read.
        if buffer.filled().len() == before && !self.has_ended {
            self.has_ended = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(result)
    }
}

//! Counterpart of the [`Poller`](crate::poller::Poller) for TLS, WebSocket and QUIC connections.
//!
//! These transports are asynchronous streams of `dunlin-net`. A [`Reactor`] presents them as non-blocking sockets: the
//! waker of each [`AsyncSocket`] reports its token as ready. The runtime only runs while the reactor waits, on the same
//! thread, so that no handover between threads adds to the measured latencies.

use crate::error::Error;
use crate::poller::{Ready, timespec};
use dunlin_net::client::ReadWrite;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use std::{
    future::poll_fn,
    io::{self, ErrorKind, Read, Write},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::unix::pipe;
use tokio::runtime::{Builder, Handle, Runtime};

/// Maximum time for notifying the broker of closed QUIC connections when the reactor is dropped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between checks whether all QUIC connections are closed.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Future that connects to the broker and performs the handshakes.
type Opening = Pin<Box<dyn Future<Output = io::Result<Box<dyn ReadWrite>>>>>;

/// Single-threaded runtime with a set of monitored sockets, each identified by a token.
pub(crate) struct Reactor {
    /// Timer for [`Reactor::wait`]. The runtime's timers are up to 2 ms late, which would count as latency of messages
    /// that are sent at a fixed rate. A timerfd can be read like a pipe.
    timer: pipe::Receiver,
    runtime: Runtime,
    woken: Arc<WokenSockets>,
    ready: Vec<usize>,
}

/// Connection that is read and written like a non-blocking socket. Reads and writes fail with `WouldBlock` during the
/// handshakes.
pub(crate) struct AsyncSocket {
    state: SocketState,
    waker: Waker,
}

impl Reactor {
    /// Creates a reactor that monitors no sockets yet.
    pub fn new() -> io::Result<Reactor> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        let timer = runtime.block_on(async { pipe::Receiver::from_owned_fd_unchecked(timer) })?;
        Ok(Reactor {
            timer,
            runtime,
            woken: Arc::default(),
            ready: Vec::new(),
        })
    }

    /// Creates a socket for the connection that `opening` establishes. The first read or write starts `opening`.
    pub fn add(
        &self,
        opening: impl Future<Output = io::Result<Box<dyn ReadWrite>>> + 'static,
        token: usize,
    ) -> AsyncSocket {
        let woken = Arc::clone(&self.woken);
        AsyncSocket {
            state: SocketState::Opening(Box::pin(opening), self.runtime.handle().clone()),
            waker: Arc::new(SocketWaker { token, woken }).into(),
        }
    }

    /// Waits until a socket is ready or `timeout` expires, and returns the number of ready sockets.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<usize> {
        if timeout.is_zero() || !self.woken.lock().tokens.is_empty() {
            // QUIC connections send their packets in tasks, which must also run if there is no reason to wait.
            self.runtime.block_on(tokio::task::yield_now());
        } else {
            let expiry = Itimerspec {
                it_interval: timespec(Duration::ZERO),
                it_value: timespec(timeout),
            };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &expiry)?;
            self.runtime.block_on(poll_fn(|cx| {
                if self.woken.poll_any(cx).is_ready() {
                    return Poll::Ready(Ok(()));
                }
                Pin::new(&mut self.timer).poll_read(cx, &mut ReadBuf::new(&mut [0; 8]))
            }))?;
        }
        self.ready.clear();
        std::mem::swap(&mut self.ready, &mut self.woken.lock().tokens);
        self.ready.sort_unstable();
        self.ready.dedup();
        Ok(self.ready.len())
    }

    /// Returns the ready socket at `index` from the last call of [`wait`](Self::wait).
    pub fn ready(&self, index: usize) -> Ready {
        Ready {
            token: self.ready[index],
            readable: true,
            writable: true,
        }
    }

    /// Runs `future` and the tasks of all connections until `future` completes.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Blocks the thread for `duration`. Unlike `std::thread::sleep`, keeps the background tasks of the connections
    /// running in the meantime.
    pub fn sleep(&self, duration: Duration) {
        self.block_on(async { tokio::time::sleep(duration).await });
    }
}

impl Drop for Reactor {
    /// Lets the tasks of dropped QUIC connections finish. Otherwise the broker would keep the connections until their
    /// idle timeout.
    fn drop(&mut self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while self.runtime.metrics().num_alive_tasks() > 0 && Instant::now() < deadline {
            self.sleep(CLOSE_CHECK_INTERVAL);
        }
    }
}

enum SocketState {
    Opening(Opening, Handle),
    Open(Box<dyn ReadWrite>),
    Failed,
}

impl AsyncSocket {
    /// Advances the handshakes if necessary, and then polls the stream with `operation`. If a handshake fails, the I/O
    /// error contains an [`Error`].
    fn poll<T>(
        &mut self,
        operation: impl FnOnce(Pin<&mut Box<dyn ReadWrite>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> io::Result<T> {
        let cx = &mut Context::from_waker(&self.waker);
        if let SocketState::Opening(opening, runtime) = &mut self.state {
            let context = runtime.enter();
            let opened = opening.as_mut().poll(cx);
            drop(context);
            match opened {
                Poll::Pending => return Err(ErrorKind::WouldBlock.into()),
                Poll::Ready(Ok(stream)) => {
                    self.state = SocketState::Open(stream);
                    // The new stream only calls the waker after a read has found no data.
                    self.waker.wake_by_ref();
                }
                Poll::Ready(Err(e)) => {
                    self.state = SocketState::Failed;
                    return Err(io::Error::other(Error::system("connect to the broker")(e)));
                }
            }
        }
        let SocketState::Open(stream) = &mut self.state else {
            return Err(ErrorKind::NotConnected.into());
        };
        match operation(Pin::new(stream), cx) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }
}

impl Read for AsyncSocket {
    /// Reads all available data that fits into `buffer`. Like level-triggered epoll, reports the socket as ready again
    /// if more data or the end of the stream may follow.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        loop {
            let before = buffer.filled().len();
            match self.poll(|stream, cx| stream.poll_read(cx, &mut buffer)) {
                Ok(()) if buffer.filled().len() > before && buffer.remaining() > 0 => continue,
                Err(e) if before == 0 => return Err(e),
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Ok(()) | Err(_) => self.waker.wake_by_ref(),
            }
            return Ok(buffer.filled().len());
        }
    }
}

impl Write for AsyncSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.poll(|stream, cx| stream.poll_write(cx, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.poll(|stream, cx| stream.poll_flush(cx))
    }
}

/// Sockets whose waker was called since the last wait.
#[derive(Default)]
struct WokenSockets(Mutex<WokenState>);

#[derive(Default)]
struct WokenState {
    /// Tokens of the sockets. Each read or write adds at most one entry.
    tokens: Vec<usize>,
    /// Waker of [`Reactor::wait`].
    reactor: Option<Waker>,
}

impl WokenSockets {
    fn lock(&self) -> MutexGuard<'_, WokenState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the waker of any socket has been called.
    fn poll_any(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut woken = self.lock();
        if woken.tokens.is_empty() {
            woken.reactor = Some(cx.waker().clone());
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

struct SocketWaker {
    token: usize,
    woken: Arc<WokenSockets>,
}

impl Wake for SocketWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = self.woken.lock();
        woken.tokens.push(self.token);
        let reactor = woken.reactor.take();
        drop(woken);
        if let Some(reactor) = reactor {
            reactor.wake();
        }
    }
}

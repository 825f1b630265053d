//! Runtime for quinn that lets the thread that writes to a stream also send the packets.
//!
//! A write only buffers its data and wakes the connection's *driver*, the future that sends and receives packets. If the
//! writer runs on another thread, that costs two system calls and a wake-up of the endpoint's thread.
//! [`write_and_transmit`] polls the driver instead.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::mem::DropGuard;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Instant;

use futures_util::FutureExt;
use parking_lot::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::{Sleep, sleep_until};

use crate::transport::BoxFuture;

thread_local! {
    /// Whether this thread is in the write of [`write_and_transmit`], and the write has not yet woken a driver.
    static IS_WRITING: Cell<bool> = const { Cell::new(false) };
    /// Driver that the current write has woken.
    static WOKEN: Cell<Option<Arc<Driver>>> = const { Cell::new(None) };
}

/// Runs each of quinn's drivers in a task of the current tokio runtime, and shares it with [`write_and_transmit`].
#[derive(Debug)]
pub(super) struct QuicRuntime;

impl Runtime for QuicRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer(Box::pin(sleep_until(deadline.into()))))
    }

    fn spawn(&self, future: BoxFuture<()>) {
        tokio::spawn(run(future));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// Calls `write`, which writes to a stream, and then sends the packets from this thread. The endpoint's thread sends them
/// if it is already handling the connection, and also sends whatever has to wait.
pub(crate) fn write_and_transmit<T>(write: impl FnOnce() -> T) -> T {
    IS_WRITING.set(true);
    let written = write();
    IS_WRITING.set(false);
    // The waker cannot poll the driver, because quinn calls it with the connection locked.
    if let Some(driver) = WOKEN.take() {
        driver.poll_outside_task();
    }
    written
}

/// Runs a driver until it ends, or until its runtime stops.
async fn run(future: BoxFuture<()>) {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let driver = Arc::new(Driver {
        future: Mutex::new(Some(future)),
        task,
        runtime: Handle::current(),
    });
    // The future contains its own waker, so it would never be freed without this. A runtime drops its tasks before it stops
    // its timers, so no writer can poll a stopped timer, which panics.
    let _stop = DropGuard::new(&driver, |driver| *driver.future.lock() = None);
    poll_fn(|_| driver.poll_locked(&mut driver.future.lock())).await;
}

/// Future of a connection or endpoint. It is always polled with the `Driver` as its waker, so a wake-up reaches the task
/// whichever thread has polled last.
struct Driver {
    /// `None` once the driver has ended.
    future: Mutex<Option<BoxFuture<()>>>,
    task: Waker,
    runtime: Handle,
}

impl Driver {
    fn poll_locked(self: &Arc<Self>, locked: &mut Option<BoxFuture<()>>) -> Poll<()> {
        if let Some(future) = locked {
            let waker = Waker::from(self.clone());
            ready!(future.as_mut().poll(&mut Context::from_waker(&waker)));
            *locked = None;
        }
        Poll::Ready(())
    }

    fn poll_outside_task(self: &Arc<Self>) {
        let Some(mut locked) = self.future.try_lock() else {
            // The poll in progress may have missed the write.
            self.task.wake_by_ref();
            return;
        };
        // Timers and sockets register with the current runtime, and the writer's runtime may block or stop.
        let _entered = self.runtime.enter();
        // If the writer's task has used up its budget, tokio would postpone wake-ups until that task yields.
        let poll = unconstrained(poll_fn(|_| self.poll_locked(&mut locked)));
        let has_ended = poll.now_or_never().is_some();
        if has_ended {
            self.task.wake_by_ref();
        }
    }
}

impl Wake for Driver {
    fn wake(self: Arc<Self>) {
        if IS_WRITING.replace(false) {
            WOKEN.set(Some(self));
        } else {
            self.task.wake_by_ref();
        }
    }
}

/// Timer of a connection, which doesn't wake its thread at a deadline that was cancelled.
#[derive(Debug)]
struct Timer(Pin<Box<Sleep>>);

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        // `Sleep::reset` would wake the thread at the old deadline, and only then move the timer to a later one.
        self.0.set(sleep_until(deadline.into()));
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.0.as_mut(), context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Builder;
    use tokio::sync::mpsc::error::TryRecvError;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::task::yield_now;
    use tokio::time::timeout;

    use super::*;

    /// Starts a driver that calls `poll` with the number of each poll, from 1. Returns a channel with the waker of each
    /// poll, which closes when the driver is dropped.
    fn start(poll: fn(u32, &Waker) -> Poll<()>) -> UnboundedReceiver<Waker> {
        let (sender, polls) = unbounded_channel();
        let mut number = 0;
        QuicRuntime.spawn(Box::pin(poll_fn(move |context| {
            number += 1;
            let _ = sender.send(context.waker().clone());
            poll(number, context.waker())
        })));
        polls
    }

    async fn next(polls: &mut UnboundedReceiver<Waker>) -> Waker {
        let waker = timeout(Duration::from_secs(30), polls.recv()).await;
        waker.expect("a wake-up").expect("a running driver")
    }

    #[tokio::test]
    async fn a_write_polls_the_driver_instead_of_waking_its_task() {
        let mut polls = start(|_, _| Poll::Pending);
        let waker = next(&mut polls).await;
        write_and_transmit(|| waker.wake());
        let waker = polls.try_recv().expect("a poll by the writer");
        yield_now().await;
        assert!(polls.is_empty());

        // A write that wakes nothing must not catch a later wake-up.
        write_and_transmit(|| ());
        waker.wake();
        assert!(polls.is_empty());
        next(&mut polls).await;
    }

    #[tokio::test]
    async fn the_task_continues_what_the_writer_has_left() {
        let mut polls = start(|number, waker| {
            if number == 2 {
                waker.wake_by_ref();
            }
            Poll::Pending
        });
        let waker = next(&mut polls).await;
        write_and_transmit(|| waker.wake());
        polls.try_recv().expect("a poll by the writer");
        next(&mut polls).await;
    }

    #[tokio::test]
    async fn a_write_during_a_poll_causes_another_poll() {
        let mut polls = start(|number, waker| {
            if number == 1 {
                write_and_transmit(|| waker.wake_by_ref());
            }
            Poll::Pending
        });
        next(&mut polls).await;
        next(&mut polls).await;
    }

    #[tokio::test]
    async fn a_driver_that_ends_in_a_write_ends_its_task() {
        let mut polls = start(|number, _| match number {
            1 => Poll::Pending,
            _ => Poll::Ready(()),
        });
        let waker = next(&mut polls).await;
        write_and_transmit(|| waker.wake());
        yield_now().await;
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
        assert_eq!(polls.len(), 1);
    }

    #[tokio::test]
    async fn a_timer_expires_at_its_latest_deadline() {
        for first in [Duration::from_millis(10), Duration::from_secs(3600)] {
            let start = Instant::now();
            let mut timer = QuicRuntime.new_timer(start + first);
            let _ = poll_fn(|context| timer.as_mut().poll(context)).now_or_never();
            let deadline = start + Duration::from_millis(30);
            timer.as_mut().reset(deadline);
            let expired = poll_fn(|context| timer.as_mut().poll(context));
            let expired = timeout(Duration::from_secs(30), expired).await;
            expired.expect("a wake-up");
            assert!((deadline..start + Duration::from_secs(30)).contains(&Instant::now()));
        }
    }

    #[test]
    fn a_driver_stops_with_its_runtime() {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let (waker, mut polls) = runtime.block_on(async {
            let mut polls = start(|_, _| Poll::Pending);
            (next(&mut polls).await, polls)
        });
        drop(runtime);
        write_and_transmit(|| waker.wake_by_ref());
        assert_eq!(polls.try_recv().err(), Some(TryRecvError::Disconnected));
    }
}

//! The tokio runtime for quinn, with access to the tasks that quinn spawns.

use std::cell::RefCell;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

/// A background task of quinn, such as the driver of a connection.
pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

tokio::task_local! {
    static CAPTURED: RefCell<Vec<Task>>;
}

/// Runs `start`, and returns the tasks that a [`TaskCapturingRuntime`] would have spawned meanwhile. The caller must
/// spawn them.
pub(super) fn capture_tasks<T>(start: impl FnOnce() -> T) -> (T, Vec<Task>) {
    CAPTURED.sync_scope(RefCell::default(), || {
        (start(), CAPTURED.with(RefCell::take))
    })
}

/// Behaves like [`TokioRuntime`], except within [`capture_tasks`].
#[derive(Debug)]
pub(super) struct TaskCapturingRuntime;

impl Runtime for TaskCapturingRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, task: Task) {
        if CAPTURED.try_with(|_| ()).is_ok() {
            CAPTURED.with(|tasks| tasks.borrow_mut().push(task));
        } else {
            TokioRuntime.spawn(task);
        }
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

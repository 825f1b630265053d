//! Order of the tasks of a worker.

use std::future::poll_fn;
use std::task::Poll;

/// Continues after the tasks that are ready now, without waiting for a poll of the sockets.
pub(super) async fn run_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

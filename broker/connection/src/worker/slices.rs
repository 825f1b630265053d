//! Task of a worker that queues messages with very many recipients.

use std::cell::RefCell;
use std::time::Duration;

use dunlin_router::{Dispatch, Router, SliceOutcome};
use tokio::task::yield_now;
use tokio::time::sleep;

/// Pause while another thread works on a slice or has to catch up.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Runs one slice after each poll of the worker's sockets, as long as there are such messages. Never returns.
pub(super) async fn run(router: &Router, dispatch: &RefCell<Dispatch>) {
    loop {
        router.wait_for_large_fan_out().await;
        loop {
            let outcome = dispatch.borrow_mut().run_slice();
            match outcome {
                SliceOutcome::Done => break,
                // The connections that the slice has woken run first.
                SliceOutcome::More => yield_now().await,
                SliceOutcome::Wait => sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

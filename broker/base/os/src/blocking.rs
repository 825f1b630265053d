//! Keeps slow work off the main thread, whose tasks all wait meanwhile.

use std::panic::resume_unwind;
use std::pin::Pin;

use tokio::task::spawn_blocking;

/// Future that stays on the thread that has created it.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs `work` on another thread, and returns its result or continues its panic.
pub async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is stopping, and drops this task too.
        Err(_) => std::future::pending().await,
    }
}

//! Runtime of `dunlin pub` and `dunlin sub`.

use crate::Failure;

/// Runs `dunlin pub` or `dunlin sub` on a new single-threaded runtime.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format!("cannot start: {error}")))?;
    let result = runtime.block_on(work);
    // Lets the task of a dropped QUIC connection notify the broker, as the kernel does for TCP.
    runtime.block_on(tokio::task::yield_now());
    result
}

//! Takes the warnings of one thread, so that they reach the caller instead of the log.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use dunlin_process::logging;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;

/// Runs `work`, and returns its result with the text of its first warning or error.
pub fn first_during<T>(work: impl FnOnce() -> T) -> (T, Option<String>) {
    let warning = Arc::new(OnceLock::<String>::new());
    let first = warning.clone();
    let subscriber = logging::subscriber(LevelFilter::WARN, move |event| {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                first.get_or_init(|| format!("{value:?}"));
            }
        });
    });
    let result = tracing::subscriber::with_default(subscriber, work);
    (result, warning.get().cloned())
}

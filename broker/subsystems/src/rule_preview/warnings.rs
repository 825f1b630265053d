//! Takes the warnings of one thread, so that they reach the caller instead of the log.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// Runs `work`, and returns its result with the text of its first warning or error.
pub fn first_during<T>(work: impl FnOnce() -> T) -> (T, Option<String>) {
    let warning = Arc::new(FirstWarning(OnceLock::new()));
    let result = tracing::subscriber::with_default(warning.clone(), work);
    (result, warning.0.get().cloned())
}

struct FirstWarning(OnceLock<String>);

impl Subscriber for FirstWarning {
    fn enabled(&self, what: &Metadata<'_>) -> bool {
        what.is_event() && *what.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                self.0.get_or_init(|| format!("{value:?}"));
            }
        });
    }

    // Spans are always disabled, so the methods for spans do nothing.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

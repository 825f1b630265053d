//! Records what plugins write to the log.

use std::{fmt::Debug, sync::Once};

use parking_lot::Mutex;
use tracing::{Event, Metadata, Subscriber, field::Field, span};

/// Name of the plugin, and level and text of each line.
static LINES: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Starts recording for all threads and tests of the process.
pub fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        tracing::subscriber::set_global_default(Recorder).expect("the only subscriber");
    });
}

/// Returns the lines of the plugin with this name, such as `INFO hello`.
pub fn lines_of(plugin: &str) -> Vec<String> {
    let lines = LINES.lock();
    let own = lines.iter().filter(|(name, _)| name == plugin);
    own.map(|(_, line)| line.clone()).collect()
}

struct Recorder;

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "dunlin_plugins::instance::output"
    }

    fn event(&self, event: &Event<'_>) {
        let mut plugin = String::new();
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "plugin" {
                plugin = format!("{value:?}").replace('"', "");
            } else {
                line = format!("{} {value:?}", event.metadata().level());
            }
        });
        LINES.lock().push((plugin, line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

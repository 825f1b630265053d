//! Logging: destinations, levels and the `tracing` subscriber.

mod format;
mod writer;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use dunlin_config::{LogDestination, LogFormat, LogLevel, LoggingConfig};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, Registry, reload};

use format::LineFormat;
use writer::LogWriter;

/// The thread that writes the log cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("cannot start the log writer: {0}")]
pub struct LogError(io::Error);

/// Maximum time to write the last log lines when the process exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Writer of the process's global subscriber. Not set if the log is off.
static WRITER: OnceLock<LogWriter> = OnceLock::new();

/// Controls the log of a running broker. Clones control the same log.
#[derive(Clone)]
pub struct LogHandle {
    level: reload::Handle<LevelFilter, Registry>,
    /// Whether to reopen the log file before the next write.
    reopen: Arc<AtomicBool>,
}

impl LogHandle {
    /// Sets the minimum level of the log lines that are written.
    pub fn set_level(&self, level: LogLevel) {
        // This fails if another broker in the same process owns the log.
        let _ = self.level.reload(level_filter(level));
    }

    /// Reopens the log file before the next line is written. Call this after log rotation has moved the file.
    pub fn reopen(&self) {
        self.reopen.store(true, Ordering::Relaxed);
    }
}

/// Creates a subscriber that passes the events that `filter` enables to `write`. It has no spans.
pub fn subscriber(
    filter: impl Layer<Registry> + Send + Sync,
    write: impl Fn(&Event<'_>) + Send + Sync + 'static,
) -> impl Subscriber + Send + Sync {
    Registry::default().with(filter).with(EventLayer(write))
}

/// Passes events to a function. With the library's `fmt` layer, two log lines took 40 % of the instructions for a client
/// that connects and leaves.
struct EventLayer<F>(F);

impl<S: Subscriber, F: Fn(&Event<'_>) + 'static> Layer<S> for EventLayer<F> {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.is_event()
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        (self.0)(event);
    }
}

/// Sets up logging for the process. In a failover instance, each line ends with the name `instance`.
///
/// # Errors
/// The thread that writes the log cannot be started.
pub fn start(logging: &LoggingConfig, instance: Option<&str>) -> Result<LogHandle, LogError> {
    let reopen = Arc::new(AtomicBool::new(false));
    let lines = open_log_destination(&logging.destination, &reopen)?;
    let format = LineFormat {
        format: logging.format,
        timestamps: logging.timestamps,
    };
    let (writer, instance) = (lines.clone(), instance.map(str::to_owned));
    let (filter, level) = reload::Layer::new(level_filter(logging.level));
    let log = subscriber(filter, move |event| {
        if let Some(lines) = &writer {
            let mut line = format.line(event, SystemTime::now());
            if let Some(name) = &instance {
                format.append_field(&mut line, "failover_instance", name);
            }
            lines.push(&line, *event.metadata().level());
        }
    });
    // Setting the subscriber fails if another broker in the same process, as in tests, has already set one.
    if tracing::subscriber::set_global_default(log).is_ok()
        && let Some(lines) = lines
    {
        let _ = WRITER.set(lines);
    }
    Ok(LogHandle { level, reopen })
}

/// Waits briefly until the last log lines are written. Call this before the process exits or replaces itself.
pub fn flush() {
    if let Some(lines) = WRITER.get() {
        lines.flush(FLUSH_TIMEOUT);
    }
}

/// Writes warnings and errors to stderr. Used by commands such as `dunlin check`.
pub fn log_warnings_to_stderr() {
    let format = LineFormat {
        format: LogFormat::Text,
        timestamps: false,
    };
    let log = subscriber(LevelFilter::WARN, move |event| {
        eprint!("{}", format.line(event, SystemTime::now()));
    });
    let _ = tracing::subscriber::set_global_default(log);
}

fn level_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Off => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

fn open_log_destination(
    destination: &LogDestination,
    reopen: &Arc<AtomicBool>,
) -> Result<Option<LogWriter>, LogError> {
    let lines = match destination {
        LogDestination::Stderr => LogWriter::start(io::stderr()),
        LogDestination::Stdout => LogWriter::start(io::stdout()),
        LogDestination::Off => return Ok(None),
        LogDestination::File(path) => {
            let file = open(path).ok();
            // The first write tries again, and can log the error.
            reopen.store(file.is_none(), Ordering::Relaxed);
            LogWriter::start(LogFile {
                file,
                path: path.clone(),
                reopen: reopen.clone(),
            })
        }
    };
    lines.map(Some).map_err(LogError)
}

fn open(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    // The log contains client IDs and topics, so only the file's owner and its group may read it. Log collectors can
    // join the group.
    dunlin_os::file::open_log(path)
}

/// A log file that can be reopened after log rotation.
struct LogFile {
    path: PathBuf,
    /// `None` until the file can be opened. Meanwhile, the log goes to stderr.
    file: Option<File>,
    reopen: Arc<AtomicBool>,
}

impl io::Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.reopen.swap(false, Ordering::Relaxed) {
            match open(&self.path) {
                Ok(file) => self.file = Some(file),
                Err(error) => tracing::warn!(
                    path = %self.path.display(),
                    %error,
                    "cannot open the file in `logging.destination`, writing to {} until the next reload",
                    self.file.as_ref().map_or("stderr", |_| "the old one")
                ),
            }
        }
        match &mut self.file {
            Some(file) => file.write(bytes),
            None => io::stderr().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.as_mut().map_or(Ok(()), File::flush)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_writes_the_lines_that_wait_for_the_next_write() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let logging = LoggingConfig {
            destination: LogDestination::File(path.clone()),
            ..LoggingConfig::default()
        };
        start(&logging, None).unwrap();
        // The second line is logged during the pause after the first one.
        for line in ["the first line", "the last line"] {
            tracing::warn!("{line}");
            flush();
            assert!(std::fs::read_to_string(&path).unwrap().contains(line));
        }
    }
}

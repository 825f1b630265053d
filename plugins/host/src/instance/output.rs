//! Log lines of a plugin, from the import `log` and from its standard output and standard error.

use std::time::Instant;

use tracing::{debug, error, info, warn};

use crate::{
    bindings::dunlin::plugin::log::Level, fault::shorten, instance::context::PluginContext,
};

/// Maximum length of a log line from a plugin. Longer lines are truncated.
const MAX_LINE_BYTES: usize = 4 << 10;

/// Maximum length of [`Output::recorded_errors`].
const MAX_RECORDED_BYTES: usize = 2 << 10;

/// Output stream of a plugin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// Standard output and standard error of an instance, which are logged line by line.
#[derive(Default)]
pub(crate) struct Output {
    /// Start of the unfinished line of each [`Stream`], at most `MAX_LINE_BYTES`.
    unfinished: [Vec<u8>; 2],
    /// Start of the plugin's standard error. `None` unless a test case is running.
    pub(crate) recorded_errors: Option<Vec<u8>>,
}

impl Output {
    /// Logs the lines that `bytes` complete, and keeps the rest.
    pub(crate) fn write(&mut self, context: &PluginContext, stream: Stream, bytes: &[u8]) {
        if let Some(recorded) = &mut self.recorded_errors
            && stream == Stream::Stderr
        {
            append(recorded, bytes, MAX_RECORDED_BYTES);
        }
        let now = Instant::now();
        for part in bytes.split_inclusive(|&byte| byte == b'\n') {
            append(&mut self.unfinished[stream as usize], part, MAX_LINE_BYTES);
            if part.ends_with(b"\n") {
                self.finish_line(context, stream, now);
            }
        }
    }

    /// Logs the unfinished lines.
    pub(crate) fn flush(&mut self, context: &PluginContext) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            if !self.unfinished[stream as usize].is_empty() {
                self.finish_line(context, stream, Instant::now());
            }
        }
    }

    fn finish_line(&mut self, context: &PluginContext, stream: Stream, now: Instant) {
        let line = &mut self.unfinished[stream as usize];
        let text = line.trim_ascii_end();
        if !text.is_empty() && context.log_limit.try_acquire(now) {
            let level = match stream {
                Stream::Stdout => Level::Info,
                Stream::Stderr => Level::Warn,
            };
            log_line(&context.name, level, String::from_utf8_lossy(text).into());
        }
        line.clear();
    }
}

/// Writes a line of a plugin to the broker's log. The caller applies the rate limit.
pub(crate) fn log_line(plugin: &str, level: Level, mut line: String) {
    shorten(&mut line, MAX_LINE_BYTES);
    // Replaces control characters, so that a plugin can't write line breaks or terminal escape
    // sequences to the log.
    let line = line.replace(char::is_control, " ");
    match level {
        Level::Error => error!(plugin, "{line}"),
        Level::Warn => warn!(plugin, "{line}"),
        Level::Info => info!(plugin, "{line}"),
        Level::Debug => debug!(plugin, "{line}"),
    }
}

/// Appends as many bytes as fit into a buffer of `max_bytes`.
fn append(buffer: &mut Vec<u8>, bytes: &[u8], max_bytes: usize) {
    let room = max_bytes - buffer.len();
    buffer.extend_from_slice(&bytes[..bytes.len().min(room)]);
}

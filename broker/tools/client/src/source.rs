//! Payload sources for `dunlin pub`.

use std::io::{self, BufRead, Read};
use std::path::Path;
use std::thread;
use std::time::Duration;

use dunlin_codec::MAX_REMAINING_LENGTH;
use dunlin_os::file;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{Instant, sleep_until};

/// Maximum number of buffered lines from standard input.
const MAX_BUFFERED_LINES: usize = 256;

pub(crate) enum Source {
    /// A single payload, published one or more times.
    Repeated {
        payload: Vec<u8>,
        remaining: u32,
        interval: Duration,
        next: Instant,
    },
    Lines(Receiver<io::Result<Vec<u8>>>),
}

impl Source {
    pub fn repeated(payload: Vec<u8>, times: u32, interval: Duration) -> Self {
        Source::Repeated {
            payload,
            remaining: times,
            interval,
            next: Instant::now(),
        }
    }

    /// Creates a source that reads standard input line by line, without line breaks.
    pub fn lines() -> Self {
        let (sender, lines) = channel(MAX_BUFFERED_LINES);
        // Uses a separate thread, which may still be waiting for input when the process exits.
        thread::spawn(move || {
            let mut input = io::stdin().lock();
            while let Some(line) = read_line(&mut input).transpose() {
                let is_error = line.is_err();
                if sender.blocking_send(line).is_err() || is_error {
                    return;
                }
            }
        });
        Source::Lines(lines)
    }

    /// Returns the next payload to publish, or `None` after the last one. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        match self {
            Source::Lines(lines) => {
                let line = lines.recv().await.transpose();
                line.map_err(|error| format!("standard input: {error}"))
            }
            Source::Repeated { remaining: 0, .. } => Ok(None),
            Source::Repeated {
                payload,
                remaining,
                interval,
                next,
            } => {
                sleep_until(*next).await;
                *next += *interval;
                *remaining -= 1;
                Ok(Some(payload.clone()))
            }
        }
    }
}

/// Reads a payload from a whole file, or from standard input if `path` is `None`.
pub(crate) fn read_payload(path: Option<&Path>) -> Result<Vec<u8>, String> {
    let (name, input) = match path {
        None => ("standard input".into(), file::standard_input()),
        Some(path) => (path.display().to_string(), file::open(path)),
    };
    let read = input.and_then(|input| file::read_open(input, MAX_REMAINING_LENGTH as u64));
    read.map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => {
            format!("{name} is larger than the maximum message size of 256 MiB")
        }
        _ => format!("{name}: {error}"),
    })
}

fn read_line(input: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let max_bytes = MAX_REMAINING_LENGTH as u64;
    if input.take(max_bytes).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    match line.last() {
        Some(b'\n') => drop(line.pop()),
        _ if line.len() as u64 == max_bytes => return Err(io::Error::other("a line is too long")),
        _ => {}
    }
    Ok(Some(line))
}

//! Progress bar on standard error, if that is a terminal.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

/// Width of the progress bar in characters, without its brackets.
const WIDTH: usize = 30;
/// Minimum interval between two updates.
const INTERVAL: Duration = Duration::from_millis(100);

/// A progress bar. Dropping it clears its line.
pub struct ProgressBar {
    /// Text in front of the bar. `None` hides the bar, because standard error is not a terminal.
    label: Option<String>,
    drawn_at: Option<Instant>,
}

impl ProgressBar {
    pub fn new(label: &str) -> Self {
        ProgressBar {
            label: io::stderr().is_terminal().then(|| label.into()),
            drawn_at: None,
        }
    }

    pub fn set(&mut self, done: u64, total: u64) {
        if let Some(label) = &self.label
            && self.drawn_at.is_none_or(|at| at.elapsed() >= INTERVAL)
        {
            self.drawn_at = Some(Instant::now());
            eprint!("\r{label} {}", format_bar(done, total));
        }
    }

    /// Removes the bar until the next update, so that other output can use its line.
    pub fn clear(&mut self) {
        if self.drawn_at.take().is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        self.clear();
    }
}

fn format_bar(done: u64, total: u64) -> String {
    let percent = (done.min(total) * 100).checked_div(total).unwrap_or(100);
    let filled = "#".repeat(percent as usize * WIDTH / 100);
    format!("[{filled:<WIDTH$}] {percent:>3} %")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_has_a_constant_width_and_ends_at_100_percent() {
        assert_eq!(format_bar(1, 10), "[###                           ]  10 %");
        assert_eq!(format_bar(11, 10), "[##############################] 100 %");
        assert_eq!(format_bar(0, 0), format_bar(1, 1));
    }
}

//! Progress bar on standard error, if that is a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// Returns a progress bar with a label in front. Dropping it clears its line.
pub fn progress_bar(label: &str) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] {percent:>3} %");
    let style = style.expect("the template is valid").progress_chars("# ");
    ProgressBar::no_length()
        .with_style(style)
        .with_prefix(label.to_owned())
}

/// Shows that `done` of `total` units of work are complete.
pub fn set_progress(bar: &ProgressBar, done: u64, total: u64) {
    bar.update(|state| {
        state.set_len(total);
        state.set_pos(done);
    });
}

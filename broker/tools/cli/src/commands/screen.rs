//! Output that fits the terminal: wrapped text, and the pages of live commands such as `dunlin top`, which `q` quits.

use std::io::{self, IsTerminal, Read};
use std::sync::Arc;
use std::thread;

use dunlin_os::signal::StopRequests;
use dunlin_os::terminal::{self, Keyboard};
use parking_lot::Mutex;

use super::output::print;
use crate::error::Result;

/// Escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[H\x1b[J";
/// Escape sequences that turn automatic line wrapping off and on. Lines are cut by their number of characters, so
/// lines with wide characters would still wrap.
const NO_WRAP: &str = "\x1b[?7l";
const WRAP: &str = "\x1b[?7h";
/// Columns and lines of a terminal that doesn't report its size.
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// Terminal that shows one page at a time. While it exists, the key `q` ends the process.
pub struct Screen {
    /// Input settings to restore at the end; `None` if the keyboard isn't read.
    original: Arc<Mutex<Option<Keyboard>>>,
}

impl Screen {
    /// Starts to read the keyboard. Returns `None` if standard output is not a terminal.
    pub fn open() -> Option<Screen> {
        if !io::stdout().is_terminal() {
            return None;
        }
        let original = Keyboard::open();
        let has_keyboard = original.is_some();
        let screen = Screen {
            original: Arc::new(Mutex::new(original)),
        };
        if has_keyboard {
            match screen.quit_on_signal() {
                Ok(()) => screen.quit_on_key(),
                // Without signal handlers, Ctrl-C would leave the terminal without echo.
                Err(_) => *screen.original.lock() = None,
            }
        }
        screen.disable_line_input();
        Some(screen)
    }

    /// Replaces the content of the terminal. Cuts long lines and leaves out the last lines if they don't fit, so that
    /// the top of the page stays visible.
    ///
    /// # Errors
    /// The text cannot be written.
    pub fn show(&self, page: &str) -> Result<()> {
        // The shell resets the input settings when the command is suspended.
        self.disable_line_input();
        let (columns, lines) = terminal_size();
        // The lock keeps the process from ending in the middle of a page.
        let original = self.original.lock();
        let footer = match *original {
            Some(_) => "Press q to quit.",
            None => "Press Ctrl-C to quit.",
        };
        let page = fit(page, footer, columns, lines);
        print(&format!("{CLEAR}{NO_WRAP}{page}{WRAP}"))
    }

    /// Makes the terminal pass on each key immediately, without showing it.
    fn disable_line_input(&self) {
        if let Some(keyboard) = &*self.original.lock() {
            keyboard.disable_line_input();
        }
    }

    fn quit_on_key(&self) {
        let original = self.original.clone();
        thread::spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
                quit(&original, 0);
            }
        });
    }

    fn quit_on_signal(&self) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let mut stop = runtime.block_on(async { StopRequests::new() })?;
        let original = self.original.clone();
        thread::spawn(move || quit(&original, runtime.block_on(stop.next())));
        Ok(())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore(self.original.lock().take());
    }
}

/// Returns the columns and lines of the terminal at standard output, or [`DEFAULT_SIZE`] if there is none.
pub fn terminal_size() -> (usize, usize) {
    terminal::size().unwrap_or(DEFAULT_SIZE)
}

/// Breaks a text into lines of at most `columns` characters, and starts all but the first with `indent` spaces.
pub fn wrap(text: &str, columns: usize, indent: usize) -> String {
    let (mut wrapped, mut column) = (String::new(), 0);
    for word in text.split(' ') {
        let width = word.chars().count();
        if column > 0 && column + 1 + width > columns {
            wrapped += &format!("\n{:indent$}", "");
            column = indent;
        } else if column > 0 {
            wrapped.push(' ');
            column += 1;
        }
        wrapped += word;
        column += width;
    }
    wrapped
}

fn quit(original: &Mutex<Option<Keyboard>>, status: i32) -> ! {
    let mut original = original.lock();
    restore(original.take());
    std::process::exit(status)
}

fn restore(original: Option<Keyboard>) {
    if let Some(keyboard) = original {
        keyboard.restore();
    }
}

/// Cuts a page to the size of a terminal, and appends a footer. The last line of the terminal is left for the cursor.
fn fit(page: &str, footer: &str, columns: usize, lines: usize) -> String {
    const ELLIPSIS: &str = "...";
    let shown = page.trim_end().lines().take(lines.saturating_sub(2).max(1));
    let mut fitted = String::new();
    for line in shown.chain([footer]) {
        if line.chars().nth(columns).is_some() {
            fitted.extend(line.chars().take(columns.saturating_sub(ELLIPSIS.len())));
            fitted.push_str(ELLIPSIS);
        } else {
            fitted.push_str(line);
        }
        fitted.push('\n');
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::fit;

    #[test]
    fn a_page_keeps_its_header_and_fits_the_terminal() {
        let page = "HEADER\n12345678\n\u{e4}23456789\nhidden\n";
        assert_eq!(
            fit(page, "quit", 8, 5),
            "HEADER\n12345678\n\u{e4}2345...\nquit\n"
        );
    }
}

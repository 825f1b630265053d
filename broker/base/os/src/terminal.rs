//! Size and input mode of the terminal.

#[cfg(unix)]
use std::io;

#[cfg(unix)]
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcgetwinsize,
    tcsetattr,
};

#[cfg(windows)]
use crate::windows::console;

/// The terminal at the standard input, with its original settings.
pub struct Keyboard {
    #[cfg(unix)]
    original: Termios,
    #[cfg(windows)]
    original: u32,
}

impl Keyboard {
    /// Returns `None` if the standard input is no terminal, or belongs to another job.
    pub fn open() -> Option<Self> {
        let original = cfg_select! {
            unix => tcgetattr(io::stdin()).ok().filter(|_| is_in_foreground())?,
            windows => console::input_mode()?,
        };
        Some(Self { original })
    }

    /// Makes the terminal pass on each key immediately, without showing it. If that fails, the user has to press Enter.
    pub fn disable_line_input(&self) {
        cfg_select! {
            unix => {
                let mut settings = self.original.clone();
                settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
                settings.special_codes[SpecialCodeIndex::VMIN] = 1;
                settings.special_codes[SpecialCodeIndex::VTIME] = 0;
                apply(&settings);
            }
            windows => console::set_input_mode(self.original & !console::LINE_INPUT_AND_ECHO),
        }
    }

    /// Restores the original settings. This fails only if the terminal has been closed.
    pub fn restore(self) {
        cfg_select! {
            unix => apply(&self.original),
            windows => console::set_input_mode(self.original),
        }
    }
}

/// Returns the columns and lines of the terminal at the standard output, if it reports them.
pub fn size() -> Option<(usize, usize)> {
    let (columns, lines) = cfg_select! {
        unix => tcgetwinsize(io::stdout()).ok().map(|size| (size.ws_col, size.ws_row))?,
        windows => console::size()?,
    };
    (columns > 0 && lines > 0).then(|| (columns.into(), lines.into()))
}

/// Makes the terminal interpret escape sequences, which the console of Windows does only on request.
pub fn enable_escape_sequences() {
    #[cfg(windows)]
    console::enable_escape_sequences();
}

#[cfg(unix)]
fn apply(settings: &Termios) {
    if is_in_foreground() {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, settings);
    }
}

/// Returns whether this process may use the keyboard. The system stops background jobs that try to.
#[cfg(unix)]
fn is_in_foreground() -> bool {
    tcgetpgrp(io::stdin()).is_ok_and(|group| group == rustix::process::getpgrp())
}

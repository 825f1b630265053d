//! The console, and the standard streams.

use std::fs::File;
use std::io;
use std::os::windows::io::{AsRawHandle, RawHandle};

use windows_sys::Win32::System::Console::{
    CONSOLE_SCREEN_BUFFER_INFO, ENABLE_ECHO_INPUT, ENABLE_LINE_INPUT,
    ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode, GetConsoleScreenBufferInfo,
    STD_ERROR_HANDLE, STD_OUTPUT_HANDLE, SetConsoleMode, SetStdHandle,
};

use super::ffi::check;

pub const LINE_INPUT_AND_ECHO: u32 = ENABLE_LINE_INPUT | ENABLE_ECHO_INPUT;

pub fn input_mode() -> Option<u32> {
    mode(io::stdin().as_raw_handle())
}

pub fn set_input_mode(mode: u32) {
    set_mode(io::stdin().as_raw_handle(), mode);
}

pub fn enable_escape_sequences() {
    for handle in [io::stdout().as_raw_handle(), io::stderr().as_raw_handle()] {
        if let Some(mode) = mode(handle) {
            set_mode(handle, mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
        }
    }
}

/// Returns the columns and lines of the console's window.
pub fn size() -> Option<(u16, u16)> {
    let mut found = CONSOLE_SCREEN_BUFFER_INFO::default();
    // SAFETY: The pointer is valid, and the call fails for a handle that is no console.
    check(unsafe { GetConsoleScreenBufferInfo(io::stdout().as_raw_handle(), &raw mut found) })
        .ok()?;
    let window = found.srWindow;
    let columns = u16::try_from(window.Right - window.Left + 1).ok()?;
    let lines = u16::try_from(window.Bottom - window.Top + 1).ok()?;
    Some((columns, lines))
}

/// Sends the standard output and the standard error to a file, which must stay open while it has this role.
pub fn redirect_output(file: &File) -> io::Result<()> {
    for stream in [STD_OUTPUT_HANDLE, STD_ERROR_HANDLE] {
        // SAFETY: The call only stores the handle. The standard library looks it up for each write.
        check(unsafe { SetStdHandle(stream, file.as_raw_handle()) })?;
    }
    Ok(())
}

fn mode(handle: RawHandle) -> Option<u32> {
    let mut mode = 0;
    // SAFETY: The pointer is valid, and the call fails for a handle that is no console.
    check(unsafe { GetConsoleMode(handle, &raw mut mode) }).ok()?;
    Some(mode)
}

fn set_mode(handle: RawHandle, mode: u32) {
    // SAFETY: The call takes no pointer, and fails for a handle that is no console.
    unsafe { SetConsoleMode(handle, mode) };
}

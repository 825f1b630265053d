//! The event log "Application".

use std::ptr;

use windows_sys::Win32::System::EventLog::{
    DeregisterEventSource, EVENTLOG_ERROR_TYPE, RegisterEventSourceW, ReportEventW,
};

use super::ffi::wide;

/// Adds an error. A failure is ignored, because there is no other place to report it.
pub fn report_error(source: &str, text: &str) {
    let source = wide(source);
    let text = wide(text);
    let texts = [text.as_ptr()];
    // SAFETY: Both texts end with NUL, the list has one entry, and the handle is only used while it is open.
    unsafe {
        let log = RegisterEventSourceW(ptr::null(), source.as_ptr());
        if !log.is_null() {
            ReportEventW(
                log,
                EVENTLOG_ERROR_TYPE,
                0,
                1,
                ptr::null_mut(),
                1,
                0,
                texts.as_ptr(),
                ptr::null(),
            );
            DeregisterEventSource(log);
        }
    }
}

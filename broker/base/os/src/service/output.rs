//! The standard output and error of the service, in two files of limited size.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::file::open_log;
use crate::windows::console::redirect_output;

/// Size above which the file replaces its predecessor, which has the ending `.old`.
const MAX_BYTES: u64 = 16 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Appends all further output to a file.
pub fn redirect_to(path: &'static Path) -> io::Result<()> {
    let file = open_log(path)?;
    redirect_output(&file)?;
    let thread = thread::Builder::new().name("log-rotation".into());
    thread.spawn(move || rotate_forever(path, file)).map(drop)
}

fn rotate_forever(path: &Path, mut file: File) -> ! {
    let mut has_failed = false;
    loop {
        thread::sleep(CHECK_INTERVAL);
        if !file.metadata().is_ok_and(|found| found.len() > MAX_BYTES) {
            continue;
        }
        let rotated = rotate(path, &mut file);
        if let Err(error) = &rotated
            && !has_failed
        {
            tracing::warn!(path = %path.display(), %error, "cannot rotate the log file, retrying");
        }
        has_failed = rotated.is_err();
    }
}

fn rotate(path: &Path, file: &mut File) -> io::Result<()> {
    match fs::rename(path, path.with_extension("log.old")) {
        // An earlier attempt may have failed after this step.
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let next = open_log(path)?;
    // With these locks, no thread is writing to the file that is about to be closed.
    let _streams = (io::stdout().lock(), io::stderr().lock());
    redirect_output(&next)?;
    *file = next;
    Ok(())
}

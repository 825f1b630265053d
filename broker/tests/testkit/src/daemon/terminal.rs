//! Starts a test broker in a terminal.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::Command;
use std::sync::mpsc::channel;
use std::thread;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use tempfile::TempDir;

use super::{Daemon, LISTENER, TIMEOUT};
use crate::binary;

impl Daemon {
    /// Like [`Daemon::with`], but the standard output is a terminal. Also returns the sign-in link that it shows.
    pub fn in_terminal(settings: &str) -> (Daemon, String) {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let screen = openpt(flags).expect("a terminal");
        unlockpt(&screen).expect("a terminal");
        let name = ptsname(&screen, Vec::<u8>::new()).expect("a terminal");
        let flags = OFlags::WRONLY | OFlags::NOCTTY | OFlags::CLOEXEC;
        let output = rustix::fs::open(name.as_c_str(), flags, Mode::empty());
        let mut program = Command::new(binary());
        program.stdout(output.expect("a terminal"));
        let directory = TempDir::new().expect("a directory");
        let daemon = Daemon::within(program, directory, &format!("{settings}{LISTENER}"));

        let (sender, receiver) = channel();
        thread::spawn(move || {
            let screen = BufReader::new(File::from(screen));
            let mut lines = screen.lines().map_while(Result::ok);
            // Ignore errors, because the test may have ended.
            let _ = sender.send(lines.find(|line| line.contains("#link=")));
        });
        let line = receiver.recv_timeout(TIMEOUT).ok().flatten();
        let line = line.expect("a link in the terminal");
        let link = line.split_whitespace().next_back().expect("a link");
        (daemon, link.to_owned())
    }
}

//! Paths of programs, and processes with a time limit.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Time limit for a process to print an expected line, and to exit.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the path of the `dunlin` binary that Cargo has built together with this test.
pub fn binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("CARGO_BIN_EXE_dunlin").unwrap_or_else(|_| {
            // Tests of other packages only know their own location, which is below target/PROFILE/build.
            let test = std::env::current_exe().expect("the path of this test");
            let build = test.ancestors().find(|folder| folder.ends_with("build"));
            let binary = build
                .expect("a folder of Cargo")
                .with_file_name("dunlin")
                .with_extension(std::env::consts::EXE_EXTENSION);
            assert!(
                binary.is_file(),
                "{binary:?} is missing; run `cargo build -p dunlin`"
            );
            binary.to_str().expect("a path in UTF-8").to_owned()
        })
    });
    &PATH
}

/// Returns the path of a file that `.ci/setup` installed below `target/clients`.
pub fn installed(path: &str) -> PathBuf {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/clients");
    PathBuf::from(root).join(path)
}

/// Returns the path of a script in `broker/tests/clients/scripts`.
pub fn script(name: &str) -> PathBuf {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/scripts");
    PathBuf::from(scripts).join(name)
}

/// Returns a standard input that contains `text`.
pub fn input(text: &str) -> Stdio {
    let mut file: File = tempfile::tempfile().expect("a file");
    file.write_all(text.as_bytes()).expect("a file");
    file.rewind().expect("a file");
    file.into()
}

/// Running process; killed when dropped.
pub struct Program {
    command: String,
    child: Child,
    lines: Receiver<String>,
    output: Vec<String>,
}

impl Program {
    /// Starts a process. Standard output and standard error are combined.
    pub fn start(command: &mut Command) -> Program {
        let spawned = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut child = spawned.unwrap_or_else(|error| {
            panic!("{command:?}: {error}; run .ci/setup, which installs what tests need")
        });
        let (sender, lines) = channel();
        read_lines(child.stdout.take(), sender.clone());
        read_lines(child.stderr.take(), sender);
        Program {
            command: format!("{command:?}"),
            child,
            lines,
            output: Vec::new(),
        }
    }

    /// Waits for a line that contains `part`.
    pub fn line_with(&mut self, part: &str) -> String {
        let until = Instant::now() + PROCESS_TIMEOUT;
        while let Some(line) = self.next(until) {
            if line.contains(part) {
                return line;
            }
        }
        panic!(
            "{} ended without `{part}`: {:#?}",
            self.command, self.output
        )
    }

    /// Returns the lines of output that [`Program::line_with`] has read so far.
    pub fn output(&self) -> &[String] {
        &self.output
    }

    /// Waits until the process exits successfully, and returns its output.
    pub fn succeed(self) -> Vec<String> {
        let command = self.command.clone();
        let (status, output) = self.end();
        assert!(status.success(), "{command}: {status}\n{output:#?}");
        output
    }

    /// Waits until the process fails, and returns its output.
    pub fn fail(self) -> String {
        let command = self.command.clone();
        let (status, output) = self.end();
        assert!(!status.success(), "{command} should fail\n{output:#?}");
        output.join("\n")
    }

    fn end(mut self) -> (ExitStatus, Vec<String>) {
        let until = Instant::now() + PROCESS_TIMEOUT;
        while self.next(until).is_some() {}
        let status = self.child.wait().expect("it was started");
        (status, std::mem::take(&mut self.output))
    }

    /// Returns the next line of output, or `None` after the last one. Panics if no line arrives before the time
    /// `until`.
    fn next(&mut self, until: Instant) -> Option<String> {
        let left = until.saturating_duration_since(Instant::now());
        match self.lines.recv_timeout(left) {
            Ok(line) => {
                self.output.push(line.clone());
                Some(line)
            }
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("timeout in {}: {:#?}", self.command, self.output)
            }
        }
    }

    /// Sends a signal such as `TERM`.
    pub fn signal(&self, name: &str) {
        let id = self.child.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &id]).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill -s {name}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads all output, so that the process never blocks on a full pipe.
fn read_lines(output: Option<impl Read + Send + 'static>, lines: Sender<String>) {
    let output = BufReader::new(output.expect("it is piped"));
    thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            // Ignore errors, because the receiver is dropped at the end of the test.
            let _ = lines.send(line);
        }
    });
}

//! Runs `dunlin` like an operator does: a process with a configuration file, a log, signals and an admin address.

pub mod events;
mod http;
mod kills;
#[cfg(target_os = "linux")]
mod terminal;
mod token;

use std::fs::File;
use std::io::{BufRead, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, ReasonCode, Version};
use tempfile::TempDir;

use crate::{Client, Wait, binary, plugin_code};

/// Time limit for each event that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(30);
const WAIT: Wait = Wait::up_to(TIMEOUT);
/// Time limit for a log line while the broker logs other lines.
const LOG_TIMEOUT: Duration = Duration::from_secs(180);
/// Cache of compiled plugins in the default data directory.
const PLUGIN_CODE: &str = "dunlin-data/plugins";

/// A running `dunlin` process. Dropping it kills the process.
pub struct Daemon {
    program: Command,
    process: Child,
    directory: TempDir,
    log: Receiver<String>,
    /// All log lines of the process that were already read.
    before: Vec<String>,
    listeners: Vec<SocketAddr>,
    admin: Option<SocketAddr>,
}

/// Configuration of a listener on a port chosen by the system.
pub const LISTENER: &str = "\n[[listeners]]\naddress = \"127.0.0.1:0\"\n";

impl Daemon {
    /// Starts a broker with these settings, [`LISTENER`] and an admin address.
    pub fn with(settings: &str) -> Daemon {
        Daemon::start(&format!("{settings}{LISTENER}"))
    }

    /// Starts a broker with this configuration. Adds `workers` if it is missing, and `admin.address` if the
    /// configuration has no `admin` keys. `{dir}` stands for the directory of the broker.
    pub fn start(toml: &str) -> Daemon {
        Daemon::prepared(TempDir::new().expect("a directory"), toml)
    }

    /// Like [`Daemon::start`], in a directory that already contains files.
    pub fn prepared(directory: TempDir, toml: &str) -> Daemon {
        let toml = complete(&directory, toml);
        let mut daemon = Daemon::spawn(directory, &toml);
        daemon.read_start();
        daemon
    }

    /// Starts a broker with exactly this configuration, and waits until it is ready for clients.
    pub fn without_admin(toml: &str) -> Daemon {
        let mut daemon = Daemon::spawn(TempDir::new().expect("a directory"), toml);
        daemon.read_start();
        daemon
    }

    /// Like [`Daemon::prepared`], but runs the broker with this command, which may contain environment variables or
    /// another program such as `nsenter`.
    pub fn within(program: Command, directory: TempDir, toml: &str) -> Daemon {
        let toml = complete(&directory, toml);
        write(&directory.path().join("dunlin.toml"), &toml);
        let mut daemon = Daemon::launch(program, directory);
        daemon.read_start();
        daemon
    }

    /// Starts a broker that is expected to fail. Returns its exit code and its output.
    pub fn refused(program: Command, directory: TempDir, toml: &str) -> (Option<i32>, String) {
        let toml = complete(&directory, toml);
        write(&directory.path().join("dunlin.toml"), &toml);
        Daemon::launch(program, directory).last_words()
    }

    fn spawn(directory: TempDir, toml: &str) -> Daemon {
        write(&directory.path().join("dunlin.toml"), toml);
        Daemon::launch(Command::new(binary()), directory)
    }

    fn launch(program: Command, directory: TempDir) -> Daemon {
        if caches_plugins(&directory) {
            plugin_code::provide(&directory.path().join(PLUGIN_CODE));
        }
        let mut program = serving(program, &directory);
        let (process, log) = run(&mut program);
        Daemon {
            program,
            process,
            directory,
            log,
            before: Vec::new(),
            listeners: Vec::new(),
            admin: None,
        }
    }

    /// Uses this binary for the next start, as after an update.
    pub fn install(&mut self, binary: &Path) {
        self.program = serving(Command::new(binary), &self.directory);
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub fn crash(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("a child");
    }

    /// Starts an ended process again, with the same directory and configuration, and waits until it is ready.
    pub fn start_again(&mut self) {
        self.launch_again();
        self.read_start();
    }

    /// Starts an ended process again, and waits until it answers HTTP requests such as `/readyz`.
    pub fn begin_again(&mut self) {
        self.launch_again();
        let since = Instant::now();
        while self.admin.is_none() {
            self.read_start_line(since);
        }
    }

    /// Waits until a process started by [`Daemon::begin_again`] is ready.
    pub fn expect_start(&mut self) {
        self.read_start();
    }

    /// Starts an ended process again without waiting, because the start may fail.
    pub fn launch_again(&mut self) {
        (self.process, self.log) = run(&mut self.program);
        self.before.clear();
        self.listeners.clear();
        self.admin = None;
    }

    /// Reads the log until the broker is ready for clients.
    fn read_start(&mut self) {
        let since = Instant::now();
        while !self.read_start_line(since).contains("ready for clients") {}
        plugin_code::share(&self.file(PLUGIN_CODE));
    }

    fn read_start_line(&mut self, since: Instant) -> String {
        let line = self.next_line("it is ready", since);
        // The failover instances of a node write to the same log.
        if line.contains(" failover_instance=") {
            return String::new();
        }
        // A node restarts itself if it learns that another one has taken over its sessions.
        if line.contains("starting dunlin") {
            self.listeners.clear();
        }
        if let Some(address) = after(&line, "listening address=\"") {
            self.listeners.push(address.parse().expect("an address"));
        }
        if let Some(url) = after(&line, "dashboard, metrics and API url=") {
            let (_, address) = url.split_once("://").expect("a URL");
            let address = address.trim_end_matches('/').parse();
            self.admin = Some(address.expect("an address"));
        }
        line
    }

    /// Returns the address of the listener with the index `n`.
    pub fn listener(&self, n: usize) -> SocketAddr {
        self.listeners[n]
    }

    /// Returns the address of the admin server.
    pub fn admin(&self) -> SocketAddr {
        self.admin.expect("it was waited for")
    }

    /// Opens a TCP connection to the first listener.
    pub fn dial(&self) -> TcpStream {
        dial(self.listeners[0])
    }

    /// Connects to the first listener with a clean session.
    pub fn client(&self, client_id: &str) -> Client {
        self.client_with(&Connect {
            version: Version::Mqtt5,
            client_id,
            clean_start: true,
            ..Connect::default()
        })
    }

    /// Connects to the first listener, and checks that the broker accepts the connection.
    pub fn client_with(&self, connect: &Connect<'_>) -> Client {
        let (client, reason) = self.ask(connect);
        assert_eq!(reason, ReasonCode::Success);
        client
    }

    /// Connects to the first listener, and returns the reason code of the CONNACK.
    pub fn ask(&self, connect: &Connect<'_>) -> (Client, ReasonCode) {
        let (client, connack) = Client::request_over(self.dial(), connect);
        (client, connack.connack().reason)
    }

    /// Connects several clients at once, and returns the reason code of each CONNACK. The broker delays some refusals, and
    /// these delays overlap.
    pub fn ask_all(&self, connects: &[Connect<'_>]) -> Vec<ReasonCode> {
        let mut clients = Vec::new();
        for connect in connects {
            let mut client = Client::over(self.dial(), connect.version);
            client.send(&Packet::Connect(*connect));
            clients.push(client);
        }
        let connacks = clients.iter_mut().map(Client::receive);
        connacks.map(|connack| connack.connack().reason).collect()
    }

    /// Returns the path of a file in the broker's directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Creates or replaces a file in the broker's directory.
    pub fn write(&self, name: &str, text: &str) {
        write(&self.file(name), text);
    }

    /// Replaces the configuration file.
    pub fn configure(&self, toml: &str) {
        self.write("dunlin.toml", &complete(&self.directory, toml));
    }

    /// Sends a signal to the process.
    #[cfg(target_os = "linux")]
    pub fn signal(&self, signal: rustix::process::Signal) {
        crate::send_signal(self.pid(), signal);
    }

    /// Returns the ID of the process.
    #[cfg(target_os = "linux")]
    pub fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.process)
    }

    /// Waits for a log line that contains `text`, and returns it. Lines that were already read are not searched again.
    pub fn expect_log(&mut self, text: &str) -> String {
        let since = Instant::now();
        loop {
            let line = self.next_line(text, since);
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Like [`expect_log`](Self::expect_log), but also accepts a line that was already read, such as one from the start.
    pub fn expect_log_since_start(&mut self, text: &str) -> String {
        let earlier = self.before.iter().find(|line| line.contains(text)).cloned();
        earlier.unwrap_or_else(|| self.expect_log(text))
    }

    /// Returns whether a log line that was already read contains `text`.
    pub fn has_logged(&self, text: &str) -> bool {
        self.before.iter().any(|line| line.contains(text))
    }

    fn next_line(&mut self, wanted: &str, since: Instant) -> String {
        assert!(
            since.elapsed() < LOG_TIMEOUT,
            "no {wanted:?}: {:#?}",
            self.before
        );
        match self.log.recv_timeout(TIMEOUT) {
            Ok(line) => {
                self.before.push(line.clone());
                line
            }
            Err(error) => panic!("{error} while waiting for {wanted:?}: {:#?}", self.before),
        }
    }

    /// Waits until the process ends. Returns its exit code and its log.
    pub fn last_words(&mut self) -> (Option<i32>, String) {
        let status = self.wait();
        loop {
            match self.log.recv_timeout(TIMEOUT) {
                Ok(line) => self.before.push(line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    panic!("a child process remains: {:#?}", self.before)
                }
            }
        }
        (status.code(), self.before.join("\n"))
    }

    /// Waits until the process ends.
    pub fn wait(&mut self) -> ExitStatus {
        let status = || self.process.try_wait().expect("a child");
        WAIT.some("the process ends", status)
    }
}

impl crate::client::Dial for Daemon {
    fn dial(&self) -> TcpStream {
        Daemon::dial(self)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let ended = self.process.try_wait();
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("exit of the broker before the failure: {ended:?}; end of its unread log:");
            let unread: Vec<String> = self.log.try_iter().collect();
            eprintln!("{}", unread[unread.len().saturating_sub(30)..].join("\n"));
        }
    }
}

/// Opens a TCP connection with timeouts for reads and writes.
pub fn dial(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the broker accepts");
    stream.set_nodelay(true).expect("a socket");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    stream
}

fn complete(directory: &TempDir, toml: &str) -> String {
    let path = directory.path().to_str().expect("a path in UTF-8");
    // In TOML, a backslash would start an escape sequence.
    let path = path.replace('\\', "/");
    let admin = if toml.contains("admin.") {
        ""
    } else {
        "admin.address = \"127.0.0.1:0\"\n"
    };
    let workers = if toml.contains("workers") {
        ""
    } else {
        "workers = 2\n"
    };
    format!("{workers}{admin}{toml}").replace("{dir}", &path)
}

/// Returns whether the broker in this directory loads plugins, and keeps their code in [`PLUGIN_CODE`].
fn caches_plugins(directory: &TempDir) -> bool {
    let toml = std::fs::read_to_string(directory.path().join("dunlin.toml")).expect("a file");
    let has_any = |texts: [&str; 2]| texts.iter().any(|text| toml.contains(text));
    has_any(["[[plugins]]", "[[connectors]]"]) && !has_any(["data_dir", "store = \"memory\""])
}

/// Replaces a file atomically, so the broker never reads half of it.
fn write(file: &PathBuf, text: &str) {
    let draft = file.with_extension("draft");
    std::fs::write(&draft, text).expect("a file");
    std::fs::rename(&draft, file).expect("a file");
}

fn serving(mut program: Command, directory: &TempDir) -> Command {
    program
        .args(["serve", "--config"])
        .arg(directory.path().join("dunlin.toml"))
        .current_dir(directory)
        .stderr(Stdio::piped());
    program
}

fn run(program: &mut Command) -> (Child, Receiver<String>) {
    let mut process = program.spawn().expect("a process");
    let log = follow(&mut process);
    (process, log)
}

/// Reads the log until the process ends, to keep the broker from blocking on a full pipe. `DUNLIN_TEST_LOGS` names a
/// directory that keeps a log file for each process.
fn follow(process: &mut Child) -> Receiver<String> {
    let kept = std::env::var_os("DUNLIN_TEST_LOGS").map(|directory| {
        let path = PathBuf::from(directory).join(process.id().to_string());
        File::create(path).expect("DUNLIN_TEST_LOGS is a directory")
    });
    let log = BufReader::new(process.stderr.take().expect("it is piped"));
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in log.lines().map_while(Result::ok) {
            if let Some(mut kept) = kept.as_ref() {
                writeln!(kept, "{line}").expect("there is room for logs");
            }
            // Ignore errors, because the test may have ended.
            let _ = sender.send(line);
        }
    });
    receiver
}

fn after<'a>(line: &'a str, text: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(text)?;
    Some(rest.split_once('"').map_or(rest, |(address, _)| address))
}

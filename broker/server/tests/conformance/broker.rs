use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use dunlin_testkit::Dial;
use tempfile::TempDir;

/// Time limit for the broker to start and log its address.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Access rules for a broker with the setting `access.acl_file = "acl"`.
const ACL: &str = "topic readwrite allowed\ntopic readwrite allowed/#\ntopic read readable\n";

/// A running `dunlin` with one local listener. Dropping it kills the process.
pub struct Broker {
    process: Child,
    address: SocketAddr,
    _directory: TempDir,
}

impl Broker {
    /// Returns a broker without additional settings, shared by several tests. They must use unique client IDs and
    /// topics. The broker stops when the last test drops it.
    pub fn shared() -> Arc<Broker> {
        static SHARED: Mutex<Weak<Broker>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().unwrap_or_else(|| {
            let broker = Arc::new(Broker::start("", ""));
            *shared = Arc::downgrade(&broker);
            broker
        })
    }

    /// Starts a broker with additional settings, and with additional settings of its listener.
    pub fn start(settings: &str, listener: &str) -> Broker {
        let directory = TempDir::new().expect("a directory");
        let workers = if settings.contains("workers") {
            ""
        } else {
            "workers = 2\n"
        };
        let config = format!(
            "{workers}admin.address = \"off\"\n{settings}\n\
             [[listeners]]\naddress = \"127.0.0.1:0\"\n{listener}\n"
        );
        let file = directory.path().join("dunlin.toml");
        std::fs::write(&file, config).expect("a file");
        std::fs::write(directory.path().join("acl"), ACL).expect("a file");
        let mut process = Command::new(env!("CARGO_BIN_EXE_dunlin"))
            .args(["serve", "--config"])
            .arg(&file)
            .current_dir(&directory)
            .stderr(Stdio::piped())
            .spawn()
            .expect("a process");
        let log = follow(&mut process);
        let address = listening(&log);
        Broker {
            process,
            address,
            _directory: directory,
        }
    }

    /// Returns the process ID of the broker, to send signals.
    pub fn process(&self) -> u32 {
        self.process.id()
    }
}

impl Dial for Broker {
    fn dial(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("the broker accepts");
        stream.set_nodelay(true).expect("a socket");
        stream
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Reads the log until the process ends, to keep the broker from blocking on a full pipe.
fn follow(process: &mut Child) -> Receiver<String> {
    let log = BufReader::new(process.stderr.take().expect("it is piped"));
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in log.lines().map_while(Result::ok) {
            // Ignore errors, because the receiver is dropped as soon as the broker's address is known.
            let _ = sender.send(line);
        }
    });
    receiver
}

fn listening(log: &Receiver<String>) -> SocketAddr {
    let mut before = Vec::new();
    loop {
        let line = match log.recv_timeout(TIMEOUT) {
            Ok(line) => line,
            Err(error) => panic!("the broker does not listen ({error}): {before:#?}"),
        };
        let address = line.split_once("listening address=\"");
        if let Some((address, _)) = address.and_then(|(_, rest)| rest.split_once('"')) {
            return address.parse().expect("an address");
        }
        before.push(line);
    }
}

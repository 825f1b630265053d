//! Runs Debian's Mosquitto as a broker.

use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Version};
use tempfile::TempDir;

use crate::daemon::dial;
use crate::ports::free_port;
use crate::support::Client;

/// Time limit for Mosquitto to listen.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A running Mosquitto. Dropping it kills the process.
pub struct Mosquitto {
    process: Child,
    directory: TempDir,
    pub port: u16,
}

impl Mosquitto {
    /// Starts Mosquitto with one listener and these additional lines of configuration.
    pub fn start(lines: &str) -> Mosquitto {
        let directory = TempDir::new().expect("a directory");
        let port = free_port();
        let config = format!(
            "user root\npersistence true\npersistence_location {}/\nmax_queued_messages 0\n\
             autosave_interval 0\nlistener {port} 127.0.0.1\n{lines}",
            directory.path().display()
        );
        std::fs::write(directory.path().join("mosquitto.conf"), config).expect("a file");
        let process = launch(&directory, port);
        Mosquitto {
            process,
            directory,
            port,
        }
    }

    /// Opens a TCP connection to Mosquitto.
    pub fn dial(&self) -> TcpStream {
        dial(SocketAddr::from(([127, 0, 0, 1], self.port)))
    }

    /// Stops Mosquitto with SIGTERM, and waits until it has ended.
    pub fn stop(&mut self) {
        let kill = Command::new("kill")
            .arg(self.process.id().to_string())
            .status();
        assert!(kill.expect("kill").success());
        self.process.wait().expect("a child");
    }

    /// Starts Mosquitto again with the data that it saved.
    pub fn start_again(&mut self) {
        self.process = launch(&self.directory, self.port);
    }

    /// Connects a client with a clean session to Mosquitto.
    pub fn client(&self, client_id: &str) -> Client {
        let connect = Connect {
            version: Version::Mqtt311,
            client_id,
            clean_start: true,
            ..Connect::default()
        };
        Client::request_over(self.dial(), &connect).0
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn launch(directory: &TempDir, port: u16) -> Child {
    let process = Command::new("mosquitto")
        .arg("-c")
        .arg(directory.path().join("mosquitto.conf"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("mosquitto is installed");
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(start.elapsed() < TIMEOUT, "mosquitto does not listen");
        std::thread::sleep(Duration::from_millis(5));
    }
    process
}

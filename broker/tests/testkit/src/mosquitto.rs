//! Runs Debian's Mosquitto as a broker.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use dunlin_codec::{Connect, Version};
use tempfile::TempDir;

use crate::{Client, Wait, dial, free_port};

/// A running Mosquitto. Dropping it kills the process.
pub struct Mosquitto {
    process: Child,
    directory: TempDir,
    pub port: u16,
}

impl Mosquitto {
    /// Starts Mosquitto with one listener that accepts anonymous clients.
    pub fn open() -> Mosquitto {
        Mosquitto::start("allow_anonymous true\n")
    }

    /// Starts Mosquitto with one listener and these additional lines of configuration. `{dir}` stands for its directory.
    pub fn start(lines: &str) -> Mosquitto {
        Mosquitto::prepared(lines, |_| ())
    }

    /// Like [`Mosquitto::start`]. `prepare` writes the files that the lines refer to.
    pub fn prepared(lines: &str, prepare: impl FnOnce(&Path)) -> Mosquitto {
        let directory = TempDir::new().expect("a directory");
        prepare(directory.path());
        let port = free_port();
        let path = directory.path().display().to_string();
        let config = format!(
            "user root\npersistence true\npersistence_location {path}/\nmax_queued_messages 0\n\
             autosave_interval 0\nlistener {port} 127.0.0.1\n{}\n",
            lines.replace("{dir}", &path)
        );
        std::fs::write(directory.path().join("mosquitto.conf"), config).expect("a file");
        let process = launch(&directory, port);
        Mosquitto {
            process,
            directory,
            port,
        }
    }

    /// Returns the directory with the configuration and the data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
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

    /// Stops Mosquitto and starts it again with the data that it saved.
    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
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
    let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
    Wait::seconds(60)
        .every_ms(5)
        .until("mosquitto listens", listens);
    process
}

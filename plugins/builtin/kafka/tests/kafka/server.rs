//! Kafka brokers from `.ci/servers/kafka`, with kcat and a few admin requests to control and inspect them.

use std::{
    fs::{self, File},
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;

use crate::client::WAIT;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../.ci/servers/kafka");

/// Lifetime of SASL sessions.
pub const SESSION_MS: u64 = 5000;

/// Number of attempts to start a broker. Another process can take a port before Kafka binds it.
const START_ATTEMPTS: usize = 5;

pub struct Server {
    process: Child,
    node: i32,
    directory: TempDir,
    /// Plain, controller and SASL port.
    ports: [u16; 3],
}

impl Server {
    /// Starts the first broker of a cluster, or the second one next to `first`.
    /// Tries other ports if Kafka exits.
    pub fn start(first: Option<&Server>) -> Self {
        let node = 1 + i32::from(first.is_some());
        for _ in 0..START_ATTEMPTS {
            let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            let mut ports = listeners.map(|listener| listener.local_addr().unwrap().port());
            ports[1] = first.map_or(ports[1], |first| first.ports[1]);
            let directory = TempDir::new().unwrap();
            let mut server = Server {
                process: spawn(node, &directory, ports),
                node,
                directory,
                ports,
            };
            if server.wait_until_ready() {
                return server;
            }
        }
        panic!("cannot start Kafka");
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    pub fn sasl_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[2])
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Starts the broker again after it has been killed. All attempts use the same ports, which the clients know.
    pub fn restart(&mut self) {
        self.process.wait().unwrap();
        for _ in 0..START_ATTEMPTS {
            self.process = spawn(self.node, &self.directory, self.ports);
            if self.wait_until_ready() {
                return;
            }
        }
        panic!("cannot restart Kafka");
    }

    pub fn kcat(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kcat");
        command.args(["-b", &self.address()]).args(arguments);
        command
    }

    /// Returns all committed records of a topic, each in a format of kcat.
    pub fn read(&self, topic: &str, format: &str) -> Vec<String> {
        let output = self.read_bytes(topic, &format!("{format}\n"), &[]);
        String::from_utf8(output)
            .unwrap()
            .lines()
            .map(String::from)
            .collect()
    }

    pub fn read_bytes(&self, topic: &str, format: &str, options: &[&str]) -> Vec<u8> {
        let mut kcat = self.kcat(&["-C", "-e", "-q", "-Z", "-t", topic, "-f", format]);
        kcat.args(["-X", "check.crcs=true", "-X", "fetch.wait.max.ms=10"])
            .args(options);
        let mut output = Vec::new();
        WAIT.until("kcat reads a topic", || {
            let result = kcat.output().unwrap();
            output = result.stdout;
            result.status.success()
        });
        output
    }

    /// Writes a record for each line `KEY:VALUE`.
    pub fn write(&self, topic: &str, options: &[&str], lines: &str) {
        let mut kcat = self.kcat(&["-P", "-K:", "-t", topic, "-X", "enable.idempotence=true"]);
        let mut kcat = kcat.args(options).stdin(Stdio::piped()).spawn().unwrap();
        kcat.stdin
            .take()
            .unwrap()
            .write_all(lines.as_bytes())
            .unwrap();
        assert!(kcat.wait().unwrap().success());
    }

    /// Creates a topic with the given replicas for each partition.
    pub fn create_topic(&self, topic: &str, partitions: &[&[i32]], settings: &[(&str, &str)]) {
        let mut body = [int(-1), vec![0xff; 2], int(partitions.len() as i32)].concat();
        for (partition, replicas) in (0..).zip(partitions) {
            body.extend([int(partition), int(replicas.len() as i32)].concat());
            body.extend(replicas.iter().flat_map(|replica| int(*replica)));
        }
        body.extend(int(settings.len() as i32));
        body.extend(
            settings
                .iter()
                .flat_map(|(name, value)| [string(name), string(value)].concat()),
        );
        self.admin(19, 2, topic, &[body, int(60_000), vec![0]].concat(), 0);
        self.wait_for_partitions(topic, partitions.len());
    }

    pub fn add_partitions(&self, topic: &str, total: usize) {
        self.admin(
            37,
            0,
            topic,
            &[int(total as i32), int(-1), int(60_000), vec![0]].concat(),
            0,
        );
        self.wait_for_partitions(topic, total);
    }

    pub fn delete_topic(&self, topic: &str) {
        self.admin(20, 1, topic, &int(60_000), 0);
        self.wait_for_partitions(topic, 0);
    }

    /// Returns the file with the first records of partition 0.
    pub fn segment(&self, topic: &str) -> File {
        let path = format!("data/{topic}-0/{:020}.log", 0);
        let path = self.directory.path().join(path);
        File::options().write(true).open(path).unwrap()
    }

    /// Deletes the records before an offset in partition 0.
    pub fn delete_records(&self, topic: &str, before: i32) {
        self.admin(
            21,
            0,
            topic,
            &[1, 0, 0, before, 60_000].map(int).concat(),
            16,
        );
    }

    /// Returns kcat's description of a topic and the brokers. It is empty after a timeout.
    pub fn describe(&self, topic: &str) -> String {
        let mut kcat = self.kcat(&[
            "-L",
            "-m",
            "5",
            "-t",
            topic,
            "-X",
            "allow.auto.create.topics=false",
        ]);
        String::from_utf8(kcat.output().unwrap().stdout).unwrap()
    }

    fn wait_for_partitions(&self, topic: &str, count: usize) {
        WAIT.until("the partitions exist", || {
            self.describe(topic).matches(", leader ").count() == count
        });
    }

    /// Sends a request for one topic, and checks the error code that is `gap` bytes after the topic in the response.
    fn admin(&self, key: u8, version: u8, topic: &str, body: &[u8], gap: usize) {
        let header = [
            vec![0, key, 0, version],
            int(1),
            string("test"),
            int(1),
            string(topic),
        ]
        .concat();
        let mut stream = TcpStream::connect(self.address()).unwrap();
        let length = int((header.len() + body.len()) as i32);
        stream
            .write_all(&[&length, &header, body].concat())
            .unwrap();
        let mut response = vec![0; 18 + topic.len() + gap + 2];
        stream.read_exact(&mut response).unwrap();
        assert!(response.ends_with(&[0, 0]), "request {key}: {response:?}");
    }

    /// Returns false if Kafka exits instead.
    fn wait_until_ready(&mut self) -> bool {
        let line = format!("broker {} at {}", self.node, self.address());
        let mut has_exited = false;
        WAIT.until("Kafka starts", || {
            let is_ready =
                TcpStream::connect(self.address()).is_ok() && self.describe("none").contains(&line);
            has_exited = self.process.try_wait().unwrap().is_some();
            is_ready || has_exited
        });
        if has_exited {
            self.print_log();
        }
        !has_exited
    }

    fn print_log(&self) {
        let log = fs::read_to_string(self.directory.path().join("log"));
        eprintln!("log of Kafka:\n{:.5000}", log.unwrap_or_default());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            self.print_log();
        }
    }
}

fn spawn(node: i32, directory: &TempDir, ports: [u16; 3]) -> Child {
    let log = File::create(directory.path().join("log")).unwrap();
    Command::new(SCRIPT)
        .env("KAFKA_NODE", node.to_string())
        .arg(directory.path())
        .args(ports.map(|port| port.to_string()))
        .arg(format!(
            "listener.name.sasl_plaintext.connections.max.reauth.ms={SESSION_MS}"
        ))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap()
}

fn int(value: i32) -> Vec<u8> {
    value.to_be_bytes().to_vec()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

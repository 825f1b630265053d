//! A broker whose log output no process reads must still serve its clients.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use dunlin_codec::{Connect, Version};
use dunlin_testkit::{Client, LISTENER, binary, dial};
use tempfile::TempDir;

/// Number of clients. The broker logs two lines for each, which together exceed the capacity of a pipe several times.
const CLIENTS: usize = 1000;

/// A child process that is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn an_unread_log_does_not_block_clients() {
    let home = TempDir::new().expect("a directory");
    let file = home.path().join("dunlin.toml");
    let settings = format!("workers = 2\nadmin.address = \"off\"\nstore = \"memory\"{LISTENER}");
    std::fs::write(&file, settings).expect("a file");
    let mut program = Command::new(binary());
    program.arg("--config").arg(&file).stderr(Stdio::piped());
    let mut process = Process(program.spawn().expect("a process"));
    let log = BufReader::new(process.0.stderr.take().expect("it is piped"));
    let mut lines = log.lines().map(|line| line.expect("it is text"));
    let mut next = |text: &str| lines.find(|line| line.contains(text)).expect("a line");
    let line = next("listening address=");
    let address = line.split('"').nth(1).and_then(|text| text.parse().ok());
    let address = address.expect("an address");
    next("ready for clients");
    let client_id = |n| format!("client{n}");
    for n in 0..CLIENTS {
        let connect = Connect {
            version: Version::Mqtt311,
            client_id: &client_id(n),
            clean_start: true,
            ..Connect::default()
        };
        Client::request_over(dial(address), &connect).0.disconnect();
    }
    next(&client_id(CLIENTS - 1));
}

//! Connector for a server with a line-based protocol over TCP:
//!
//! | Request | Answer |
//! |---|---|
//! | `PUT <topic> <payload>` | `OK`, or `INVALID <reason>` |
//! | `GET <count> <wait in ms>` | the oldest unconfirmed messages as `<topic> <payload>`, then `END` |
//! | `ACK` | `OK`, after removing the messages of the last `GET` on this connection |

use std::time::Duration;

use dunlin_sdk::{
    Connector, Import, Manifest, Plugin,
    connector::{Batch, Direction, Message, Outcome, PollLimits},
    tcp::{self, Connection},
};
use serde::Deserialize;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LINE_BYTES: usize = 64 << 10;

/// Configuration from `config` in dunlin.toml, and the state of this instance.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lines {
    /// `HOST:PORT` of the server.
    address: String,
    /// Idle connection. A call takes it and only puts it back after a success.
    #[serde(skip)]
    connection: Option<Connection>,
}

impl Plugin for Lines {
    fn describe() -> Manifest {
        dunlin_sdk::manifest!().needs([Import::Tcp]).schema(
            r#"{
                "type": "object",
                "required": ["address"],
                "properties": { "address": { "type": "string" } },
                "additionalProperties": false
            }"#,
        )
    }

    fn configure(self) -> Result<Self, String> {
        tcp::split_address(&self.address)?;
        Ok(self)
    }
}

impl Connector for Lines {
    fn check(&self, _: Direction) -> Result<(), String> {
        Ok(())
    }

    fn open(&mut self, _: &str, _: Direction) -> Result<(), String> {
        self.connection = Some(self.connect()?);
        Ok(())
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Vec<Outcome>, String> {
        let mut outcomes = batch.all_done();
        let (mut requests, mut sent) = (Vec::new(), Vec::new());
        for (index, message) in batch.pending() {
            match request(message) {
                Ok(line) => {
                    requests.extend(line);
                    sent.push(index);
                }
                Err(reason) => outcomes[index] = Outcome::Rejected(reason),
            }
        }

        // One write for the whole batch avoids a round trip per message.
        let mut connection = self.connect()?;
        connection.write_all(&requests)?;
        for (answered, &index) in sent.iter().enumerate() {
            match read_answer(&mut connection) {
                Ok(outcome) => outcomes[index] = outcome,
                Err(error) => {
                    // Keeps the earlier outcomes, so that those messages aren't sent twice.
                    for &index in &sent[answered..] {
                        outcomes[index] = Outcome::Retry(error.clone());
                    }
                    return Ok(outcomes);
                }
            }
        }
        self.connection = Some(connection);
        Ok(outcomes)
    }

    fn poll(&mut self, limits: PollLimits) -> Result<Vec<Message>, String> {
        let count = (limits.max_bytes / MAX_LINE_BYTES)
            .min(limits.max_messages)
            .max(1);
        let mut connection = self.connect()?;
        connection.set_timeout(limits.wait + TIMEOUT);
        connection.write_all(format!("GET {count} {}\n", limits.wait.as_millis()).as_bytes())?;
        let mut messages = Vec::new();
        loop {
            let line = connection.read_line(MAX_LINE_BYTES)?;
            match line.iter().position(|&byte| byte == b' ') {
                None if line == b"END" => break,
                Some(space) if messages.len() < count => {
                    let topic = String::from_utf8_lossy(&line[..space]);
                    messages.push(Message::new(topic, &line[space + 1..]));
                }
                _ => return Err(unexpected(&line)),
            }
        }
        self.connection = Some(connection);
        Ok(messages)
    }

    fn commit(&mut self) -> Result<(), String> {
        // A new connection cannot confirm the messages. The server will send them again.
        let Some(mut connection) = self.connection.take() else {
            return Ok(());
        };
        connection.write_all(b"ACK\n")?;
        let answer = connection.read_line(MAX_LINE_BYTES)?;
        if answer != b"OK" {
            return Err(unexpected(&answer));
        }
        self.connection = Some(connection);
        Ok(())
    }
}

impl Lines {
    /// Returns the idle connection if it is still open, or else a new one.
    fn connect(&mut self) -> Result<Connection, String> {
        if let Some(mut idle) = self.connection.take()
            && !idle.is_closed()
        {
            return Ok(idle);
        }
        let (host, port) = tcp::split_address(&self.address)?;
        Ok(Connection::connect(host, port, TIMEOUT)?)
    }
}

/// Encodes a message as the line `PUT topic payload`. Refuses line breaks, with which a publisher
/// could inject additional requests.
fn request(message: &Message) -> Result<Vec<u8>, String> {
    if message.topic.contains([' ', '\r', '\n']) {
        return Err("the topic contains a space or a line break".into());
    }
    if message.payload.iter().any(|byte| b"\r\n".contains(byte)) {
        return Err("the payload contains a line break".into());
    }
    if message.topic.len() + 1 + message.payload.len() > MAX_LINE_BYTES {
        return Err("the message is too large".into());
    }
    Ok([
        b"PUT ",
        message.topic.as_bytes(),
        b" ",
        &message.payload,
        b"\n",
    ]
    .concat())
}

fn read_answer(connection: &mut Connection) -> Result<Outcome, String> {
    let line = connection.read_line(MAX_LINE_BYTES)?;
    match line.strip_prefix(b"INVALID ") {
        Some(reason) => Ok(Outcome::Rejected(String::from_utf8_lossy(reason).into())),
        None if line == b"OK" => Ok(Outcome::Done),
        None => Err(unexpected(&line)),
    }
}

fn unexpected(line: &[u8]) -> String {
    format!("unexpected answer: {:.100}", String::from_utf8_lossy(line))
}

dunlin_sdk::connector!(Lines);

#[cfg(test)]
mod tests {
    use dunlin_sdk::{cases, mock::Server};

    use super::*;

    const CONFIG: &str = include_str!("../config.json");

    /// `dunlin plugin test` runs the same test cases with the compiled component.
    #[test]
    fn test_cases_pass() {
        cases::connector::<Lines>(CONFIG, include_str!("../cases.jsonl"));
    }

    #[test]
    fn a_closed_connection_is_replaced() {
        let server = Server::new().expect("PUT a 1\n").reply("OK\n").close();
        let server = server.expect("PUT a 2\n").reply("OK\n");
        server.listen("127.0.0.1", 7000);

        let mut lines: Lines = cases::configure(CONFIG).unwrap();
        for payload in ["1", "2"] {
            let batch = Batch::new([Message::new("a", payload)]);
            assert_eq!(lines.deliver(&batch), Ok(vec![Outcome::Done]));
        }
        assert_eq!(server.connections(), 2);
    }
}

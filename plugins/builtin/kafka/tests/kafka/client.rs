//! Native instances of the plugin, which are called as the broker calls them.

use std::cell::Cell;
use std::net::TcpStream;
use std::rc::Rc;
use std::time::Duration;

use dunlin_sdk::{
    Connector, cases,
    connector::{Batch, Direction, Message, Outcome, PollLimits},
    mock::{self, Peer},
    tcp,
};
use dunlin_testkit::Wait;
use kafka::Kafka;
use serde_json::{Value, json};

use crate::server::Server;

pub const DEADLINE: Duration = Duration::from_secs(180);

pub const WAIT: Wait = Wait::up_to(DEADLINE).every_ms(100);

/// Action that runs once, when Kafka has answered a Produce request. The plugin doesn't get this response.
pub type Loss = Rc<Cell<Option<Box<dyn FnOnce()>>>>;

struct Link {
    stream: TcpStream,
    loss: Loss,
}

impl Peer for Link {
    fn write(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), tcp::Error> {
        self.stream.write(bytes, timeout)?;
        if bytes[4..6] == [0, 0]
            && let Some(action) = self.loss.take()
        {
            self.stream.read(1, DEADLINE).unwrap();
            action();
            return Err(tcp::Error::TimedOut);
        }
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        self.stream.read(max_bytes, timeout)
    }
}

/// Connects the plugins of this thread to real servers.
pub fn real_network() -> Loss {
    let loss = Loss::default();
    let shared = loss.clone();
    mock::real_clock();
    mock::tcp(move |host, port| {
        assert_eq!(host, "127.0.0.1");
        let (stream, loss) = (TcpStream::connect((host, port))?, shared.clone());
        Ok(Box::new(Link { stream, loss }))
    });
    loss
}

pub struct Client {
    pub plugin: Kafka,
    batches: u64,
}

impl Client {
    pub fn new(server: &Server, mut config: Value) -> Self {
        if config["brokers"].is_null() {
            config["brokers"] = json!([server.address()]);
        }
        // On a loaded machine, the defaults could cause duplicates without idempotence, or reject messages for a new topic.
        config["timeout_ms"] = json!(60_000);
        if config["unknown_topic_timeout_ms"].is_null() {
            config["unknown_topic_timeout_ms"] = json!(DEADLINE.as_millis() as u64);
        }
        let plugin = cases::configure(&config.to_string()).unwrap();
        Client { plugin, batches: 0 }
    }

    pub fn producer(server: &Server, config: Value) -> Self {
        Self::new(server, config).open(Direction::Send)
    }

    /// Opens a consumer whose group has the name of its topic. By default, the key becomes the MQTT topic.
    pub fn consumer(server: &Server, topic: &str, mut consume: Value) -> Self {
        consume["topics"] = json!([topic]);
        consume["group"] = json!(topic);
        if consume["mqtt_topic"].is_null() {
            consume["mqtt_topic"] = json!("{key}");
        }
        Self::new(
            server,
            json!({"consume": consume, "metadata_refresh_ms": 500}),
        )
        .open(Direction::Receive)
    }

    fn open(mut self, direction: Direction) -> Self {
        WAIT.until("open", || {
            report(self.plugin.open("test", direction)).is_some()
        });
        self
    }

    /// Delivers a batch until no message needs a retry.
    pub fn deliver(&mut self, messages: impl IntoIterator<Item = Message>) -> Vec<Outcome> {
        let mut batch = Batch::new(messages);
        self.batches += 1;
        batch.id = self.batches;
        let mut outcomes = vec![Outcome::Retry(String::new()); batch.messages.len()];
        WAIT.until("deliver", || {
            let answers = self.plugin.deliver(&batch).unwrap();
            for (index, _) in batch.pending() {
                outcomes[index] = answers[index].clone();
            }
            let retry = |outcome: &Outcome| matches!(outcome, Outcome::Retry(_));
            batch.settled = (0..)
                .zip(&outcomes)
                .filter(|it| !retry(it.1))
                .map(|it| it.0)
                .collect();
            batch.attempt += 1;
            outcomes
                .iter()
                .find(|it| retry(it))
                .inspect(|it| eprintln!("{it:?}"))
                .is_none()
        });
        outcomes
    }

    pub fn send(&mut self, messages: impl IntoIterator<Item = Message>) {
        let outcomes = self.deliver(messages);
        assert_eq!(outcomes.iter().find(|it| **it != Outcome::Done), None);
    }

    /// Waits for at most `max_messages` messages, without committing them.
    pub fn poll(&mut self, max_messages: usize) -> Vec<Message> {
        let limits = PollLimits {
            max_messages,
            max_bytes: 1 << 20,
            wait: Duration::from_millis(100),
        };
        let mut messages = Vec::new();
        WAIT.until("poll", || {
            messages = report(self.plugin.poll(limits)).unwrap_or_default();
            !messages.is_empty()
        });
        assert!(messages.len() <= max_messages);
        messages
    }

    /// Receives and commits the next messages.
    pub fn receive(&mut self, count: usize) -> Vec<Message> {
        let mut messages = Vec::new();
        while messages.len() < count {
            messages.extend(self.poll(count - messages.len()));
            WAIT.until("commit", || report(self.plugin.commit()).is_some());
        }
        messages
    }
}

fn report<T>(result: Result<T, String>) -> Option<T> {
    result.inspect_err(|error| eprintln!("{error}")).ok()
}

/// Returns a message with a current timestamp, because Kafka deletes old records.
pub fn message(topic: &str, payload: impl Into<Vec<u8>>) -> Message {
    Message {
        timestamp_ms: dunlin_sdk::clock::wall().as_millis() as u64,
        ..Message::new(topic, payload)
    }
}

pub fn payloads(messages: &[Message]) -> Vec<&str> {
    messages
        .iter()
        .map(|it| str::from_utf8(&it.payload).unwrap())
        .collect()
}

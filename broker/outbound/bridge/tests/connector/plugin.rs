//! A plugin that passes each call to the test, and blocks until the test answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use dunlin_bridge::{
    CallError, ConnectorPlugin, Delivery, Instance, InstanceFactory, MessageError, MessageOutcome,
    PollLimits, PolledMessage, Role, TransitMessage,
};

/// Maximum payload size of a message, and of a delivery.
pub const MAX_BYTES: usize = 20;

/// Sends the result of a call to the instance that waits for it.
#[derive(Debug)]
pub struct Reply<T>(Sender<Result<T, CallError>>);

impl<T> Reply<T> {
    pub fn ok(self, value: T) {
        self.0.send(Ok(value)).expect("the instance waits");
    }

    pub fn fail(self, error: fn(String) -> CallError) {
        let error = error("failure".into());
        self.0.send(Err(error)).expect("the instance waits");
    }
}

/// Version of the plugin and number of the instance, both from 1.
pub type InstanceId = (u32, u32);

#[derive(Debug)]
pub enum Call {
    Open(Role, Reply<()>),
    Deliver(Attempt, Reply<Vec<MessageOutcome>>),
    Poll(Reply<Vec<PolledMessage>>),
    Commit(Reply<()>),
    Close,
    /// A call has ended without an answer, because it was cancelled.
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub id: u64,
    pub number: u32,
    pub payloads: Vec<String>,
    pub settled: Vec<u32>,
}

#[derive(Clone)]
pub struct FakePlugin {
    version: u32,
    instances: Arc<AtomicU32>,
    calls: Sender<(InstanceId, Call)>,
    is_cancelled: Arc<AtomicBool>,
}

impl FakePlugin {
    pub fn new(version: u32, calls: Sender<(InstanceId, Call)>) -> Self {
        FakePlugin {
            version,
            instances: Arc::default(),
            calls,
            is_cancelled: Arc::default(),
        }
    }
}

impl ConnectorPlugin for FakePlugin {
    fn address(&self) -> String {
        "fake".into()
    }

    fn message_bytes(&self, message: &TransitMessage) -> Result<usize, MessageError> {
        let bytes = Some(message.payload.len()).filter(|bytes| *bytes <= MAX_BYTES);
        bytes.ok_or(MessageError::TooLarge("too large".into()))
    }

    fn max_delivery_bytes(&self) -> usize {
        MAX_BYTES
    }

    fn factory(&self) -> Arc<dyn InstanceFactory> {
        Arc::new(FakePlugin {
            is_cancelled: Arc::default(),
            ..self.clone()
        })
    }
}

impl InstanceFactory for FakePlugin {
    fn create(&self) -> Result<Box<dyn Instance>, CallError> {
        let number = self.instances.fetch_add(1, Ordering::Relaxed) + 1;
        Ok(Box::new(FakeInstance {
            id: (self.version, number),
            plugin: self.clone(),
            memory_bytes: 0,
        }))
    }

    fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

struct FakeInstance {
    id: InstanceId,
    plugin: FakePlugin,
    /// Grows by 1 MiB with each message `grow`.
    memory_bytes: usize,
}

impl FakeInstance {
    fn report(&self, call: Call) {
        // Fails if the test has ended.
        let _ = self.plugin.calls.send((self.id, call));
    }

    fn ask<T>(&self, call: impl FnOnce(Reply<T>) -> Call) -> Result<T, CallError> {
        let (reply, result) = channel();
        self.report(call(Reply(reply)));
        while !self.plugin.is_cancelled.load(Ordering::Relaxed) {
            match result.recv_timeout(Duration::from_millis(10)) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.report(Call::Cancelled);
        Err(CallError::Aborted("cancelled".into()))
    }
}

impl Instance for FakeInstance {
    fn open(&mut self, role: Role) -> Result<(), CallError> {
        self.ask(|reply| Call::Open(role, reply))
    }

    fn deliver(&mut self, delivery: &Delivery<'_>) -> Result<Vec<MessageOutcome>, CallError> {
        let text = |it: &TransitMessage| String::from_utf8_lossy(&it.payload).into_owned();
        let attempt = Attempt {
            id: delivery.id,
            number: delivery.attempt,
            payloads: delivery.messages.iter().map(text).collect(),
            settled: delivery.settled.to_vec(),
        };
        self.memory_bytes += attempt.payloads.iter().filter(|it| *it == "grow").count() << 20;
        self.ask(|reply| Call::Deliver(attempt, reply))
    }

    fn poll(&mut self, _: PollLimits) -> Result<Vec<PolledMessage>, CallError> {
        self.ask(Call::Poll)
    }

    fn commit(&mut self) -> Result<(), CallError> {
        self.ask(Call::Commit)
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    fn close(self: Box<Self>) {
        self.report(Call::Close);
    }
}

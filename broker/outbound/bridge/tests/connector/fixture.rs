//! A running connector between a fake plugin and a fake local broker.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use dunlin_bridge::{
    BatchSettings, ConnectorSettings, IdentityMapper, MessageOutcome, PluginSlot, PolledMessage,
    Qos, RestartDelay, Role, SkipOutcome, StatusSnapshot, SystemSettings, SystemStatus,
};
use dunlin_testkit::Wait;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use crate::local_broker::{FakeBroker, Received};
use crate::plugin::{Attempt, Call, FakePlugin, InstanceId, Reply};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a test watches for something that must not happen.
const QUIET_PERIOD: Duration = Duration::from_millis(200);

pub struct Fixture {
    pub broker: Arc<FakeBroker>,
    role: Role,
    settings: ConnectorSettings,
    status: Arc<SystemStatus>,
    call_sender: Sender<(InstanceId, Call)>,
    calls: Receiver<(InstanceId, Call)>,
    received: Receiver<Received>,
    stop: Option<oneshot::Sender<()>>,
    thread: JoinHandle<()>,
}

/// Returns the settings of a connector with batches of up to 4 messages.
fn settings(role: Role, plugin: FakePlugin) -> ConnectorSettings {
    let topics = (role == Role::Send).then(|| ("t".into(), Qos::AtLeastOnce));
    let incoming_topics = (role == Role::Receive).then(|| "in/#".into());
    ConnectorSettings {
        batches: BatchSettings {
            name: "test".into(),
            topics: topics.into_iter().collect(),
            batch_messages: 4,
            batch_delay: Duration::ZERO,
            restart: RestartDelay {
                base: Duration::from_millis(5),
                cap: None,
            },
            dead_letter_topic: Some("dead".into()),
            ..BatchSettings::default()
        },
        incoming_topics: incoming_topics.into_iter().collect(),
        plugin: PluginSlot::new(Arc::new(plugin)),
    }
}

impl Fixture {
    /// Starts a connector with one direction.
    pub fn start(role: Role) -> Self {
        let ((call_sender, calls), (packets, received)) = (channel(), channel());
        let settings = settings(role, FakePlugin::new(1, call_sender.clone()));
        let system = settings.prepare(Arc::new(IdentityMapper)).expect("valid");
        let (broker, status) = (Arc::new(FakeBroker::new(packets)), system.status());
        let ((stop, stopped), local) = (oneshot::channel::<()>(), broker.clone());
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let run = system.run(local, async { drop(stopped.await) });
            assert_eq!(runtime.expect("a runtime").block_on(run), Ok(()));
        });
        Fixture {
            broker,
            role,
            settings,
            status,
            call_sender,
            calls,
            received,
            stop: Some(stop),
            thread,
        }
    }

    /// Starts a connector with one direction, and lets its instance open.
    pub fn opened(role: Role) -> Self {
        let test = Fixture::start(role);
        test.expect_open((1, 1)).ok(());
        test
    }

    pub fn replace_plugin(&self, version: u32) {
        let plugin = FakePlugin::new(version, self.call_sender.clone());
        let next = settings(self.role, plugin);
        assert!(self.settings == next);
        self.settings.update(&next);
    }

    /// Asks the connector to skip its blocking message. Returns a function that waits for the outcome.
    pub fn request_skip(&self) -> impl FnOnce() -> SkipOutcome + use<> {
        let outcome = self.status.request_skip();
        move || {
            let runtime = Builder::new_current_thread().enable_time().build();
            let outcome = async { tokio::time::timeout(TIMEOUT, outcome).await };
            let outcome = runtime.expect("a runtime").block_on(outcome);
            outcome.expect("an outcome in time").expect("an outcome")
        }
    }

    /// Returns the next call of any instance.
    pub fn next_call_of_any(&self) -> (InstanceId, Call) {
        self.calls.recv_timeout(TIMEOUT).expect("a call")
    }

    pub fn stop(&mut self) {
        self.stop = None;
    }

    /// Waits until the stopped connector has ended.
    pub fn join(self) -> StatusSnapshot {
        self.thread.join().expect("no panic");
        self.status.snapshot()
    }

    pub fn wait_for_status(&self, is_reached: impl Fn(&StatusSnapshot) -> bool) {
        let wait = Wait::up_to(TIMEOUT).every_ms(5);
        wait.matching(|| self.status.snapshot(), is_reached);
    }

    #[track_caller]
    pub fn next_call(&self, instance: InstanceId) -> Call {
        let (id, call) = self.calls.recv_timeout(TIMEOUT).expect("a call");
        assert_eq!(id, instance, "{call:?}");
        call
    }

    #[track_caller]
    pub fn expect_no_call(&self) {
        let call = self.calls.recv_timeout(QUIET_PERIOD);
        assert!(call.is_err(), "{call:?}");
    }

    #[track_caller]
    pub fn expect_open(&self, instance: InstanceId) -> Reply<()> {
        match self.next_call(instance) {
            Call::Open(role, reply) if role == self.role => reply,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn expect_delivery(
        &self,
        instance: InstanceId,
        payloads: &[&str],
    ) -> (Attempt, Reply<Vec<MessageOutcome>>) {
        match self.next_call(instance) {
            Call::Deliver(attempt, reply) if attempt.payloads == payloads => (attempt, reply),
            other => panic!("{other:?}"),
        }
    }

    /// Expects a delivery, and accepts all of its messages.
    #[track_caller]
    pub fn accept_delivery(&self, instance: InstanceId, payloads: &[&str]) -> Attempt {
        let (attempt, reply) = self.expect_delivery(instance, payloads);
        reply.ok(vec![MessageOutcome::Done; payloads.len()]);
        attempt
    }

    #[track_caller]
    pub fn expect_poll(&self, instance: InstanceId) -> Reply<Vec<PolledMessage>> {
        match self.next_call(instance) {
            Call::Poll(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn expect_commit(&self, instance: InstanceId) -> Reply<()> {
        match self.next_call(instance) {
            Call::Commit(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn expect_close(&self, instance: InstanceId) {
        let call = self.next_call(instance);
        assert!(matches!(call, Call::Close), "{call:?}");
    }

    #[track_caller]
    pub fn next_packet(&self) -> Received {
        self.received.recv_timeout(TIMEOUT).expect("a packet")
    }

    #[track_caller]
    pub fn expect_pubacks(&self, ids: &[u16]) {
        for id in ids {
            assert_eq!(self.next_packet(), Received::Puback(*id));
        }
    }

    /// Expects a message from the connector, and returns its packet ID.
    #[track_caller]
    pub fn expect_publish(&self, expected: (&str, &str)) -> u16 {
        match self.next_packet() {
            Received::Publish { id, topic, payload } if (&*topic, &*payload) == expected => id,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn accept_dead_letter(&self, payload: &str) {
        let id = self.expect_publish(("dead", payload));
        self.broker.acknowledge(id, 0);
    }
}

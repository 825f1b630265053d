//! A router with a store and a pager, whose steps run on the test's thread.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use dunlin_codec::{Qos, RetainHandling, SubscriptionOptions};
use dunlin_journal::{Change, EntryKey};
use dunlin_log::{Disk, OpenError, Options};
use dunlin_metrics::{Counter, Registry};
use dunlin_router::ports::{Store, Urgency};
use dunlin_router::{
    AttachRequest, DetachRequest, Dispatch, Origin, Router, Session, Settings, SubscribeRequest,
    WhenFull,
};
use dunlin_session::{Message, MessageParts, Provenance, SessionId, SessionState};
use dunlin_time::{Clock, ManualClock, WallTime};
use dunlin_topic::SubscriptionBuf;

use crate::{DiskStore, NextStep, Pager, PagerOptions};

pub const PAYLOAD_BYTES: usize = 200;

/// Sizes with which a queue keeps about 8 messages in memory, and a file has 30.
pub const OPTIONS: PagerOptions = PagerOptions {
    memory_bytes: 1 << 20,
    queue_bytes: 2 << 10,
    file_bytes: 8 << 10,
    page_bytes: 2 << 10,
    disk_bytes: u64::MAX,
};

pub struct Broker {
    pub store: Arc<DiskStore>,
    pub router: Arc<Router>,
    pager: RefCell<Pager>,
    dispatch: RefCell<Dispatch>,
    clock: &'static ManualClock,
    has_failed: Cell<bool>,
}

impl Broker {
    pub fn start(disk: impl Disk, options: PagerOptions) -> Result<Self, OpenError> {
        let log_options = Options {
            segment_bytes: 16 << 10,
            low_space_bytes: 0,
            ..Options::default()
        };
        let store = Arc::new(DiskStore::open(Arc::new(disk), log_options, &mut |_| ())?);
        let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(1))));
        let (metrics, mut settings) = (Arc::new(Registry::default()), Settings::default());
        settings.queue.messages = usize::MAX;
        // These tests publish messages that can't be refused, so only dropping keeps the budget.
        settings.queue.when_full = WhenFull::DropNew;
        let router = Router::new(
            settings,
            Clock::manual(clock),
            store.clone(),
            metrics.clone(),
        );
        store
            .restore(&router, router.now(), &metrics.register_thread())
            .expect("threads can be started");
        Ok(Broker {
            pager: Pager::new(store.clone(), router.clone(), options).into(),
            dispatch: router.dispatch(Some(0), metrics.register_thread()).into(),
            store,
            router,
            clock,
            has_failed: Cell::new(false),
        })
    }

    /// Starts a broker with offline sessions, given by their client IDs and filters.
    pub fn with_sessions(
        disk: impl Disk,
        options: PagerOptions,
        sessions: &[(&str, &str)],
    ) -> Self {
        let broker = Self::start(disk, options).unwrap();
        for (client_id, filter) in sessions {
            let session = broker.attach(client_id);
            broker.subscribe(&session, filter);
            broker.detach(&session, u32::MAX);
        }
        broker.run();
        broker
    }

    pub fn subscribe(&self, session: &Arc<Session>, filter: &str) {
        let request = SubscribeRequest {
            subscription: SubscriptionBuf::new(filter).unwrap(),
            options: SubscriptionOptions {
                qos: Qos::AtLeastOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::DoNotSend,
            },
            identifier: None,
            unchecked: false,
        };
        let counters = self.router.metrics().register_thread();
        self.router.subscribe(session, request, &counters);
    }

    pub fn session(&self, client_id: &str) -> Arc<Session> {
        self.router.session(client_id).unwrap()
    }

    pub fn total(&self, counter: Counter) -> u64 {
        self.router.metrics().total(counter)
    }

    /// Returns whether an operation of the disk has failed.
    pub fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Publishes a message whose payload repeats a number, and commits it.
    pub fn publish(&self, topic: &str, number: u32) {
        self.publish_with(topic, number, None);
    }

    pub fn publish_with(&self, topic: &str, number: u32, expiry: Option<Duration>) {
        self.publish_message(topic, &payload(number), expiry, &[]);
    }

    /// Publishes a message that was accepted at this time, in milliseconds since 1970.
    pub fn publish_accepted_at(&self, topic: &str, accepted_ms: u64) {
        let provenance = Provenance {
            accepted_ms,
            serial: 0,
            client_id: "",
            user_name: "",
        };
        let mut encoded = Vec::new();
        provenance.encode(&mut encoded);
        self.publish_message(topic, &payload(0), None, &encoded);
    }

    pub fn publish_message(
        &self,
        topic: &str,
        payload: &[u8],
        expiry: Option<Duration>,
        provenance: &[u8],
    ) {
        let had_room = self.try_publish(topic, payload, expiry, provenance);
        assert!(had_room, "a queue is full");
        self.run();
    }

    /// Publishes a message without running the pager. Returns whether all queues had room.
    pub fn try_publish(
        &self,
        topic: &str,
        payload: &[u8],
        expiry: Option<Duration>,
        provenance: &[u8],
    ) -> bool {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: expiry.map(|expiry| self.router.now().wall + expiry),
            topic,
            forwarded: &[],
            provenance,
            payload,
        };
        let message = Message::new(parts, &mut Vec::new());
        let published = (self.dispatch.borrow_mut()).publish_message(&message, Origin::Untracked);
        published.full == 0
    }

    /// Connects a client, which acknowledges up to `limit` messages. Returns their numbers.
    pub fn receive(&self, client_id: &str, limit: usize) -> Vec<u32> {
        let (session, mut numbers) = (self.attach(client_id), Vec::new());
        while numbers.len() < limit && session.queue_len() > 0 && !self.has_failed() {
            let (mut batch, count) = (VecDeque::new(), (limit - numbers.len()).min(5));
            let taken = session.take(count, usize::MAX, &mut batch, Waker::noop());
            for delivery in &batch {
                let number = delivery.message.payload().first_chunk().unwrap();
                numbers.push(u32::from_be_bytes(*number));
                let (session, entry) = (session.id, EntryKey::from_delivery(delivery));
                (self.store).record(&[Change::Dequeued { session, entry }], Urgency::Later);
            }
            if taken.has_backlog {
                self.router.read_ahead(&session);
            }
            let waiting = session.deferred();
            self.run();
            let is_stuck = batch.is_empty() && session.deferred() == waiting;
            assert!(!is_stuck || self.has_failed(), "{waiting:?} are not loaded");
        }
        self.detach(&session, u32::MAX);
        numbers
    }

    /// Connects a client that takes the first message in memory, if any, and asks for more.
    pub fn ask_for_messages(&self, client_id: &str) {
        let session = self.attach(client_id);
        session.take(1, usize::MAX, &mut VecDeque::new(), Waker::noop());
        self.router.read_ahead(&session);
    }

    pub fn end(&self, client_id: &str) {
        self.detach(&self.attach(client_id), 0);
    }

    /// Lets enough time pass for several sweeps.
    pub fn settle(&self) {
        for _ in 0..10 {
            self.run_after(Duration::from_secs(2));
        }
    }

    /// Advances the clock, and then runs until everything is idle.
    pub fn run_after(&self, time: Duration) {
        self.clock.advance(time);
        self.run();
    }

    /// Lets the pager run for several sweeps while the log writes nothing, as on a full or stalled disk.
    pub fn stall(&self) {
        for _ in 0..4 {
            self.clock.advance(Duration::from_secs(2));
            while let Ok(NextStep::Now) = self.pager.borrow_mut().step() {}
        }
    }

    /// Runs the pager, the compaction and the log until all are idle.
    pub fn run(&self) {
        let step = || {
            let has_paged = self.pager.borrow_mut().step().ok()? == NextStep::Now;
            Some(has_paged | self.store.compact().ok()? | self.store.commit().ok()?)
        };
        while !self.has_failed() {
            match step() {
                Some(true) => {}
                Some(false) => return,
                None => self.has_failed.set(true),
            }
        }
    }

    fn attach(&self, client_id: &str) -> Arc<Session> {
        let request = AttachRequest {
            client_id: &client_id.into(),
            clean_start: false,
            session_expiry: u32::MAX,
            will: None,
            worker: 0,
            connection_number: self.router.next_unique_id(),
            claimant: None,
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let attached = self.router.attach(request, &self.dispatch);
        runtime.unwrap().block_on(attached).unwrap().session
    }

    fn detach(&self, session: &Arc<Session>, session_expiry: u32) {
        let request = DetachRequest {
            state: SessionState::default(),
            session_expiry,
            will: None,
        };
        let dispatch = &mut self.dispatch.borrow_mut();
        (self.router).detach(session, request, self.router.now(), dispatch);
    }
}

fn payload(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(PAYLOAD_BYTES / 4)
}

//! Test broker on the current thread, with a store that commits changes only when the test requests it.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use dunlin_auth::AccessPolicy;
use dunlin_connection::{
    AdmissionLimits, Admissions, ConnectionLimits, Feeds, ListenerContext, NewConnection,
    PreAuthenticated, SessionLocator, Worker, WorkerSettings, serve,
};
use dunlin_journal::Change;
use dunlin_metrics::Registry;
use dunlin_net::{AcceptedConnection, ListenAddress, Listener, ListenerSettings, Transport};
use dunlin_router::ports::{Commit, Durability, Store, Urgency};
use dunlin_router::{QueueLimits, Router, Settings, WhenFull};
use dunlin_session::{MessageId, ServerOptions};
use dunlin_time::{Clock, ManualClock, WallTime};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// Store that commits changes when the test calls [`ManualStore::commit`].
#[derive(Default)]
pub struct ManualStore {
    recorded: AtomicU64,
    committed: AtomicU64,
    /// Position of the last recorded message.
    last_message: AtomicU64,
    busy: AtomicBool,
    /// Whether queues can be declared. Their messages must stay in memory, because nothing loads a backlog.
    supports_feeds: bool,
    /// Topics and payloads of the wills that were recorded with sessions.
    pub wills: Mutex<Vec<[Vec<u8>; 2]>>,
    waiting: Mutex<Vec<(Commit, Waker)>>,
}

impl ManualStore {
    /// Commits all recorded changes.
    pub fn commit(&self) {
        self.commit_up_to(self.recorded.load(Ordering::SeqCst));
    }

    /// Commits the changes that were recorded before the last message.
    pub fn commit_before_last_message(&self) {
        self.commit_up_to(self.last_message.load(Ordering::SeqCst) - 1);
    }

    fn commit_up_to(&self, position: u64) {
        self.committed.fetch_max(position, Ordering::SeqCst);
        let mut waiting = self.waiting.lock().unwrap();
        for (_, waker) in waiting.extract_if(.., |(commit, _)| commit.0 <= position) {
            waker.wake();
        }
    }

    /// Sets whether the store reports a backlog, and commits all recorded changes.
    pub fn set_busy(&self, busy: bool) {
        self.busy.store(busy, Ordering::SeqCst);
        // Stands for the backlog, whose commit the clients of a busy store wait for.
        self.recorded.fetch_add(1, Ordering::SeqCst);
        self.commit();
    }
}

impl Store for ManualStore {
    fn is_durable(&self) -> bool {
        true
    }

    fn is_busy(&self) -> bool {
        self.busy.load(Ordering::SeqCst)
    }

    fn has_backlogs(&self) -> bool {
        self.supports_feeds
    }

    fn record(&self, changes: &[Change<'_>], _: Urgency) -> Commit {
        let position = self.recorded.fetch_add(1, Ordering::SeqCst) + 1;
        for change in changes {
            match change {
                Change::Published { message, .. } => {
                    message.set_id(MessageId::from_u64(1).unwrap());
                    self.last_message.store(position, Ordering::SeqCst);
                }
                Change::SessionCreated { will, .. } | Change::SessionResumed { will, .. } => {
                    let will = will
                        .iter()
                        .map(|will| [will.topic.as_bytes().to_vec(), will.payload.to_vec()]);
                    self.wills.lock().unwrap().extend(will);
                }
                _ => {}
            }
        }
        Commit(position)
    }

    fn last_recorded_log_position(&self) -> Commit {
        Commit(self.recorded.load(Ordering::SeqCst))
    }

    fn last_committed(&self, durability: Durability) -> Commit {
        match durability {
            // `Durability::Os` needs no commit, because the operating system has the data immediately.
            Durability::Os => self.last_recorded_log_position(),
            _ => Commit(self.committed.load(Ordering::SeqCst)),
        }
    }

    fn wake_on_commit(&self, commit: Commit, durability: Durability, waker: &Waker) -> bool {
        let mut waiting = self.waiting.lock().unwrap();
        if self.last_committed(durability) >= commit {
            return false;
        }
        waiting.push((commit, waker.clone()));
        true
    }
}

/// Test broker with one worker and one listener, on the current thread.
pub struct Broker {
    pub router: Arc<Router>,
    pub store: Arc<ManualStore>,
    pub metrics: Arc<Registry>,
    pub address: std::net::SocketAddr,
    pub admissions: Arc<Admissions>,
    pub context: Arc<ListenerContext>,
    worker: Rc<Worker>,
}

impl Broker {
    pub fn start() -> Self {
        Self::with_access(AccessPolicy::allow_all())
    }

    pub fn with_access(access: AccessPolicy) -> Self {
        Self::new(access, Clock::start())
    }

    /// Starts a broker whose clock the test advances.
    pub fn with_manual_clock() -> (Self, &'static ManualClock) {
        Self::with_access_and_clock(AccessPolicy::allow_all())
    }

    pub fn with_access_and_clock(access: AccessPolicy) -> (Self, &'static ManualClock) {
        // The clock is leaked, because it must live as long as the process.
        let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(WallTime(0))));
        (Self::new(access, Clock::manual(clock)), clock)
    }

    fn new(access: AccessPolicy, clock: Clock) -> Self {
        let settings = Settings {
            queue: QueueLimits {
                messages: 100,
                ..Settings::default().queue
            },
            clean_when_full: WhenFull::DropNew,
            maximum_subscriptions: 3,
            ..Settings::default()
        };
        Self::with_settings(access, clock, settings)
    }

    pub fn with_settings(access: AccessPolicy, clock: Clock, settings: Settings) -> Self {
        Self::assemble(access, clock, settings, None, None)
    }

    /// Starts a broker that accepts relayed connections, and whose clients can consume `feeds`.
    pub fn in_cluster(clock: Clock, locator: Arc<dyn SessionLocator>, feeds: Feeds) -> Self {
        let access = AccessPolicy::allow_all();
        let settings = Settings::default();
        Self::assemble(access, clock, settings, Some(locator), Some(feeds))
    }

    fn assemble(
        access: AccessPolicy,
        clock: Clock,
        settings: Settings,
        session_locator: Option<Arc<dyn SessionLocator>>,
        feeds: Option<Feeds>,
    ) -> Self {
        let metrics = Arc::new(Registry::default());
        let store = Arc::new(ManualStore {
            supports_feeds: feeds.is_some(),
            ..ManualStore::default()
        });
        let router = Router::new(settings, clock, store.clone(), metrics.clone());
        let worker = Worker::new(WorkerSettings {
            feeds: feeds.unwrap_or_default(),
            number: 0,
            clock,
            router: router.clone(),
            counters: metrics.register_thread(),
            session_locator,
            traces: Arc::default(),
            spans: None,
        });
        let settings = ListenerSettings::new(ListenAddress::Tcp(([127, 0, 0, 1], 0).into()));
        let server_options = ServerOptions {
            maximum_inflight: 1,
            ..ServerOptions::default()
        };
        let context = Arc::new(ListenerContext {
            name: "test".into(),
            key: "#0".into(),
            transport: Transport::load(&settings).unwrap(),
            options: Arc::new(server_options).into(),
            access: Arc::new(access).into(),
            limits: Arc::new(ConnectionLimits::default()).into(),
        });
        let listener = Listener::bind(&settings).unwrap();
        let ListenAddress::Tcp(address) = *listener.local_address() else {
            unreachable!("the listener uses TCP");
        };
        spawn_local(worker.clone().run());
        let admissions = Admissions::new(AdmissionLimits::default());
        spawn_local(accept(
            listener,
            worker.clone(),
            context.clone(),
            admissions.clone(),
        ));
        Broker {
            router,
            store,
            metrics,
            address,
            admissions,
            context,
            worker,
        }
    }

    /// Lets the store commit its changes by itself from now on.
    pub fn commit_continuously(&self) {
        let store = self.store.clone();
        spawn_local(async move {
            loop {
                store.commit();
                sleep(Duration::from_millis(1)).await;
            }
        });
    }

    /// Sets the durability that a message must have before its publisher gets an acknowledgement.
    pub fn set_durability(&self, durability: Durability) {
        let limits = ConnectionLimits {
            durability,
            ..ConnectionLimits::default()
        };
        self.context.limits.store(Arc::new(limits));
    }

    /// Connects through a unix socket pair and returns the client's stream.
    pub fn connect_unix(&self) -> UnixStream {
        let (near, far) = std::os::unix::net::UnixStream::pair().unwrap();
        far.set_nonblocking(true).unwrap();
        let accepted = AcceptedConnection::try_from(near).unwrap();
        serve_here(&self.worker, &self.context, &self.admissions, accepted);
        UnixStream::from_std(far).unwrap()
    }

    /// Connects without a socket and returns the client's stream.
    pub fn connect_in_memory(&self) -> DuplexStream {
        let (near, far) = duplex(1024);
        let accepted = AcceptedConnection::from_stream(near);
        serve_here(&self.worker, &self.context, &self.admissions, accepted);
        far
    }

    /// Connects without a socket, as a client that another node has authenticated.
    pub fn connect_relayed(&self, client: PreAuthenticated) -> DuplexStream {
        let (near, far) = duplex(1024);
        let connection = NewConnection {
            listener: self.context.clone(),
            accepted: AcceptedConnection::from_stream(near),
            admission: self.admissions.for_listener(None).admit(None).unwrap(),
            pre_authenticated: Some(Box::new(client)),
        };
        spawn_local(serve(self.worker.clone(), connection));
        far
    }

    /// Connects a client and waits for CONNACK.
    pub async fn client(&self, connect: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(connect).await.unwrap();
        assert_eq!(read(&mut stream, 4).await, [0x20, 2, 0, 0]);
        stream
    }
}

async fn accept(
    mut listener: Listener,
    worker: Rc<Worker>,
    context: Arc<ListenerContext>,
    admissions: Arc<Admissions>,
) {
    loop {
        let accepted = listener.accept().await.unwrap();
        serve_here(&worker, &context, &admissions, accepted);
    }
}

fn serve_here(
    worker: &Rc<Worker>,
    context: &Arc<ListenerContext>,
    admissions: &Arc<Admissions>,
    accepted: AcceptedConnection,
) {
    let connection = NewConnection {
        listener: context.clone(),
        accepted,
        admission: admissions.for_listener(None).admit(None).unwrap(),
        pre_authenticated: None,
    };
    spawn_local(serve(worker.clone(), connection));
}

/// Checks that the client receives nothing for 50 ms.
pub async fn assert_nothing_received(stream: &mut TcpStream) {
    let mut byte = [0];
    let read = timeout(Duration::from_millis(50), stream.read(&mut byte)).await;
    assert!(read.is_err(), "{byte:x?}");
}

pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn read(stream: &mut (impl AsyncRead + Unpin), bytes: usize) -> Vec<u8> {
    let mut buffer = vec![0; bytes];
    timeout(RESPONSE_TIMEOUT, stream.read_exact(&mut buffer))
        .await
        .unwrap()
        .unwrap();
    buffer
}

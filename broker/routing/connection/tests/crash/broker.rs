//! Broker between two crashes: the real router, connections and store, with a faulty disk and a manual clock.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::AccessPolicy;
use dunlin_connection::{
    AdmissionLimits, Admissions, ConnectionLimits, ListenerAdmissions, ListenerContext,
    NewConnection, Worker, WorkerSettings, serve,
};
use dunlin_log::{CommitError, Durability, FaultyDisk, OpenError, Options};
use dunlin_metrics::Registry;
use dunlin_net::{AcceptedConnection, ListenAddress, ListenerSettings, Transport};
use dunlin_router::{Dispatch, Router, Settings};
use dunlin_session::ServerOptions;
use dunlin_store::DiskStore;
use dunlin_time::{Clock, ManualClock, Now, WallTime};
use tokio::io::DuplexStream;
use tokio::task::{spawn_local, yield_now};

/// Buffer size for one direction of a simulated connection.
const PIPE_BYTES: usize = 64 * 1024;
/// Maximum number of unacknowledged messages to a client. Small, so that messages often have to wait.
const INFLIGHT: u16 = 4;

pub struct Broker {
    pub router: Arc<Router>,
    clock: &'static ManualClock,
    store: Arc<DiskStore>,
    worker: Rc<Worker>,
    listener: Arc<ListenerContext>,
    admissions: Arc<ListenerAdmissions>,
    /// Publishes the messages of timers, such as delayed wills.
    dispatch: RefCell<Dispatch>,
}

/// Options of the log in which the store keeps its data.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    pub durability: Durability,
    pub segment_bytes: u64,
}

impl Broker {
    /// Starts a broker with the data on the disk. Must be called in a `LocalSet`.
    /// With `is_sliced`, every message is queued like one with very many recipients.
    pub fn start(
        files: &FaultyDisk,
        log_options: LogOptions,
        wall: WallTime,
        is_sliced: bool,
    ) -> Result<Self, OpenError> {
        let options = Options {
            durability: log_options.durability,
            segment_bytes: log_options.segment_bytes,
            low_space_bytes: 0,
            seed: 1,
            ..Options::default()
        };
        let store = Arc::new(DiskStore::open(
            Arc::new(files.clone()),
            options,
            &mut |_| (),
        )?);
        // The clock is leaked, because it must live as long as the process.
        let clock: &'static ManualClock = Box::leak(Box::new(ManualClock::at(wall)));
        let metrics = Arc::new(Registry::default());
        let mut settings = Settings::default();
        if is_sliced {
            settings.large_fan_out = 0;
        }
        let router = Router::new(
            settings,
            Clock::manual(clock),
            store.clone(),
            metrics.clone(),
        );
        store
            .restore(&router, clock.now(), &metrics.register_thread())
            .expect("threads can be started");
        let worker = Worker::new(WorkerSettings {
            feeds: dunlin_connection::Feeds::default(),
            number: 0,
            clock: Clock::manual(clock),
            router: router.clone(),
            counters: metrics.register_thread(),
            session_locator: None,
            traces: Arc::default(),
            spans: None,
        });
        spawn_local(worker.clone().run());
        Ok(Broker {
            clock,
            store,
            worker,
            listener: listener(),
            admissions: Admissions::new(AdmissionLimits::default()).for_listener(None),
            dispatch: RefCell::new(router.dispatch(None, metrics.register_thread())),
            router,
        })
    }

    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// Opens a connection and returns the client's stream.
    pub fn accept(&self) -> DuplexStream {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let connection = NewConnection {
            listener: self.listener.clone(),
            accepted: AcceptedConnection::from_stream(near),
            admission: self.admissions.admit_unchecked(),
            pre_authenticated: None,
        };
        spawn_local(serve(self.worker.clone(), connection));
        far
    }

    /// Yields a number of times, so that the tasks of the broker run.
    pub async fn run(&self, turns: u64) {
        let is_full = self.store.log().low_space_reason().is_some();
        self.router.set_storage_low(is_full);
        for _ in 0..turns {
            yield_now().await;
        }
    }

    /// Advances the clock and runs due timers.
    pub async fn advance(&self, duration: Duration) {
        self.clock.advance(duration);
        tokio::time::advance(duration).await;
        let mut dispatch = self.dispatch.borrow_mut();
        self.router.run_due_timers(self.now(), &mut dispatch);
        dispatch.flush();
        drop(dispatch);
        self.router.sweep_retained(self.now(), None);
    }

    /// Writes and syncs one batch of recorded changes. Returns `false` if there were none or if the disk is full.
    pub fn commit(&self) -> Result<bool, CommitError> {
        self.store.commit()
    }

    /// Runs one step of the log's compaction. Returns `false` if there was nothing to do or if the disk failed.
    pub fn compact(&self) -> bool {
        self.store.compact().unwrap_or(false)
    }

    /// Returns whether all published messages are recorded, and all recorded changes are committed.
    pub fn is_committed(&self) -> bool {
        !self.router.has_large_fan_outs()
            && self.router.last_committed() >= self.router.last_recorded_log_position()
    }
}

fn listener() -> Arc<ListenerContext> {
    let address = ListenAddress::Tcp(([127, 0, 0, 1], 0).into());
    let transport = Transport::load(&ListenerSettings::new(address));
    let server_options = ServerOptions {
        maximum_inflight: INFLIGHT,
        ..ServerOptions::default()
    };
    let limits = ConnectionLimits {
        log_connections: false,
        ..ConnectionLimits::default()
    };
    Arc::new(ListenerContext {
        name: "test".into(),
        key: "#0".into(),
        transport: transport.expect("stream without TLS and WebSocket"),
        options: Arc::new(server_options).into(),
        access: Arc::new(AccessPolicy::allow_all()).into(),
        limits: Arc::new(limits).into(),
    })
}

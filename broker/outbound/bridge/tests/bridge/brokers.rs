//! Test brokers, each in its own process, and bridges between them.

use std::io::{self, BufRead, BufReader};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::thread::JoinHandle;
use std::time::Duration;

use dunlin_bridge::{
    BridgeSettings, Direction, GaveUp, IdentityMapper, LocalBroker, Mapper, Qos, RestartDelay,
    StatusSnapshot, SystemSettings, SystemStatus, TopicRule,
};
use dunlin_testkit::{Wait, binary};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::client::TIMEOUT;

/// Name of the thread that runs a bridge. The test finds the thread's CPU time in `/proc` by this name.
const THREAD: &str = "bridge";
/// Time limit and interval for each condition that a test waits for.
pub const WAIT: Wait = Wait::up_to(TIMEOUT).every_ms(5);

/// A `dunlin` process that listens on a unix socket and stores its data on disk.
pub struct Dunlin {
    process: Child,
    directory: TempDir,
}

impl Dunlin {
    pub fn start() -> Dunlin {
        let directory = TempDir::new().expect("a directory");
        let config = format!(
            "workers = 1\ndurability = \"os\"\ndata_dir = \"data\"\nadmin.address = \"off\"\n\
             limits.queued_messages = 1000000\nlimits.queued_bytes = \"1GiB\"\n\
             [[listeners]]\naddress = \"unix:{}\"\n",
            directory.path().join("mqtt").display()
        );
        std::fs::write(directory.path().join("dunlin.toml"), config).expect("a file");
        let process = Dunlin::launch(directory.path());
        Dunlin { process, directory }
    }

    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("mqtt")
    }

    /// Kills the broker and starts it again with the same data directory.
    pub fn crash_and_restart(&mut self) {
        self.process.kill().expect("it runs");
        self.process.wait().expect("a child");
        self.process = Dunlin::launch(self.directory.path());
    }

    fn launch(directory: &Path) -> Child {
        let mut process = Command::new(binary())
            .args(["serve", "--config", "dunlin.toml"])
            .current_dir(directory)
            .stderr(Stdio::piped())
            .spawn()
            .expect("a process");
        let mut log = BufReader::new(process.stderr.take().expect("it is piped")).lines();
        let mut before = Vec::new();
        loop {
            let Some(Ok(line)) = log.next() else {
                panic!("dunlin did not start: {before:#?}");
            };
            if line.contains("ready for clients") {
                break;
            }
            before.push(line);
        }
        // Keep reading the log: otherwise the broker blocks on a full pipe.
        thread::spawn(move || log.for_each(drop));
        process
    }
}

impl Drop for Dunlin {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Local broker that listens on a unix socket.
struct SocketBroker(PathBuf);

impl LocalBroker for SocketBroker {
    fn connect(&self) -> io::Result<UnixStream> {
        UnixStream::connect(&self.0)
    }
}

/// A running bridge or webhook.
pub struct RunningBridge {
    status: Arc<SystemStatus>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<(), GaveUp>>>,
    /// Ends the bridge without a clean disconnect, like a crash.
    abort: Option<oneshot::Sender<()>>,
}

impl RunningBridge {
    pub fn start(settings: impl SystemSettings, near: PathBuf) -> RunningBridge {
        RunningBridge::start_with_mapper(settings, near, Arc::new(IdentityMapper))
    }

    /// Runs a bridge or webhook on its own thread.
    pub fn start_with_mapper(
        settings: impl SystemSettings,
        near: PathBuf,
        map: Arc<dyn Mapper>,
    ) -> RunningBridge {
        RunningBridge::start_on(settings, SocketBroker(near), map)
    }

    /// Runs a bridge or webhook on its own thread, with any local broker.
    pub fn start_on(
        settings: impl SystemSettings,
        near: impl LocalBroker + 'static,
        map: Arc<dyn Mapper>,
    ) -> RunningBridge {
        let system = settings.prepare(map).expect("good settings");
        let status = system.status();
        let (stop, stopped) = oneshot::channel::<()>();
        let (abort, aborted) = oneshot::channel::<()>();
        let thread = thread::Builder::new().name(THREAD.into()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let stopped = async {
                let _ = stopped.await;
            };
            runtime.expect("a runtime").block_on(async {
                tokio::select! {
                    ended = system.run(Arc::new(near), stopped) => ended,
                    Ok(()) = aborted => Ok(()),
                }
            })
        });
        RunningBridge {
            status,
            stop: Some(stop),
            thread: Some(thread.expect("a thread")),
            abort: Some(abort),
        }
    }

    pub fn status(&self) -> StatusSnapshot {
        self.status.snapshot()
    }

    /// Starts a bridge and waits until it is connected to the remote broker.
    pub fn start_connected(settings: impl SystemSettings, near: PathBuf) -> RunningBridge {
        let running = RunningBridge::start(settings, near);
        running.wait_connected();
        running
    }

    pub fn wait_connected(&self) {
        WAIT.matching(|| self.status(), |status| status.connected);
    }

    /// Waits until the bridge reports an error, and returns the error.
    pub fn wait_for_error(&self) -> String {
        WAIT.until("an error", || self.status().last_error.is_some());
        self.status().last_error.expect("it is there")
    }

    /// Returns the CPU time of the thread that runs the bridge, in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        let tasks = std::fs::read_dir("/proc/self/task").expect("Linux");
        let ours = tasks.flatten().find(|task| {
            let name = std::fs::read_to_string(task.path().join("comm"));
            name.is_ok_and(|name| name.trim() == THREAD)
        });
        let stat = ours.expect("it runs").path().join("schedstat");
        let stat = std::fs::read_to_string(stat).expect("Linux");
        let nanoseconds: f64 = stat
            .split(' ')
            .next()
            .expect("a number")
            .parse()
            .expect("a number");
        nanoseconds / 1e9
    }

    /// Stops the bridge cleanly, like the broker does when it shuts down.
    pub fn stop(mut self) -> Result<(), GaveUp> {
        drop(self.stop.take());
        self.join()
    }

    /// Drops the bridge without a clean disconnect, like a crash of its process.
    pub fn crash(mut self) {
        let abort = self.abort.take().expect("once");
        abort.send(()).expect("it runs");
        self.join().expect("no error");
    }

    /// Waits until the bridge has ended, and returns its result.
    pub fn join(&mut self) -> Result<(), GaveUp> {
        self.thread.take().expect("once").join().expect("no panic")
    }
}

impl Drop for RunningBridge {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Returns the settings of a bridge to a broker on a local port, with short retry delays.
pub fn bridge(name: &str, port: u16, topics: Vec<TopicRule>) -> BridgeSettings {
    BridgeSettings {
        name: name.into(),
        remote_client_id: Some(name.into()),
        addresses: vec![format!("127.0.0.1:{port}")],
        topics,
        restart: RestartDelay {
            base: Duration::from_millis(50),
            cap: Some(Duration::from_millis(200)),
        },
        ..BridgeSettings::default()
    }
}

pub fn rule(pattern: &str, direction: Direction, qos: Qos, local: &str, remote: &str) -> TopicRule {
    TopicRule {
        pattern: pattern.into(),
        direction,
        qos,
        local_prefix: local.into(),
        remote_prefix: remote.into(),
    }
}

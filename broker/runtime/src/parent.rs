//! Connection of a failover instance to the node that has started it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread::Builder;

use dunlin_cluster_runtime::{ParentSocket, ParentTables};
use dunlin_config::{ConfigRequest, ConfigSnapshot, FileCopies, LoadedConfig};
use dunlin_data_dir::storage::standby;
use dunlin_os::signal::request_stop;
use dunlin_os::socket::LocalStream;
use dunlin_os::supervisor::attach_to_parent;
use dunlin_process::instance_channel::{InstanceStart, LOADED, ToInstance};
use dunlin_process::logging::LogHandle;
use dunlin_process::usage;
use dunlin_store::Preload;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::error::Error;

/// The node that has started this failover instance.
pub struct Parent {
    pub start: InstanceStart,
    /// Taken when this instance has started.
    pub tables: Option<ParentTables>,
    data_dir: PathBuf,
    socket: LocalStream,
    snapshot: watch::Receiver<ConfigSnapshot>,
    files: FileCopies,
    take_over: mpsc::Receiver<PathBuf>,
}

/// Receives the messages of the parent node after the first configuration.
pub struct ParentReader {
    input: BufReader<ParentSocket>,
    snapshot: watch::Sender<ConfigSnapshot>,
    take_over: mpsc::Sender<PathBuf>,
}

impl Parent {
    /// Reads the first messages of the parent node from the standard input.
    ///
    /// # Errors
    /// This process was not started by a node, or the node has exited.
    pub fn connect(request: &ConfigRequest) -> io::Result<(Self, ParentReader)> {
        // If the node dies, this instance ends too. Another node then takes over the sessions that it serves.
        let socket = attach_to_parent()?;
        let (input, tables) = ParentSocket::new(socket.try_clone()?);
        let mut input = BufReader::new(input);
        let start = read_message(&mut input)?;
        let ToInstance::Config { bytes } = read_message(&mut input)? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let (sender, snapshot) = watch::channel(read_snapshot(&mut input, bytes)?);
        let mut options = request.key_options.iter();
        let data_dir = options.rfind(|(_, key, _)| *key == "data_dir");
        let (moved, take_over) = mpsc::channel();
        let parent = Parent {
            start,
            tables: Some(tables),
            data_dir: data_dir.map(|(.., path)| path.into()).unwrap_or_default(),
            socket,
            snapshot,
            files: FileCopies::default(),
            take_over,
        };
        let reader = ParentReader {
            input,
            snapshot: sender,
            take_over: moved,
        };
        Ok((parent, reader))
    }

    /// Returns the configuration that the parent node has accepted last.
    ///
    /// # Errors
    /// The system has no memory for a copy of a file.
    pub fn config(&mut self) -> io::Result<LoadedConfig> {
        let snapshot = self.snapshot.borrow_and_update();
        let name = &self.start.name;
        let mut loaded = self.files.load(&snapshot, name, &self.data_dir)?;
        loaded.failover_number = self.start.number;
        Ok(loaded)
    }

    /// If this failover instance was started as a standby, blocks until it is told to take over the sessions of another
    /// node. Meanwhile, it keeps reading the local replica of that node's store. Returns what it has read, so that
    /// opening the store only has to read the rest.
    ///
    /// # Errors
    /// The replica cannot be read, or the parent node has exited.
    pub fn stand_by(&mut self) -> Result<Preload, Error> {
        if !self.start.is_standby {
            return Ok(Preload::default());
        }
        let report_loaded = || {
            tracing::info!(
                "ready to take over the sessions of a node that is stopping or down: loaded the replica of its \
                 store, and following it until the handover of the sessions to this process"
            );
            // If the parent node has exited, the thread that reads its messages stops this process.
            let _ = (&self.socket).write_all(&[LOADED]);
        };
        let (preload, data_dir) = standby::preload_replica_until_takeover(
            &self.data_dir,
            &self.take_over,
            report_loaded,
        )?;
        self.data_dir = data_dir;
        Ok(preload)
    }

    /// Waits until the parent node has accepted another configuration.
    pub async fn config_changed(&mut self) {
        if self.snapshot.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

impl ParentReader {
    /// Starts the thread that receives messages. It stops this process when the parent node closes the connection.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn spawn(mut self, log: LogHandle) -> io::Result<()> {
        let run = move || {
            while self.receive(&log).is_ok() {}
            request_stop();
        };
        Builder::new().name("parent".into()).spawn(run).map(drop)
    }

    fn receive(&mut self, log: &LogHandle) -> io::Result<()> {
        match read_message(&mut self.input)? {
            ToInstance::Config { bytes } => {
                let snapshot = read_snapshot(&mut self.input, bytes)?;
                self.snapshot.send_replace(snapshot);
            }
            ToInstance::ReopenLog => log.reopen(),
            ToInstance::OtherMemory { bytes } => usage::set_memory_bytes_of_other_processes(bytes),
            ToInstance::TakeOver { data_dir } => drop(self.take_over.send(data_dir)),
        }
        Ok(())
    }
}

fn read_message<T: DeserializeOwned>(input: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn read_snapshot(input: &mut impl Read, bytes: usize) -> io::Result<ConfigSnapshot> {
    let mut snapshot = vec![0; bytes];
    input.read_exact(&mut snapshot)?;
    Ok(ConfigSnapshot(snapshot))
}

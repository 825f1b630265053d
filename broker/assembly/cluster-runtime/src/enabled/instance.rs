//! A failover instance as seen by its parent: a child process that serves the sessions of another node.

use std::cell::Cell;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::rc::Rc;

use dunlin_config::ConfigSnapshot;
use dunlin_failover::StandbyState;
use dunlin_os::linux::ProcessMemory;
use dunlin_process::instance_channel::{COPIER_VARIABLE, InstanceStart, LOADED, ToInstance};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;

use super::shared_tables::{Image, log_failure};

/// Maximum number of small messages that wait for an instance.
const MAX_QUEUED_MESSAGES: usize = 16;

/// Child process that serves the sessions of another node. Dropping this value kills the process.
pub struct Instance {
    process: Child,
    pub number: u16,
    messages: mpsc::Sender<ToInstance>,
    /// Whether the process has reported that it has loaded its replica as a standby.
    is_loaded: Rc<Cell<bool>>,
}

impl Instance {
    /// Starts an instance with this data directory. It gets the current value of `config`, and all later values of
    /// `config` and `image`.
    ///
    /// # Errors
    /// The system refused to start a process.
    pub fn start(
        directory: &Path,
        start: InstanceStart,
        config: watch::Receiver<Rc<ConfigSnapshot>>,
        image: watch::Receiver<Option<Image>>,
    ) -> io::Result<Self> {
        let (near, far) = std::os::unix::net::UnixStream::pair()?;
        near.set_nonblocking(true)?;
        let (mut input, output) = UnixStream::from_std(near)?.into_split();
        let mut command = Command::new("/proc/self/exe");
        command.args(["serve", "--stand-in"]).arg(directory);
        // The service manager must only get the status of the node.
        command.env_remove("NOTIFY_SOCKET");
        command.env_remove(COPIER_VARIABLE);
        let (messages, queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let instance = Instance {
            process: command.stdin(OwnedFd::from(far)).spawn()?,
            number: start.number,
            messages,
            is_loaded: Rc::default(),
        };
        // The task fails when the process has exited, which `is_running` reports.
        spawn_local(send_messages(output, start, config, image, queued));
        let is_loaded = instance.is_loaded.clone();
        spawn_local(async move { is_loaded.set(matches!(input.read_u8().await, Ok(LOADED))) });
        Ok(instance)
    }

    /// Returns the progress of a process that was started as a standby.
    pub fn standby_state(&mut self) -> StandbyState {
        match (self.is_running(), self.is_loaded.get()) {
            (false, _) => StandbyState::NotRunning,
            (true, false) => StandbyState::Loading,
            (true, true) => StandbyState::Loaded,
        }
    }

    /// Returns whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Returns how the process has ended, or `None` if it is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().ok().flatten()
    }

    /// Returns the memory use of the process.
    pub fn memory(&mut self) -> ProcessMemory {
        let id = self.is_running().then(|| self.process.id());
        id.and_then(ProcessMemory::of).unwrap_or_default()
    }

    /// Sends a message to the instance. Drops the message if the queue is full because the instance is not reading.
    pub fn notify(&self, message: ToInstance) {
        // Leave one slot of the channel to the child process free, so that the order to take over sessions
        // (`ToInstance::TakeOver`) is never dropped.
        if self.messages.capacity() > 1 {
            let _ = self.messages.try_send(message);
        }
    }

    /// Tells a standby instance to serve the sessions in this data directory.
    pub fn take_over(&self, data_dir: PathBuf) {
        // Sending fails if the process has exited. It is then started again like after a crash.
        let _ = self.messages.try_send(ToInstance::TakeOver { data_dir });
    }

    /// Tells the process to stop, like an operator does with a node.
    pub fn stop(&mut self) {
        if self.is_running() {
            // The process may exit at the same time.
            let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        // Both calls do nothing if the process has exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn send_messages(
    mut output: OwnedWriteHalf,
    start: InstanceStart,
    mut config: watch::Receiver<Rc<ConfigSnapshot>>,
    mut image: watch::Receiver<Option<Image>>,
    mut queued: mpsc::Receiver<ToInstance>,
) -> io::Result<()> {
    write_line(&mut output, &start).await?;
    config.mark_changed();
    loop {
        tokio::select! {
            biased;
            Ok(()) = config.changed() => {
                let snapshot = config.borrow_and_update().clone();
                let bytes = snapshot.0.len();
                write_line(&mut output, &ToInstance::Config { bytes }).await?;
                output.write_all(&snapshot.0).await?;
            }
            message = queued.recv() => match message {
                Some(message) => write_line(&mut output, &message).await?,
                None => return Ok(()),
            },
            Ok(()) = image.changed() => {
                let image = image.borrow_and_update().clone();
                // The other messages are still needed. If the socket is broken, the next one fails too.
                if let Some(image) = image
                    && let Err(error) = send_image(output.as_ref(), &image).await
                    && error.kind() != io::ErrorKind::BrokenPipe
                {
                    log_failure(&error);
                }
            }
        }
    }
}

async fn send_image(socket: &UnixStream, image: &Image) -> io::Result<()> {
    // The memory must accompany a byte. JSON ignores a space before the next message.
    let send = || image.0.send(socket, b' ');
    socket.async_io(Interest::WRITABLE, send).await
}

async fn write_line(output: &mut OwnedWriteHalf, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line).await
}

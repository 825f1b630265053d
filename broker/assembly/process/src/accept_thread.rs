//! Threads that only accept connections.
//!
//! The main thread handles API requests and reloads, which parse large inputs and read files. Listening sockets have
//! threads of their own, so that such work delays neither new clients nor health checks.

use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::{future, io};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Starts a thread with a runtime of its own. The thread ends with the caller's runtime, and closes its sockets then.
///
/// # Errors
/// The thread or its runtime cannot be started.
pub fn start(name: &str) -> io::Result<Handle> {
    let (report, started) = mpsc::channel();
    let (stop, stopped) = oneshot::channel();
    let run = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let _ = report.send(Ok(runtime.handle().clone()));
            let _ = runtime.block_on(stopped);
        }
        Err(error) => drop(report.send(Err(error))),
    };
    let thread = thread::Builder::new().name(name.into()).spawn(run)?;
    let running = RunningThread(Some((stop, thread)));
    tokio::spawn(async move {
        let _running = running;
        future::pending::<()>().await;
    });
    started.recv().map_err(io::Error::other)?
}

/// Stops a thread when it is dropped, and waits for its end.
struct RunningThread(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for RunningThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
    }
}

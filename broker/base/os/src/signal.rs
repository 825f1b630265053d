//! Requests to stop or to reload, from signals, the console or the service manager.
//!
//! Create the listeners in a tokio runtime. From then on, these requests no longer end the process by themselves.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

/// Listener for SIGINT and SIGTERM. On Windows: for Ctrl+C, Ctrl+Break, a closed console, and the stop of the service.
pub struct StopRequests {
    #[cfg(unix)]
    signals: (Signal, Signal),
    #[cfg(windows)]
    signals: (CtrlC, CtrlBreak, CtrlClose),
}

/// Listener for SIGHUP, SIGUSR1 and SIGUSR2. On Windows: for `sc control dunlin paramchange`.
pub struct OtherRequests {
    #[cfg(unix)]
    signals: [Signal; 3],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherRequest {
    Reload,
    /// SIGUSR1 or SIGUSR2.
    UserDefined,
}

impl StopRequests {
    pub fn new() -> io::Result<Self> {
        let signals = cfg_select! {
            unix => (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?),
            windows => (ctrl_c()?, ctrl_break()?, ctrl_close()?),
        };
        Ok(Self { signals })
    }

    /// Waits for a request. Returns the exit code that shells report for a process that it has killed. Cancel safe.
    pub async fn next(&mut self) -> i32 {
        const INTERRUPTED: i32 = 130;
        const TERMINATED: i32 = 143;
        cfg_select! {
            unix => {
                let (interrupt, terminate) = &mut self.signals;
                tokio::select! {
                    _ = interrupt.recv() => INTERRUPTED,
                    _ = terminate.recv() => TERMINATED,
                }
            }
            windows => {
                let (control_c, control_break, close) = &mut self.signals;
                tokio::select! {
                    _ = control_c.recv() => INTERRUPTED,
                    _ = control_break.recv() => INTERRUPTED,
                    _ = close.recv() => TERMINATED,
                    () = crate::service::STOP.notified() => TERMINATED,
                }
            }
        }
    }
}

impl OtherRequests {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            #[cfg(unix)]
            signals: [
                signal(SignalKind::hangup())?,
                signal(SignalKind::user_defined1())?,
                signal(SignalKind::user_defined2())?,
            ],
        })
    }

    /// Waits for a request. Cancel safe.
    pub async fn next(&mut self) -> OtherRequest {
        cfg_select! {
            unix => {
                let [hangup, first, second] = &mut self.signals;
                tokio::select! {
                    _ = hangup.recv() => OtherRequest::Reload,
                    _ = first.recv() => OtherRequest::UserDefined,
                    _ = second.recv() => OtherRequest::UserDefined,
                }
            }
            windows => {
                crate::service::RELOAD.notified().await;
                OtherRequest::Reload
            }
        }
    }
}

/// Sends this process a request to stop.
pub fn request_stop() {
    cfg_select! {
        // A process may always send a signal to itself.
        unix => _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM),
        windows => crate::service::STOP.notify_one(),
    }
}

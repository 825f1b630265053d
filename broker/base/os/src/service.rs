//! Runs the program as the Windows service `dunlin`.

mod install;
mod output;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::panic::catch_unwind;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{
    ServiceControlHandlerResult, ServiceStatusHandle, register,
};

use self::install::{NAME, STOP_TIME, into_io};
pub use self::install::{install, start, stop, uninstall};
pub use crate::windows::access::create_service_directory as create_directory;
use crate::windows::event_log;

pub(crate) static STOP: Notify = Notify::const_new();
pub(crate) static RELOAD: Notify = Notify::const_new();
static STATUS: OnceLock<ServiceStatusHandle> = OnceLock::new();
/// The service manager calls a plain function on a thread of its own, which finds its work here.
static JOB: OnceLock<Job> = OnceLock::new();

struct Job {
    log: &'static Path,
    work: Box<dyn Fn() -> Result<(), String> + Send + Sync + std::panic::RefUnwindSafe>,
}

/// Runs `work` as the service, with the standard output and error in the file `log`. The reason of a failure goes there, and
/// to the event log.
///
/// # Errors
/// The service manager has not started this process.
pub fn run<E: Display + 'static>(
    log: &'static Path,
    work: impl Fn() -> Result<(), E> + Send + Sync + std::panic::RefUnwindSafe + 'static,
) -> io::Result<()> {
    let work = Box::new(move || work().map_err(|error| error.to_string()));
    JOB.get_or_init(|| Job { log, work });
    windows_service::service_dispatcher::start(NAME, call_run_job).map_err(into_io)
}

pub(crate) fn is_service() -> bool {
    STATUS.get().is_some()
}

pub(crate) fn report_starting(grace: Duration) -> io::Result<()> {
    report(ServiceState::StartPending, grace, ServiceExitCode::NO_ERROR)
}

pub(crate) fn report_running() -> io::Result<()> {
    report(
        ServiceState::Running,
        Duration::ZERO,
        ServiceExitCode::NO_ERROR,
    )
}

pub(crate) fn report_stopping() -> io::Result<()> {
    report(
        ServiceState::StopPending,
        STOP_TIME,
        ServiceExitCode::NO_ERROR,
    )
}

/// Writes the reason for which the service stops to the event log and to the log file.
pub(crate) fn log_failure(reason: &str) {
    event_log::report_error(NAME, &format!("The service has stopped: {reason}"));
    // The disk may have failed, and `eprintln!` would panic then.
    _ = writeln!(io::stderr(), "the service has stopped: {reason}");
}

windows_service::define_windows_service!(call_run_job, run_job);

fn run_job(_arguments: Vec<OsString>) {
    let job = JOB.get().expect("`run` has set it");
    let exit_code = match prepare_and_work(job) {
        Ok(()) => ServiceExitCode::NO_ERROR,
        Err(reason) => {
            log_failure(&reason);
            ServiceExitCode::ServiceSpecific(1)
        }
    };
    if let Err(error) = report(ServiceState::Stopped, Duration::ZERO, exit_code) {
        eprintln!("cannot tell the service manager that the service has stopped, exiting: {error}");
        std::process::exit(1);
    }
}

fn prepare_and_work(job: &Job) -> Result<(), String> {
    let status = register(NAME, handle_control).map_err(|error| into_io(error).to_string())?;
    STATUS.get_or_init(|| status);
    output::redirect_to(job.log)
        .map_err(|error| format!("cannot write {}: {error}", job.log.display()))?;
    catch_unwind(&job.work)
        .unwrap_or_else(|_| Err(format!("it has crashed, see {}", job.log.display())))
}

fn handle_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Preshutdown => STOP.notify_one(),
        ServiceControl::ParamChange => RELOAD.notify_one(),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

fn report(state: ServiceState, wait_hint: Duration, exit_code: ServiceExitCode) -> io::Result<()> {
    // A pending start or stop counts as hung unless this number grows.
    static CHECKPOINT: AtomicU32 = AtomicU32::new(1);
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted: if state == ServiceState::Running {
            ServiceControlAccept::STOP
                | ServiceControlAccept::PRESHUTDOWN
                | ServiceControlAccept::PARAM_CHANGE
        } else {
            ServiceControlAccept::empty()
        },
        exit_code,
        checkpoint: if wait_hint.is_zero() {
            0
        } else {
            CHECKPOINT.fetch_add(1, Ordering::Relaxed)
        },
        wait_hint,
        process_id: None,
    };
    let handle = STATUS.get().ok_or(io::ErrorKind::NotConnected)?;
    handle.set_service_status(status).map_err(into_io)
}

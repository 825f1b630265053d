//! Requests to the service manager.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl,
    ServiceFailureActions, ServiceFailureResetPeriod, ServiceInfo, ServiceStartType, ServiceState,
    ServiceType,
};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::Foundation::{ERROR_INVALID_LEVEL, ERROR_SERVICE_DOES_NOT_EXIST};

pub(super) const NAME: &str = "dunlin";
/// Virtual account of the service. It needs no password, and has the rights of an ordinary user.
const ACCOUNT: &str = r"NT SERVICE\dunlin";
/// Time that the service manager is told to allow for a stop.
pub(super) const STOP_TIME: Duration = Duration::from_secs(60);
const RESTART_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of polls after which a start or stop is no longer awaited: ten minutes.
const MAX_POLLS: u32 = 6_000;

/// Registers a program as the service, which starts with the machine and restarts after a failure. If the service exists,
/// an administrator's changes to it remain.
pub fn install(program: &Path, arguments: &[&str]) -> io::Result<()> {
    if open()?.is_some() {
        return Ok(());
    }
    let description = ServiceInfo {
        name: NAME.into(),
        display_name: "Dunlin MQTT broker".into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: program.into(),
        launch_arguments: arguments.iter().map(Into::into).collect(),
        dependencies: Vec::new(),
        account_name: Some(ACCOUNT.into()),
        account_password: None,
    };
    let restart = ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::Never,
        reboot_msg: None,
        command: None,
        actions: Some(vec![ServiceAction {
            action_type: ServiceActionType::Restart,
            delay: RESTART_DELAY,
        }]),
    };
    let service = manager()?
        .create_service(&description, ServiceAccess::ALL_ACCESS)
        .map_err(into_io)?;
    service.update_failure_actions(restart).map_err(into_io)?;
    // By default, a shutdown of the machine waits only ten seconds.
    service
        .set_preshutdown_timeout(STOP_TIME)
        .map_err(into_io)?;
    match service
        .set_failure_actions_on_non_crash_failures(true)
        .map_err(into_io)
    {
        // Wine lacks this setting.
        Err(error) if error.raw_os_error() == Some(ERROR_INVALID_LEVEL as i32) => {
            eprintln!(
                "warning: this system restarts the service only after a crash, not after an error"
            );
            Ok(())
        }
        set => set,
    }
}

/// Stops and removes the service. Returns `false` if it doesn't exist.
pub fn uninstall() -> io::Result<bool> {
    stop()?;
    let Some(service) = open()? else {
        return Ok(false);
    };
    service.delete().map_err(into_io)?;
    Ok(true)
}

/// Starts the service, and waits until it is ready.
pub fn start() -> io::Result<()> {
    let service = open()?.ok_or(io::ErrorKind::NotFound)?;
    service.start::<&OsStr>(&[]).map_err(into_io)?;
    match wait_until_settled(&service)? {
        ServiceState::Running => Ok(()),
        _ => Err(io::Error::other("it has stopped again")),
    }
}

/// Stops the service if it exists and runs, and waits for that.
pub fn stop() -> io::Result<()> {
    let Some(service) = open()? else {
        return Ok(());
    };
    if wait_until_settled(&service)? != ServiceState::Stopped {
        service.stop().map_err(into_io)?;
        wait_for(&service, &[ServiceState::Stopped])?;
    }
    Ok(())
}

pub(super) fn into_io(error: windows_service::Error) -> io::Error {
    match error {
        windows_service::Error::Winapi(error) => error,
        other => io::Error::other(other),
    }
}

fn manager() -> io::Result<ServiceManager> {
    let access = ServiceManagerAccess::CONNECT | ServiceManagerAccess::CREATE_SERVICE;
    ServiceManager::local_computer(None::<&str>, access).map_err(into_io)
}

fn open() -> io::Result<Option<Service>> {
    match manager()?
        .open_service(NAME, ServiceAccess::ALL_ACCESS)
        .map_err(into_io)
    {
        Err(error) if error.raw_os_error() == Some(ERROR_SERVICE_DOES_NOT_EXIST as i32) => Ok(None),
        opened => opened.map(Some),
    }
}

fn wait_until_settled(service: &Service) -> io::Result<ServiceState> {
    wait_for(service, &[ServiceState::Running, ServiceState::Stopped])
}

fn wait_for(service: &Service, states: &[ServiceState]) -> io::Result<ServiceState> {
    for _ in 0..MAX_POLLS {
        let state = service.query_status().map_err(into_io)?.current_state;
        if states.contains(&state) {
            return Ok(state);
        }
        sleep(POLL_INTERVAL);
    }
    Err(io::ErrorKind::TimedOut.into())
}

//! `dunlin service`: the broker as a Windows service.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use dunlin_config::{ConfigRequest, ConfigSource, INSTALLED_CONFIG};
use dunlin_os::{directory, private, service};

use super::output::print;
use crate::arguments::ServiceCommand;
use crate::error::{Context, Result, bail, format_err};

const LOG: &str = r"C:\ProgramData\dunlin\dunlin.log";
const FIRST_CONFIG: &str = r"# Run `dunlin config reference` for all keys. The broker applies changes automatically, and logs errors.
data_dir = 'C:\ProgramData\dunlin\data'

[access]
# Only local clients are accepted until you add a user: dunlin passwd C:\ProgramData\dunlin\users ada
password_file = 'C:\ProgramData\dunlin\users'
";

/// Runs `dunlin service`. `serve` runs the broker.
///
/// # Errors
/// The user is no administrator, or the service doesn't start.
pub fn service<E: std::error::Error + 'static>(
    command: &ServiceCommand,
    serve: fn(ConfigRequest) -> Result<(), E>,
) -> Result<()> {
    match command {
        ServiceCommand::Install => install(),
        ServiceCommand::Uninstall => {
            if !with_advice(service::uninstall(), "remove the service")? {
                bail!("the service is not installed");
            }
            let kept = service_directory().display();
            print(&format!(
                "Removed the service. Its configuration and data are still in {kept}.\n"
            ))
        }
        ServiceCommand::Run => service::run(Path::new(LOG), move || run_broker(serve)).context(
            "only the service manager can run this command; use `dunlin serve` in a terminal",
        ),
    }
}

fn run_broker<E: std::error::Error>(
    serve: fn(ConfigRequest) -> Result<(), E>,
) -> Result<(), String> {
    // Relative paths of the configuration would otherwise start in the directory of Windows.
    std::env::set_current_dir(service_directory()).map_err(|error| error.to_string())?;
    let request = ConfigRequest {
        source: ConfigSource::Toml(INSTALLED_CONFIG.into()),
        variables: std::env::vars_os().collect(),
        allows_fallback: true,
        ..ConfigRequest::default()
    };
    serve(request).map_err(|error| error.to_string())
}

fn install() -> Result<()> {
    if service_directory().exists() {
        check_directory()?;
    }
    with_advice(service::stop(), "manage services")?;
    prepare_directory()?;
    let program = copy_program()?;
    with_advice(
        service::install(&program, &["service", "run"]),
        "install the service",
    )?;
    service::start().map_err(|error| {
        format_err!(
            "the service is installed, but didn't start: {error}; the reason is at the end of {LOG}"
        )
    })?;
    print(&format!(
        "The service dunlin is running.\nProgram:       {}\nConfiguration: {INSTALLED_CONFIG}\nLog:           {LOG}\n",
        program.display()
    ))
}

fn prepare_directory() -> Result<()> {
    let path = service_directory();
    match service::create_directory(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => check_directory()?,
        created => created.context(path.display())?,
    }
    if !Path::new(INSTALLED_CONFIG).exists() {
        let users = path.join("users");
        private::open_or_create(&users).context(users.display())?;
        fs::write(INSTALLED_CONFIG, FIRST_CONFIG).context(INSTALLED_CONFIG)?;
    }
    Ok(())
}

/// Refuses a directory that others control. Any user can create it, and would then choose the service's configuration.
fn check_directory() -> Result<()> {
    let path = service_directory();
    private::check(path).map_err(|error| {
        format_err!(
            "{}: {error}; run this command as an administrator, and if the error remains, rename the directory first",
            path.display()
        )
    })
}

/// Copies this program to a place that the service can read, and that only administrators can change.
fn copy_program() -> Result<PathBuf> {
    let programs =
        std::env::var_os("ProgramFiles").context("the variable ProgramFiles is not set")?;
    let target = Path::new(&programs).join(r"Dunlin\dunlin.exe");
    let source = std::env::current_exe().context("cannot find this program")?;
    if source.canonicalize().ok() != target.canonicalize().ok() {
        fs::create_dir_all(directory::parent(&target)).context(target.display())?;
        // Only the content is copied, so that the new file gets the permissions of its directory.
        let written = fs::read(&source).and_then(|content| fs::write(&target, content));
        written.context(target.display())?;
    }
    Ok(target)
}

fn service_directory() -> &'static Path {
    directory::parent(Path::new(INSTALLED_CONFIG))
}

fn with_advice<T>(result: io::Result<T>, action: &str) -> Result<T> {
    result.map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => {
            format_err!("cannot {action}: {error}; open the terminal with \"Run as administrator\"")
        }
        _ => format_err!("cannot {action}: {error}"),
    })
}

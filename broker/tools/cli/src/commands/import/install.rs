//! `dunlin import-mosquitto --install` and `--undo`: replace the Mosquitto service with the Dunlin service of the
//! Debian package, and return to Mosquitto.
//!
//! The migration validates everything first, then saves a record of the state before it, and only then changes the
//! system. A failed migration and `--undo` both restore the state in that record. Mosquitto's files are only read.
//!
//! ```text
//!  summary   output for the operator
//!  undo      restores the recorded state, and protects against interruptions
//!  record    state before the migration, and backups
//!  plan      validated configuration for the service
//!  copies    files that the configuration refers to
//!  units     systemctl
//!  layout    paths and user of the package
//! ```

mod copies;
mod layout;
mod plan;
mod record;
mod summary;
mod undo;
mod units;

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, absolute};
use std::time::{Duration, SystemTime};

use self::layout::Layout;
use self::plan::Plan;
use self::record::{Record, Stage};
use self::units::{MOSQUITTO, SERVICE, SOCKET, Systemd};
use super::store::{self, Imported};
use crate::error::{Context, Error, Result, bail, format_err};

pub use self::layout::MOSQUITTO_CONF;
pub use self::undo::undo;

/// Tolerance when modification times of files are compared with the clock.
const FILE_TIME_RESOLUTION: Duration = Duration::from_secs(2);

/// Replaces Mosquitto with Dunlin. Returns a summary.
///
/// # Errors
/// The configuration cannot be migrated, or a step failed. The error says in which state the system is.
pub fn install(file: Option<&Path>, root: Option<&Path>) -> Result<String> {
    let layout = Layout::open(root)?;
    let earlier = Record::load(&layout)?;
    let file = match (&earlier, file) {
        (Some(record), _) => match record.stage {
            Stage::Started => return Err(Error::new(summary::INTERRUPTED)),
            Stage::Complete => return Ok(summary::already_migrated(record)),
            Stage::AwaitingData => record.source.clone(),
        },
        (None, Some(file)) => absolute(file).context(file.display())?,
        (None, None) => layout.path(MOSQUITTO_CONF),
    };
    let unchanged = |error| format_err!("{error}\nNothing was changed.");
    // Mosquitto's service resolves relative paths from the root directory.
    let root = layout.path("/");
    std::env::set_current_dir(&root).context(root.display())?;
    let plan = Plan::new(&file, &layout).map_err(unchanged)?;
    undo::ignore_interruptions().map_err(unchanged)?;
    let systemd = Systemd::find(&layout);
    let mut record = match earlier {
        Some(record) => record,
        None => Record::begin(&plan, &layout, systemd.as_ref()).map_err(unchanged)?,
    };
    let migrated = match &systemd {
        Some(systemd) => switch_services(&plan, &layout, &mut record, systemd).map(Some),
        None => migrate_files(&plan, &layout, &mut record),
    };
    match migrated {
        Ok(imported) => Ok(summary::format_migration_summary(
            &plan,
            &layout,
            &record,
            imported.as_ref(),
        )),
        Err(error) => Err(format_err!(
            "{error}\n{}",
            undo::roll_back(&layout, &record)
        )),
    }
}

fn switch_services(
    plan: &Plan,
    layout: &Layout,
    record: &mut Record,
    systemd: &Systemd,
) -> Result<Imported> {
    systemd.turn_off(SOCKET)?;
    systemd.turn_off(SERVICE)?;
    write_configuration(plan, layout, record)?;
    let stopped_at = systemd.state(MOSQUITTO)?.is_active.then(SystemTime::now);
    systemd.turn_off(MOSQUITTO)?;
    if let Some(address) = address_in_use(plan) {
        bail!(
            "{address} is still in use although {MOSQUITTO} is stopped; stop the program that listens there"
        );
    }
    let imported = import_data(plan, layout, record, stopped_at)?;
    record.has_started_dunlin = true;
    if plan.uses_socket_unit {
        systemd.turn_on(SOCKET)?;
    }
    // The service has `Type=notify`, so this waits until the broker accepts clients.
    systemd.turn_on(SERVICE)?;
    record.advance(Stage::Complete, layout)?;
    Ok(imported)
}

/// Migrates without systemd. Returns `None` if Mosquitto still runs, so that its data cannot be imported yet.
fn migrate_files(plan: &Plan, layout: &Layout, record: &mut Record) -> Result<Option<Imported>> {
    write_configuration(plan, layout, record)?;
    if address_in_use(plan).is_some() {
        record.advance(Stage::AwaitingData, layout)?;
        return Ok(None);
    }
    let imported = import_data(plan, layout, record, None)?;
    record.advance(Stage::Complete, layout)?;
    Ok(Some(imported))
}

/// Writes the configuration, unless an earlier run has done so.
fn write_configuration(plan: &Plan, layout: &Layout, record: &Record) -> Result<()> {
    if record.stage != Stage::Started {
        return Ok(());
    }
    record.back_up_configuration()?;
    plan.copies.write(layout)?;
    layout.write_file(&layout.config(), plan.toml.as_bytes(), layout::FILE_MODE)
}

/// Returns the address of a listener on which another program is listening.
fn address_in_use(plan: &Plan) -> Option<String> {
    let listeners = plan.config.listeners.iter();
    // Dunlin reports addresses that cannot be resolved or bound for other reasons when it starts.
    let mut addresses =
        listeners.flat_map(|listener| listener.address.resolve().unwrap_or_default());
    let used = addresses.find(|address| {
        TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    });
    used.map(|address| address.to_string())
}

/// Imports the database of the stopped Mosquitto. `stopped_at` is set if this process has stopped Mosquitto.
fn import_data(
    plan: &Plan,
    layout: &Layout,
    record: &mut Record,
    stopped_at: Option<SystemTime>,
) -> Result<Imported> {
    let data_dir = &layout.data_dir();
    layout.create_state_directory()?;
    layout.check_data_dir_is_unused()?;
    record.back_up_data(layout)?;
    let Some(file) = &plan.state.database else {
        return Ok(Imported::empty_with_warning(
            "sessions and retained messages, because Mosquitto ran without `persistence true`"
                .into(),
        ));
    };
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(Imported::empty_with_warning(format!(
                "sessions and retained messages, because {} does not exist",
                file.display()
            )));
        }
        read => read.context(file.display())?,
    };
    let mut imported =
        layout.as_data_owner(|| store::import(file, &bytes, &plan.state.bridges, data_dir))?;
    let modified = fs::metadata(file).and_then(|data| data.modified());
    let modified = modified.context(file.display())?;
    if stopped_at.is_some_and(|stopped_at| modified + FILE_TIME_RESOLUTION < stopped_at) {
        imported.warnings.push(format!(
            "the latest changes, because Mosquitto did not save {} when it stopped; see its log",
            file.display()
        ));
    }
    Ok(imported)
}

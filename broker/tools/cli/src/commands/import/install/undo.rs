//! Restores the state before a migration, on request or after a failure.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::layout::{Layout, unused_path};
use super::record::{Record, Stage};
use super::units::{MOSQUITTO, SERVICE, SOCKET, Systemd};
use crate::error::{Context, Result, bail, format_err};

/// Name of directories with the configuration and data of an undone migration.
const UNDONE_DIRECTORY: &str = "migration-undone";
const RETRY_ADVICE: &str = "Fix this, then run: sudo dunlin import-mosquitto --undo";

/// Directories to which an undo moves the migrated configuration and data. Each exists only if files were moved to it.
struct UndoneDirectories {
    configuration: PathBuf,
    data: PathBuf,
}

/// Runs `dunlin import-mosquitto --undo`. Returns a summary.
///
/// # Errors
/// Mosquitto is no longer installed, or a step failed. The command can then be repeated.
pub fn undo(root: Option<&Path>) -> Result<String> {
    let layout = Layout::open(root)?;
    let Some(record) = Record::load(&layout)? else {
        return Ok("There is no migration to undo. Nothing was changed.\n".into());
    };
    if let Some(systemd) = Systemd::find(&layout)
        && record
            .units
            .get(MOSQUITTO)
            .is_some_and(|unit| unit.is_loaded)
        && !systemd.state(MOSQUITTO)?.is_loaded
    {
        bail!(
            "{MOSQUITTO} is missing or masked; install Mosquitto again, or unmask the unit\nNothing was changed."
        );
    }
    ignore_interruptions()?;
    let (aside, warnings) =
        restore(&layout, &record).map_err(|error| format_err!("{error}\n{RETRY_ADVICE}"))?;
    let mut lines = vec![format!(
        "The migration is undone. {}",
        mosquitto_state(&record)
    )];
    lines.extend(warnings);
    if record.stage != Stage::AwaitingData {
        lines.push(
            "Mosquitto has its sessions and messages from before the migration, so it may repeat messages that Dunlin \
             has delivered."
                .into(),
        );
        lines.push(
            "Messages, sessions and users that Dunlin has accepted since then are not transferred to Mosquitto.".into(),
        );
    }
    if aside.data.exists() {
        let data = aside.data.display();
        lines.push(format!(
            "Dunlin's data is kept in {data}; to read it: sudo dunlin store dump --payloads {data}"
        ));
    }
    if aside.configuration.exists() {
        let directory = aside.configuration.display();
        lines.push(format!(
            "Dunlin's migrated configuration is kept in {directory}."
        ));
    }
    Ok(lines.join("\n") + "\n")
}

/// Restores the state before a migration that has just failed. Returns a description of the result.
pub fn roll_back(layout: &Layout, record: &Record) -> String {
    let (aside, warnings) = match restore(layout, record) {
        Ok(restored) => restored,
        Err(error) => return format!("The rollback failed, too: {error}\n{RETRY_ADVICE}"),
    };
    // Errors while deleting the migrated files are ignored, because they are only copies of Mosquitto's files.
    if !record.units.is_empty() {
        let _ = fs::remove_dir_all(&aside.configuration);
    }
    if !record.has_started_dunlin {
        let _ = fs::remove_dir_all(&aside.data);
    }
    let mut text = format!("All changes were rolled back. {}", mosquitto_state(record));
    for warning in warnings {
        text += &format!("\n{warning}");
    }
    for kept in [aside.configuration, aside.data] {
        if kept.exists() {
            text += &format!("\nFiles of this attempt are kept in {}.", kept.display());
        }
    }
    text
}

/// Restores the recorded state. Also returns a warning for each of Dunlin's units that could not be restored.
fn restore(layout: &Layout, record: &Record) -> Result<(UndoneDirectories, Vec<String>)> {
    let Some(systemd) = Systemd::find(layout) else {
        if record.stage == Stage::Complete {
            layout.check_data_dir_is_unused()?;
        }
        let aside = restore_files(layout, record)?;
        return Record::delete(layout).map(|()| (aside, Vec::new()));
    };
    let restore_unit = |unit: &str| {
        let earlier = record.units.get(unit);
        earlier.map_or(Ok(()), |earlier| systemd.restore(unit, *earlier))
    };
    // The socket is stopped first, because it would start the service again.
    let stopped = systemd.turn_off(SOCKET).and(systemd.turn_off(SERVICE));
    // Mosquitto needs none of Dunlin's files, so it starts even if they cannot be restored.
    let started = restore_unit(MOSQUITTO);
    let aside = match (
        stopped.and_then(|()| restore_files(layout, record)),
        started,
    ) {
        (Ok(aside), Ok(())) => aside,
        (Err(first), Err(second)) => bail!("{first}\n{second}"),
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    // Failures to restore Dunlin's units are only warnings: a unit can't start while Mosquitto uses its port. An error
    // would leave the migration record in place, which blocks all further migrations.
    let warnings = [SOCKET, SERVICE].into_iter().filter_map(|unit| {
        let error = restore_unit(unit).err()?;
        Some(format!("Only {unit} is not as before: {error}"))
    });
    let warnings = warnings.collect();
    Record::delete(layout)?;
    Ok((aside, warnings))
}

fn restore_files(layout: &Layout, record: &Record) -> Result<UndoneDirectories> {
    let aside = UndoneDirectories {
        configuration: unused_path(&layout.config_directory(), UNDONE_DIRECTORY),
        data: unused_path(&layout.state_directory(), UNDONE_DIRECTORY),
    };
    if let Some(data) = &record.data {
        data.restore(&aside.data)?;
    }
    for entry in &record.configuration {
        let name = entry.path.file_name().unwrap_or_default();
        entry.restore(&aside.configuration.join(name))?;
    }
    if let Some(directory) = record.configuration_backup() {
        // Fails if the directory was never created, or if the operator has added files to it.
        let _ = fs::remove_dir(directory);
    }
    Ok(aside)
}

fn mosquitto_state(record: &Record) -> &'static str {
    match record.units.get(MOSQUITTO) {
        Some(unit) if unit.is_active => "Mosquitto is running, and the units are as before.",
        Some(_) => "The units are as before, so mosquitto.service is not running.",
        None => "Without systemd, you have to start Mosquitto yourself if it is not running.",
    }
}

/// Makes the process ignore a closed terminal, Ctrl-C and SIGTERM from now on, so that it doesn't end while neither
/// broker is running. These signals still end a running `systemctl`, which counts as a failed step.
///
/// # Errors
/// The signal handlers cannot be installed.
pub fn ignore_interruptions() -> Result<()> {
    let install = || -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let _context = runtime.enter();
        for kind in [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::terminate(),
        ] {
            // Tokio never removes a signal handler, even if its stream and runtime are dropped.
            drop(signal(kind)?);
        }
        Ok(())
    };
    install().context("cannot install signal handlers")
}

//! Output of a migration.

use std::path::Path;

use dunlin_config::{ListenerConfig, StoreKind};
use dunlin_text::printable::printable;

use super::layout::Layout;
use super::plan::Plan;
use super::record::Record;
use crate::commands::import::store::Imported;
use crate::commands::output::count;
use crate::commands::table::format_fields;

/// Error if the record shows that an earlier migration did not finish.
pub const INTERRUPTED: &str = "an earlier migration was interrupted; run `sudo dunlin import-mosquitto --undo`, then try again";

const UNDO_COMMAND: &str = "sudo dunlin import-mosquitto --undo";
const DISK_WRITES_ADVICE: &str = "Dunlin saves each change instead of using autosave_interval. To spare an SD card, use QoS 0, or set \
                           durability = \"os\" if a power failure may lose the last 30 seconds";
/// Maximum number of printed warnings about settings. The configuration file lists all of them.
const SETTING_WARNINGS_MAX: usize = 3;
/// Maximum number of printed warnings about stored data.
const DATA_WARNINGS_MAX: usize = 10;

/// Returns the output for a migration that is already complete.
pub fn already_migrated(record: &Record) -> String {
    format!(
        "{} is already migrated. Nothing was changed.\nTo return to Mosquitto or migrate again, first run: {UNDO_COMMAND}\n",
        record.source.display()
    )
}

/// Returns the output of a migration. `imported` is `None` if Mosquitto still has to be stopped.
pub fn format_migration_summary(
    plan: &Plan,
    layout: &Layout,
    record: &Record,
    imported: Option<&Imported>,
) -> String {
    let has_systemd = !record.units.is_empty();
    let mut rows = vec![("Configuration", describe_configuration(plan, layout))];
    if let Some(imported) = imported.filter(|imported| imported.has_database) {
        rows.push((
            "Data",
            format!("{imported} in {}", layout.data_dir().display()),
        ));
    }
    if plan.config.store == StoreKind::Disk {
        rows.push(("Disk writes", DISK_WRITES_ADVICE.into()));
    }
    rows.extend(describe_certificates(plan).map(|text| ("Certificates", text)));
    let data_backup = record.data.as_ref().and_then(|data| data.backup.as_deref());
    let backups = record.configuration_backup().into_iter().chain(data_backup);
    if let Some(backups) = join_paths(backups) {
        rows.push(("Backup", format!("Dunlin's earlier files are in {backups}")));
    }
    if !plan.omitted.is_empty() {
        let log = if has_systemd {
            "`journalctl -u dunlin`"
        } else {
            "standard error"
        };
        let omitted = plan.omitted.join(" and ");
        rows.push(("Left out", format!("{omitted}; for the log, see {log}")));
    }
    let warnings = warnings(plan, layout, imported);
    rows.extend(warnings.into_iter().map(|text| ("Not migrated", text)));
    let headline = if has_systemd {
        rows.push(("Dashboard", "sudo dunlin dashboard".into()));
        let addresses: Vec<_> = plan
            .config
            .listeners
            .iter()
            .map(ListenerConfig::label)
            .collect();
        format!(
            "Dunlin is running on {}. Mosquitto is stopped and disabled, and its files are unchanged.",
            addresses.join(", ")
        )
    } else {
        rows.push(("Left to do", remaining_steps(layout, imported.is_some())));
        "Dunlin is configured but not running, because this machine does not use systemd.".into()
    };
    rows.push(("Undo", UNDO_COMMAND.into()));
    let rows = rows.iter();
    let rows = rows.map(|(title, text)| (format!("  {title}"), printable(text).into_owned()));
    format!("{headline}\n{}", format_fields(&[&Vec::from_iter(rows)]))
}

fn describe_configuration(plan: &Plan, layout: &Layout) -> String {
    let mut text = format!(
        "{}, from {}",
        layout.config().display(),
        plan.source.display()
    );
    if let Some(copies) = join_paths(plan.copies.entries().iter().map(|path| &**path)) {
        text += &format!("; copied files: {copies}");
    }
    text
}

fn describe_certificates(plan: &Plan) -> Option<String> {
    let script = plan.copies.certificate_refresh_script_path()?;
    let script = script.display();
    Some(match plan.copies.hook {
        Some(_) => {
            format!("certbot now updates the copies; after other renewals, run: sudo {script}")
        }
        None => format!("Dunlin uses copies; after each renewal, run: sudo {script}"),
    })
}

fn warnings(plan: &Plan, layout: &Layout, imported: Option<&Imported>) -> Vec<String> {
    let data = imported.map_or(&[][..], |imported| &imported.warnings);
    let mut lines: Vec<_> = data.iter().take(DATA_WARNINGS_MAX).cloned().collect();
    if let Some(more @ 1..) = data.len().checked_sub(DATA_WARNINGS_MAX) {
        lines.push(format!("{} with stored data", count(more, "more problem")));
    }
    lines.extend(plan.warnings.iter().take(SETTING_WARNINGS_MAX).cloned());
    if let Some(more @ 1..) = plan.warnings.len().checked_sub(SETTING_WARNINGS_MAX) {
        let (more, file) = (count(more, "more setting"), layout.config());
        lines.push(format!("{more}, listed at the top of {}", file.display()));
    }
    if lines.is_empty() {
        lines.push(
            imported
                .map_or("sessions and messages", |_| "nothing")
                .into(),
        );
    }
    lines
}

fn remaining_steps(layout: &Layout, has_data: bool) -> String {
    if has_data {
        format!(
            "keep Mosquitto from starting at boot, and start Dunlin: sudo runuser -u dunlin -- dunlin serve --config {}",
            layout.config().display()
        )
    } else {
        "stop Mosquitto, then run this command again to import its sessions and messages".into()
    }
}

fn join_paths<'a>(paths: impl Iterator<Item = &'a Path>) -> Option<String> {
    let paths: Vec<_> = paths.map(Path::to_string_lossy).collect();
    (!paths.is_empty()).then(|| paths.join(", "))
}

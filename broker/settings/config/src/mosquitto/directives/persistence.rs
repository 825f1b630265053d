//! Directives for persistence, and the data directory derived from them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use Scope::Global;
use Treatment::{Handler, Ignored, Key};

use super::directive::{Directive, Treatment, table};
use crate::default_data_dir;
use crate::mosquitto::arguments::{ArgumentKind, MISSING_VALUE, parse_bool};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::Value;

/// Mosquitto's default for `persistence_file`.
pub const FILE: &str = "mosquitto.db";

const AUTOSAVE_IGNORED: &str = "each change is written within 100 ms";

/// Directives for persistence.
pub const DIRECTIVES: &[Directive] = table! {
    Global {
        "autosave_interval" default "1800" => Ignored(AUTOSAVE_IGNORED),
        "autosave_on_changes" default "false" => Ignored(AUTOSAVE_IGNORED),
        "persistence" => Handler(store),
        "persistence_file" => Handler(translate_persistence_file),
        "persistence_location" => Key("data_dir", ArgumentKind::Path),
        "store_clean_interval" => Ignored("it has had no effect since Mosquitto 1.5"),
        "retained_persistence" => Handler(store),
    }
};

/// Handles Mosquitto's directives `persistence true | false` and `retained_persistence true |
/// false`.
fn store(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let store = if parse_bool(line.first_word())? {
        "disk"
    } else {
        "memory"
    };
    translation.set_text("store", store, line);
    Ok(())
}

/// Handles Mosquitto's directive `persistence_file name`. Mosquitto brokers that share a
/// `persistence_location` use different file names.
fn translate_persistence_file(translation: &mut Translation, line: &Line) -> Result<(), String> {
    if line.argument.is_empty() {
        return Err(MISSING_VALUE.into());
    }
    translation.persistence_file = Some(line.clone());
    Ok(())
}

/// Sets `data_dir` after all `lines` were processed. The data directory is created in `persistence_location`, next to
/// Mosquitto's file, or else next to the mosquitto.conf at `path`.
pub fn finish(translation: &mut Translation, path: &Path, lines: &[Line]) {
    let is_switch =
        |line: &&Line| ["persistence", "retained_persistence"].contains(&line.name.as_str());
    let switch = lines.iter().rfind(is_switch);
    let location = PathBuf::from(translation.get_text("data_dir").unwrap_or_default());
    let file = translation.persistence_file.take();
    let name = file.as_ref().map_or(FILE, |line| &line.argument);
    let mut own = directory(&location, name);
    if location.as_os_str().is_empty() {
        own = default_data_dir::locate(&own, path);
    }
    let text = own.to_string_lossy().into();
    translation.replace_value("data_dir", Value::Text(text));
    if translation.get_text("store").as_deref() == Some("memory") {
        return;
    }
    if let Some(line) = switch {
        let text = format!(
            "sessions and retained messages are stored in {0}; to import those of Mosquitto, \
             run `dunlin import-mosquitto {1} --data-dir {0}` before the first start",
            own.display(),
            location.join(name).display(),
        );
        translation.warn(line, text);
    }
}

/// Returns the data directory for the given `persistence_file`.
fn directory(location: &Path, file: &str) -> PathBuf {
    let mut name = OsString::from(default_data_dir::NAME);
    if file != FILE {
        name.push("-");
        name.push(file.replace('/', "-"));
    }
    location.join(name)
}

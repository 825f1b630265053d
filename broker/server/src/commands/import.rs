//! `dunlin import-mosquitto`: imports files of Mosquitto.

mod bridge_queues;
mod install;
mod store;
mod wording;

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use self::wording::{at, count};
use crate::cli::ImportOptions;
use crate::commands::output::print;
use crate::commands::owner::become_owner;
use crate::config::load;
use crate::config::print::to_toml_with_addresses;
use crate::logging::log_warnings_to_stderr;
use crate::mosquitto::stored_state::{BridgeSession, StoredState};
use crate::mosquitto::{dynamic_security, lines};
use crate::text::printable::printable;

/// Maximum number of user names in one warning.
const NAMES_MAX: usize = 5;

/// Runs `dunlin import-mosquitto`.
///
/// # Errors
/// The file cannot be read or contains unsupported data, or a migration failed.
pub fn import(options: &ImportOptions) -> Result<(), String> {
    let root = options.root.as_deref();
    let output = match options.file.as_deref() {
        _ if options.undo => install::undo(root),
        file if options.install => {
            log_warnings_to_stderr();
            install::install(file, root)
        }
        Some(file) if store::is_database(file) => import_database(file, options),
        Some(file) if is_dynamic_security(file) => import_users(file),
        Some(file) => import_configuration(file.to_owned()),
        None => Err("name a file to import, or use --install".into()),
    };
    print(&output?)
}

/// Imports a `mosquitto.db` into a new data directory.
fn import_database(file: &Path, options: &ImportOptions) -> Result<String, String> {
    let bytes = fs::read(file).map_err(at(file))?;
    let bridges = find_bridges(file, options.mosquitto_conf.as_deref())?;
    become_owner(&options.data_dir)?;
    let imported = store::import(file, &bytes, &bridges, &options.data_dir)?;
    for warning in &imported.warnings {
        warn(&format!("not imported: {warning}"));
    }
    if imported.has_unknown_bridges {
        warn(
            "to keep the queues of bridges, import into a new directory with --mosquitto-conf FILE",
        );
    }
    Ok(format!("{}: {imported}\n", options.data_dir.display()))
}

/// Returns the bridges of the Mosquitto that wrote `database`, if its mosquitto.conf is given or can be found.
fn find_bridges(database: &Path, given: Option<&Path>) -> Result<Vec<BridgeSession>, String> {
    let adjacent = database.with_file_name("mosquitto.conf");
    if let Some(file) = given.or(adjacent.exists().then_some(&adjacent)) {
        let contents = lines::read(file);
        match contents.errors.first() {
            Some(error) if given.is_some() => return Err(error.to_string()),
            Some(error) => warn(&error.to_string()),
            None => {}
        }
        return Ok(StoredState::of(&contents.lines).bridges);
    }
    let installed = StoredState::of(&lines::read(Path::new(install::MOSQUITTO_CONF)).lines);
    let named = installed.database.and_then(|path| path.canonicalize().ok());
    if named.is_some() && named == database.canonicalize().ok() {
        Ok(installed.bridges)
    } else {
        Ok(Vec::new())
    }
}

/// Prints a warning on a single line. Escapes control characters, because imported files can
/// contain names chosen by clients.
fn warn(text: &str) {
    eprintln!("warning: {}", printable(text));
}

/// Converts a mosquitto.conf to TOML. Warns about settings that need to be reviewed.
fn import_configuration(file: PathBuf) -> Result<String, String> {
    let loaded = load::load_mosquitto_conf(file).map_err(|invalid| invalid.to_string())?;
    for warning in &loaded.warnings {
        warn(&warning.to_string());
    }
    for (index, bridge) in loaded.config.remote_systems.bridges.iter().enumerate() {
        let name = &bridge.name;
        let id = loaded
            .origins
            .get(&format!("bridges[{index}].remote_clientid"));
        if id.is_some_and(|id| id.is_directive("connection")) {
            warn(&format!(
                "bridge {name}: remote_clientid contains the host name of this machine; check that \
                 it is correct"
            ));
        }
        if bridge.remote_password.is_some() {
            warn(&format!(
                "bridge {name}: remote_password is not exported; add it manually"
            ));
        }
    }
    Ok(to_toml_with_addresses(&loaded.config))
}

/// Whether the file is a `dynamic-security.json`, recognized by its first character.
fn is_dynamic_security(file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.trim_start().starts_with('{'))
}

/// Converts a `dynamic-security.json` to the new files `users` and `acl`. Returns the Dunlin
/// settings that use these files.
///
/// # Errors
/// The file cannot be read, or one of the new files already exists.
fn import_users(file: &Path) -> Result<String, String> {
    let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let files = dynamic_security::translate(&text);
    let files = files.map_err(|why| format!("{} {why}", file.display()))?;
    for (name, text) in [("users", &files.users), ("acl", &files.acl)] {
        let mut options = fs::OpenOptions::new();
        let new = options.write(true).create_new(true).mode(0o600).open(name);
        let written = new.and_then(|mut new| new.write_all(text.as_bytes()));
        written
            .map_err(|error| format!("{name}: {error}; run the command in another directory"))?;
    }
    for (note, names) in &files.notes {
        let others = match names.len() {
            ..=NAMES_MAX => String::new(),
            all => format!(" and {}", count(all - NAMES_MAX, "other")),
        };
        let names = &names[..names.len().min(NAMES_MAX)];
        warn(&format!("{}{others}: {note}", names.join(", ")));
    }
    Ok(format!(
        "[access]\npassword_file = \"users\" # {}\nacl_file = \"acl\"\n",
        count(files.users.lines().count(), "user")
    ))
}

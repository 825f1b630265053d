//! `dunlin import-mosquitto`: imports files of Mosquitto.

mod bridge_queues;
#[cfg_attr(not(target_os = "linux"), path = "import/install/disabled.rs")]
mod install;
mod store;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use dunlin_config::load;
use dunlin_config::mosquitto::stored_state::{BridgeSession, StoredState};
use dunlin_config::mosquitto::{database, dynamic_security, lines};
use dunlin_config::print::to_toml_with_addresses;
use dunlin_config::schema::text_file::describe_read_error;
use dunlin_config::schema::tree::Origin;
use dunlin_process::logging::log_warnings_to_stderr;
use dunlin_text::decode::decode;
use dunlin_text::printable::printable;

use crate::arguments::ImportOptions;
use crate::commands::output::{count, print};
use crate::commands::owner::become_owner;
use crate::error::{Context, Error, Result, bail, format_err};

/// Maximum number of user names in one warning.
const MAX_NAMES_PER_WARNING: usize = 5;
/// Maximum size of a `dynamic-security.json`.
const MAX_TEXT_BYTES: u64 = 1 << 30;

/// Runs `dunlin import-mosquitto`.
///
/// # Errors
/// The file cannot be read or contains unsupported data, or a migration failed.
pub fn import(options: &ImportOptions) -> Result<()> {
    let root = options.root.as_deref();
    let output = match options.file.as_deref() {
        _ if options.undo => install::undo(root),
        file if options.install => {
            log_warnings_to_stderr();
            install::install(file, root)
        }
        Some(file) if store::is_database(file) => import_database(file, options),
        Some(file) => import_text(file),
        None => Err(format_err!("name a file to import, or use --install")),
    };
    print(&output?)
}

/// Imports a `dynamic-security.json` or a mosquitto.conf.
fn import_text(file: &Path) -> Result<String> {
    let is_named_json = file
        .extension()
        .is_some_and(|it| it.eq_ignore_ascii_case("json"));
    // Doesn't inspect the content of a pipe, which can be read only once. Missing files are also left to the
    // mosquitto.conf parser, which reports them.
    if !is_named_json && !file.is_file() {
        return import_configuration(file.to_owned());
    }
    let bytes = dunlin_os::file::read(file, MAX_TEXT_BYTES)
        .map_err(|error| describe_read_error(&error))
        .context(file.display())?;
    database::refuse_sqlite(&bytes).map_err(|why| format_err!("{} {why}", file.display()))?;
    let text = decode(&bytes).context(file.display())?;
    if text.trim().is_empty() {
        bail!(
            "{}: is empty, so there is nothing to import",
            file.display()
        );
    }
    if !is_named_json && !looks_like_json(&text) {
        return import_configuration(file.to_owned());
    }
    import_users(file, &text)
}

/// Imports a `mosquitto.db` into a new data directory.
fn import_database(file: &Path, options: &ImportOptions) -> Result<String> {
    let bytes = fs::read(file).context(file.display())?;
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
fn find_bridges(database: &Path, given: Option<&Path>) -> Result<Vec<BridgeSession>> {
    let adjacent = database.with_file_name("mosquitto.conf");
    if let Some(file) = given.or(adjacent.exists().then_some(&adjacent)) {
        let contents = lines::read(file);
        match contents.errors.first() {
            Some(error) if given.is_some() => return Err(Error::new(error)),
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
fn import_configuration(file: PathBuf) -> Result<String> {
    let mut loaded = load::load_mosquitto_conf(file)?;
    // The default belongs next to the new file, not the old one.
    if loaded.origins.get("data_dir") == Some(&Origin::Default) {
        let name = loaded.config.data_dir.file_name().unwrap_or_default();
        loaded.config.data_dir = name.into();
    }
    for warning in &loaded.warnings {
        warn(&warning.to_string());
    }
    for (index, bridge) in loaded.config.remote_systems.bridges.iter().enumerate() {
        let name = &bridge.name;
        let key_of_default_id = format!("bridges[{index}].mosquitto_name");
        if loaded.origins.contains_key(&key_of_default_id) {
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

/// Returns whether a text starts like JSON, possibly after comments. A mosquitto.conf never starts like JSON.
fn looks_like_json(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| ["{", "//", "/*"].iter().any(|it| line.starts_with(it)))
}

/// Converts a `dynamic-security.json` to the new files `users` and `acl`. Returns the Dunlin
/// settings that use these files.
///
/// # Errors
/// The text is invalid, or one of the new files already exists.
fn import_users(file: &Path, text: &str) -> Result<String> {
    let files = dynamic_security::translate(text).context(file.display())?;
    // Checked first, so that a failed import leaves no password file without its rules.
    if let Some(name) = ["users", "acl"].iter().find(|it| Path::new(it).exists()) {
        bail!("{name}: the file exists; run the command in another directory");
    }
    for (name, text) in [("users", &files.users), ("acl", &files.acl)] {
        let new = dunlin_os::private::create_new(name.as_ref());
        let written = new.and_then(|mut new| new.write_all(text.as_bytes()));
        written.map_err(|error| {
            format_err!("{name}: {error}; run the command in another directory")
        })?;
    }
    for (note, names) in &files.notes {
        let others = match names.len() {
            ..=MAX_NAMES_PER_WARNING => String::new(),
            all => format!(" and {}", count(all - MAX_NAMES_PER_WARNING, "other")),
        };
        let names = &names[..names.len().min(MAX_NAMES_PER_WARNING)];
        warn(&format!("{}{others}: {note}", names.join(", ")));
    }
    let anonymous = if files.has_anonymous_group {
        "# The anonymous group needs this line, if mosquitto.conf has `allow_anonymous true`:\n\
         # allow_anonymous = true\n"
    } else {
        ""
    };
    Ok(format!(
        "[access]\npassword_file = \"users\" # {}\nacl_file = \"acl\"\n{anonymous}",
        count(files.users.lines().count(), "user")
    ))
}

//! Place of a data directory whose parent the configuration doesn't name.
//!
//! It is next to the configuration file, so that the broker finds its data and rules from any working directory. An
//! existing one in the working directory stays in use.

use std::path::{Path, PathBuf, absolute};

use dunlin_os::directory;

use crate::schema::diagnostic::Diagnostic;
use crate::schema::links::without_links;
use crate::schema::tree::{Node, Origin, Value};

/// Name of the default data directory.
pub const NAME: &str = "dunlin-data";

/// Returns the path of the data directory `name` for the configuration `file`.
pub fn locate(name: &Path, file: &Path) -> PathBuf {
    match next_to_file(name, file) {
        Some(adjacent) if exists(&adjacent) || !exists(name) => adjacent,
        _ => name.into(),
    }
}

/// Sets `data_dir` for the configuration `file`, unless the operator has set it.
///
/// # Errors
/// Two directories may have the data, or the path is not valid UTF-8.
pub fn apply(root: &mut Node, file: &Path) -> Result<(), Diagnostic> {
    let name: PathBuf = match root.get("data_dir") {
        None => NAME.into(),
        // The name of the default for a mosquitto.conf depends on `persistence_file`.
        Some(Node {
            value: Value::Text(path),
            origin: Origin::Default,
        }) => Path::new(path).file_name().unwrap_or_default().into(),
        Some(_) => return Ok(()),
    };
    let path = locate(&name, file);
    let Some(text) = path.to_str() else {
        return Err(error(format!("{} is not valid UTF-8", path.display())));
    };
    root.set("data_dir", Node::from_value(Value::Text(text.into())));
    if path != name && exists(&name) {
        let other = absolute(&name).unwrap_or(name);
        return Err(error(format!(
            "both {} and {} exist, and either may have the data",
            path.display(),
            other.display()
        )));
    }
    Ok(())
}

/// Returns the absolute path of `name` in the directory of `file`, or `None` if it leads to the same place as in the
/// working directory, or if the file is a stream such as `/dev/stdin`.
fn next_to_file(name: &Path, file: &Path) -> Option<PathBuf> {
    // Links to the file are not followed, because their targets may be replaced with each change of the configuration.
    let parent = directory::parent(file);
    if parent == Path::new("/dev") || parent == Path::new("/dev/fd") {
        return None;
    }
    let adjacent = absolute(parent.join(name)).ok()?;
    (without_links(&adjacent) != without_links(name)).then_some(adjacent)
}

/// Returns whether a path exists, even as a link to a disk that is not mounted.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

fn error(problem: String) -> Diagnostic {
    Diagnostic {
        origin: Origin::Default,
        key: "data_dir".into(),
        text: format!(
            "{problem}; choose the directory with `data_dir`, or with `persistence_location` in a mosquitto.conf"
        ),
    }
}

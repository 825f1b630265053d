//! Place of a data directory whose parent the configuration doesn't name.
//!
//! It is next to the configuration file, so that the broker finds its data and rules from any working directory. An
//! existing one in the working directory stays in use.

use std::ffi::OsString;
use std::path::{Path, PathBuf, absolute};

use dunlin_os::directory;

use crate::schema::links::without_links;
use crate::schema::tree::{Node, Origin, Value};

/// Name of the default data directory.
pub const NAME: &str = "dunlin-data";

/// Variable with the parent of the default data directory. The container image sets it to its volume.
const HOME_VARIABLE: &str = "DUNLIN_HOME";

/// Returns the path of the data directory `name` for the configuration `file`.
pub fn locate(name: &Path, file: &Path) -> PathBuf {
    match next_to_file(name, file) {
        Some(adjacent) if exists(&adjacent) || !exists(name) => adjacent,
        _ => name.into(),
    }
}

/// Sets `data_dir` for the configuration `file`, unless the operator has set it.
pub fn apply(root: &mut Node, file: Option<&Path>, variables: &[(OsString, OsString)]) {
    let name: PathBuf = match root.get("data_dir") {
        None => NAME.into(),
        // The name of the default for a mosquitto.conf depends on `persistence_file`.
        Some(Node {
            value: Value::Text(path),
            origin: Origin::Default,
        }) => Path::new(path).file_name().unwrap_or_default().into(),
        Some(_) => return,
    };
    let mut variables = variables.iter();
    let home = variables.find(|(variable, value)| variable == HOME_VARIABLE && !value.is_empty());
    let path = match (home, file) {
        (Some((_, home)), _) => Path::new(home).join(name),
        (None, Some(file)) => locate(&name, file),
        (None, None) => return,
    };
    let path = Value::Text(path.to_string_lossy().into());
    root.set("data_dir", Node::from_value(path));
}

/// Returns another directory that may have the data of a default `data_dir`: its namesake in the working directory.
pub fn rival(data_dir: &Path) -> Option<PathBuf> {
    let other = absolute(data_dir.file_name()?).ok()?;
    (exists(&other) && without_links(&other) != without_links(data_dir)).then_some(other)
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

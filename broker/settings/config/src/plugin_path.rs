//! The keys `name` and `path` of plugins and connectors. `path` names a file or a built-in plugin.

use std::path::Path;

use crate::schema::checker::Checker;

/// Beginning of a `path` that names a built-in plugin.
pub const BUILTIN_PREFIX: &str = "builtin:";

/// Description of the names that [`is_valid_name`] accepts, for error messages.
pub const NAME_RULE: &str = "needs 1 to 64 lowercase letters, digits and \"-\", such as \"my-acl\"";

/// Path suffixes of the directories that contain the built-in plugins as `.wasm` files, in the repository and in
/// packages.
const BUILTIN_DIRECTORIES: [&str; 2] = ["plugins/dist", "lib/dunlin/plugins"];

/// Returns the name of the built-in plugin that `path` refers to, or `None` for a file. The name may be unknown.
pub fn builtin_name(path: &Path) -> Option<&str> {
    path.to_str()?.strip_prefix(BUILTIN_PREFIX)
}

/// Returns whether a plugin or connector may have this name.
pub fn is_valid_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=64).contains(&name.len()) && name.bytes().all(fits)
}

/// Returns `path` unless it names a built-in plugin.
pub(crate) fn file(path: &Path) -> Option<&Path> {
    builtin_name(path).is_none().then_some(path)
}

/// Checks the keys `path` and `sha256` of a table. The name of a built-in plugin is checked when the plugin is loaded.
pub(crate) fn check(path: &Path, has_sha256: bool, table: &str, checker: &mut Checker<'_>) {
    if has_sha256 && builtin_name(path).is_some() {
        let text =
            "would stop the broker after an upgrade, which replaces built-in plugins; remove it";
        checker.report_error(&format!("{table}.sha256"), text);
    }
    let key = &format!("{table}.path");
    if path.as_os_str().is_empty() {
        let text = "is missing; set it to a .wasm file, or to a name from `dunlin plugin list`";
        checker.report_error(key, text);
    } else if let Some(name) = name_of_packaged_file(path)
        && checker.is_missing(path)
    {
        let text = format!(
            "{}: file not found; if `dunlin plugin list` shows it, use \"{BUILTIN_PREFIX}{name}\"",
            path.display()
        );
        checker.report_error(key, &text);
    } else {
        checker.check_file(key, file(path));
    }
}

fn name_of_packaged_file(path: &Path) -> Option<&str> {
    let directory = path.parent()?;
    let name = path.file_name()?.to_str()?.strip_suffix(".wasm")?;
    let is_packaged = BUILTIN_DIRECTORIES
        .iter()
        .any(|end| directory.ends_with(end));
    is_packaged.then_some(name)
}

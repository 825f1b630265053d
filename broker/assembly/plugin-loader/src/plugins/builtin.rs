//! Finds the built-in plugin that a path such as `builtin:rules` names.

use std::path::Path;

use dunlin_config::plugin_path::{BUILTIN_PREFIX, builtin_name};
use dunlin_config::schema::diagnostic::closest_match;
use dunlin_plugins::{BUILTINS, Builtin};

use super::error::PluginError;

/// Returns the built-in plugin that `path` names, or `None` for a file.
///
/// # Errors
/// No built-in plugin has the name.
pub(super) fn resolve(path: &Path) -> Result<Option<Builtin>, PluginError> {
    let Some(name) = builtin_name(path) else {
        return Ok(None);
    };
    if let Some(builtin) = Builtin::find(name) {
        return Ok(Some(builtin));
    }
    let names: Vec<&str> = BUILTINS.iter().map(|builtin| builtin.name).collect();
    let advice = match closest_match(name, &names) {
        Some(similar) => format!("did you mean \"{BUILTIN_PREFIX}{similar}\"?"),
        None => "`dunlin plugin list` shows the names".to_owned(),
    };
    Err(PluginError::UnknownBuiltin(name.to_owned(), advice))
}

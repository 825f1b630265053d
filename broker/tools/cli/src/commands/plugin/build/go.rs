//! Builds plugins in Go. Its compiler only writes core modules for WASI 0.1, so Dunlin makes the component itself.

#[cfg(feature = "plugins")]
mod component;
#[cfg(feature = "plugins")]
mod module;

use super::project::Project;
use crate::error::Result;

/// Compiles a Go project. Returns the component.
///
/// # Errors
/// Go is missing, the project cannot be compiled, or its code doesn't fit its `plugin.json`.
#[cfg(feature = "plugins")]
pub(super) fn compile(project: &Project) -> Result<Vec<u8>> {
    component::encode(project, module::compile(project)?)
}

/// Fails, because the encoder for components is part of the feature `plugins`.
#[cfg(not(feature = "plugins"))]
pub(super) fn compile(_: &Project) -> Result<Vec<u8>> {
    Err(crate::error::Error::new(
        "cannot build Go plugins, because this binary was built without the feature `plugins`; use one with the \
         default features",
    ))
}

//! WASI 0.2, as far as the standard libraries of languages need it.
//!
//! Plugins get clocks, random numbers, and output that goes to the log. They get no arguments,
//! variables, files or sockets, so grants remain their only way out. All functions are available in
//! every phase, because language runtimes use them while they start.
//!
//! Each interface is defined once, and wasmtime links it for all versions 0.2.x. Every other WASI function that a
//! component imports is a trap. Nearly all of those are methods of files and sockets.
//!
//! Random numbers need no grant, because runtimes seed their hash tables with them. The host can't interrupt a plugin
//! during a function of the host, so writes, random bytes and lists of pollables have small limits. A fault contains
//! the plugin's standard error only in test cases, because other faults become reasons for refusals, and plugins may
//! print secrets.

mod cli;
mod clocks;
mod poll;
mod random;
mod refusals;
mod streams;
mod types;

use wasmtime::{
    Engine,
    component::{Component, Linker, types::ComponentItem},
};

use self::types::interface;
use crate::{fault::HostTrap, instance::state::InstanceState};

const PACKAGES: [&str; 6] = ["cli", "clocks", "filesystem", "io", "random", "sockets"];

/// Returns the name of a WASI interface that plugins may import, such as `io/poll` for
/// `wasi:io/poll@0.2.6`, and `None` for other imports.
pub(crate) fn supported_interface(import: &str) -> Option<&str> {
    let (name, patch) = import.strip_prefix("wasi:")?.split_once("@0.2.")?;
    let (package, _) = name.split_once('/')?;
    let is_release = patch.bytes().all(|byte| byte.is_ascii_digit());
    (is_release && PACKAGES.contains(&package)).then_some(name)
}

/// Defines the WASI interfaces for a component.
pub(super) fn define(
    linker: &mut Linker<InstanceState>,
    engine: &Engine,
    component: &Component,
) -> wasmtime::Result<()> {
    // The implemented functions replace their traps.
    linker.allow_shadowing(true);
    define_traps(linker, engine, component)?;
    cli::define(linker)?;
    clocks::define(linker)?;
    poll::define(linker)?;
    random::define(linker)?;
    refusals::define(linker)?;
    streams::define(linker)
}

/// Defines each WASI function that the component imports as a trap. Runtimes import the methods of
/// files and sockets, but can't call them, because they never get a file or socket.
///
/// `Linker::define_unknown_imports_as_traps` would add an interface for the component's exact
/// version of WASI, and so hide the implemented functions.
fn define_traps(
    linker: &mut Linker<InstanceState>,
    engine: &Engine,
    component: &Component,
) -> wasmtime::Result<()> {
    let shape = component.component_type();
    for (import, item) in shape.imports(engine) {
        let Some(name) = supported_interface(import) else {
            continue;
        };
        let ComponentItem::ComponentInstance(imported) = &item.ty else {
            continue;
        };
        let mut defined = interface(linker, name)?;
        for (function, item) in imported.exports(engine) {
            if matches!(item.ty, ComponentItem::ComponentFunc(_)) {
                let path = format!("{function} of {import}");
                defined.func_new(function, move |_, _, _, _| {
                    Err(HostTrap::Unavailable(path.clone()).into())
                })?;
            }
        }
    }
    Ok(())
}

//! WebAssembly components of plugins: compiles and links them.

pub(crate) mod cache;
mod compiled;
pub(crate) mod compiler;
pub(crate) mod manifest;
pub(crate) mod requested_limits;
pub(crate) mod schema;
mod world;

use sha2::{Digest, Sha256};
use wasmtime::{Engine, component::InstancePre};

use crate::{
    PluginClass,
    component::{cache::CodeInUse, compiler::Compiler},
    fault::error_chain,
    instance::{imports::linker, state::InstanceState},
};

/// Compiled and linked component that implements one of the WIT worlds for plugins.
pub(crate) struct LinkedComponent {
    pub(crate) class: PluginClass,
    pub(crate) can_map: bool,
    pub(crate) imports: Vec<String>,
    pub(crate) instance_pre: InstancePre<InstanceState>,
    pub(crate) sha256: [u8; 32],
    pub(crate) was_compiled: bool,
    pub(crate) code_in_use: Option<CodeInUse>,
}

/// Compiles and links the WebAssembly component of a plugin.
///
/// # Errors
/// If the component is invalid. The error names the cause and the fix.
pub(crate) fn link(
    engine: &Engine,
    compiler: &Compiler,
    bytes: &[u8],
) -> Result<LinkedComponent, String> {
    if Engine::detect_precompiled(bytes).is_some() {
        return Err(
            "the file contains compiled machine code, which is not accepted for security \
             reasons; use the original WebAssembly component"
                .into(),
        );
    }
    match bytes.get(..8) {
        Some([0, b'a', b's', b'm', 1, 0, 0, 0]) => {
            return Err(
                "the file is a core module, not a component; convert it with \
                        `wasm-tools component new`, see reference/sdk.md in the manual"
                    .into(),
            );
        }
        Some([0, b'a', b's', b'm', ..]) => {}
        _ => return Err("not a WebAssembly component".into()),
    }
    let sha256 = Sha256::digest(bytes).into();
    let code = compiler
        .load_or_compile(engine, &sha256, bytes)
        .map_err(|error| format!("invalid WebAssembly component: {}", error_chain(&error)))?;
    let component = code.component;
    let detected = world::detect(engine, &component)?;
    let linked = linker(engine, detected.class, &component)?
        .instantiate_pre(&component)
        .map_err(|error| {
            format!(
                "an import doesn't match the world {}: {}",
                detected.class.world(),
                error_chain(&error)
            )
        })?;
    Ok(LinkedComponent {
        class: detected.class,
        can_map: detected.can_map,
        imports: detected.imports,
        instance_pre: linked,
        sha256,
        was_compiled: code.was_compiled,
        code_in_use: code.in_use,
    })
}

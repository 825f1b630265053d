//! `dunlin plugin build`: compiles a crate to a WebAssembly component.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::error::{Context, Error, Result, bail, format_err};

const TARGET: &str = "wasm32-unknown-unknown";

/// Stack size of plugins in bytes. Small, because each instance has its own stack.
const STACK_BYTES: u32 = 65_536;

/// Rust toolchain that can compile to WebAssembly.
struct Toolchain {
    /// Path of the compiler, if it is not the default one.
    rustc: Option<PathBuf>,
    /// Directory of the compiler's shared libraries.
    libraries: Option<PathBuf>,
    /// Path of `wasm-component-ld`.
    linker: PathBuf,
    /// Directory with the linker that `wasm-component-ld` calls.
    linker_directory: PathBuf,
}

/// Compiles the crate in `directory`. Returns the path of the component, which is written to the
/// same directory.
///
/// # Errors
/// A tool is missing, the crate cannot be compiled, or it exports no plugin.
pub fn build(directory: &Path) -> Result<PathBuf> {
    if !directory.join("Cargo.toml").is_file() {
        bail!(
            "{}: Cargo.toml not found; use the directory of a crate, or create one with `dunlin \
             plugin new`",
            directory.display()
        );
    }
    let toolchain = Toolchain::find(directory)?;
    let built = toolchain.run_cargo(directory)?;
    let component = fs::read(&built);
    check_exports(&component.with_context(|| format!("cannot read {}", built.display()))?)?;
    let place = directory.join(built.file_name().unwrap_or("plugin.wasm".as_ref()));
    let copied = fs::copy(&built, &place);
    copied.with_context(|| format!("cannot write {}", place.display()))?;
    Ok(place)
}

/// Checks that a component contains the name of the interface that all plugins export. Unlike
/// `dunlin plugin check`, this needs no WebAssembly host.
fn check_exports(component: &[u8]) -> Result<()> {
    const INTERFACE: &[u8] = b"dunlin:plugin/plugin@";
    if component.windows(INTERFACE.len()).any(|it| it == INTERFACE) {
        return Ok(());
    }
    bail!(
        "the crate exports no plugin; add the macro for its kind to src/lib.rs: \
         dunlin_sdk::acl!(MyPlugin), or auth!, filter!, bridge! or connector!"
    )
}

impl Toolchain {
    fn find(directory: &Path) -> Result<Self> {
        let ask = |arguments: &[&str]| {
            let output = Command::new("rustc")
                .current_dir(directory)
                .args(arguments)
                .output();
            let output = output.map_err(|error| {
                format_err!("cannot run rustc: {error}; install Rust from https://rustup.rs")
            })?;
            Ok::<_, Error>(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let sysroot = PathBuf::from(ask(&["--print", "sysroot"])?.trim());
        let version = ask(&["-vV"])?;
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let host = host.context("rustc -vV printed no host; check that it is the Rust compiler")?;
        let tools = sysroot.join("lib/rustlib").join(host).join("bin");
        let linker = tools.join(format!("wasm-component-ld{}", env::consts::EXE_SUFFIX));
        if !linker.is_file() {
            bail!(
                "{} not found; install Rust from https://rustup.rs",
                linker.display()
            );
        }
        let (rustc, libraries) = match env::var_os("WASM_RUST").map(PathBuf::from) {
            Some(rust) => (
                Some(rust.join("usr/bin/rustc")),
                Some(
                    rust.join("usr/lib")
                        .join(format!("{}-linux-gnu", env::consts::ARCH)),
                ),
            ),
            None if sysroot.join("lib/rustlib").join(TARGET).is_dir() => (None, None),
            None => {
                bail!(
                    "the Rust target for WebAssembly is not installed; run: rustup target add \
                     {TARGET}"
                );
            }
        };
        Ok(Toolchain {
            rustc,
            libraries,
            linker,
            linker_directory: tools.join("gcc-ld"),
        })
    }

    /// Runs cargo. Returns the path of the compiled WebAssembly module.
    fn run_cargo(&self, directory: &Path) -> Result<PathBuf> {
        let usual = env::var_os("PATH").unwrap_or_default();
        let directories =
            std::iter::once(self.linker_directory.clone()).chain(env::split_paths(&usual));
        let path = env::join_paths(directories).context("cannot extend PATH")?;
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(directory)
            .args(["build", "--release", "--target", TARGET])
            .arg("--message-format=json-render-diagnostics")
            .env("PATH", path)
            .env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER", &self.linker)
            .env(
                "CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS",
                format!("-Clink-arg=-zstack-size={STACK_BYTES}"),
            )
            .stderr(Stdio::inherit());
        if let Some(rustc) = &self.rustc {
            cargo.env("RUSTC", rustc);
        }
        if let Some(libraries) = &self.libraries {
            cargo.env("LD_LIBRARY_PATH", libraries);
        }
        let output = cargo.output();
        let output = output.context("cannot run cargo")?;
        if !output.status.success() {
            bail!("cannot compile the crate, see the errors above");
        }
        let messages = String::from_utf8_lossy(&output.stdout);
        let mut modules = messages.lines().filter_map(module_of);
        modules.next_back().context(
            "cargo produced no WebAssembly module; add to Cargo.toml: [lib] crate-type = \
             [\"cdylib\"]",
        )
    }
}

/// Returns the WebAssembly module mentioned in a JSON message of cargo.
fn module_of(message: &str) -> Option<PathBuf> {
    let message: Value = serde_json::from_str(message).ok()?;
    let files = message.get("filenames")?.as_array()?;
    let mut files = files.iter().filter_map(Value::as_str).map(PathBuf::from);
    files.rfind(|file| {
        file.extension()
            .is_some_and(|extension| extension == "wasm")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_is_found_in_cargo_messages() {
        let module = r#"{"reason":"compiler-artifact","filenames":["/t/libx.rlib","/t/x.wasm"]}"#;
        assert_eq!(module_of(module), Some("/t/x.wasm".into()));
        for other in [
            "",
            r#"{"reason":"build-finished","success":true}"#,
            r#"{"reason":"compiler-artifact","filenames":["/t/libx.rlib"]}"#,
        ] {
            assert_eq!(module_of(other), None, "{other}");
        }
    }

    #[test]
    fn directories_without_a_crate_are_rejected() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let error = build(directory.path()).expect_err("missing crate");
        assert!(
            error.to_string().contains("Cargo.toml not found"),
            "{error}"
        );
    }
}

//! Compiles a Rust crate to a WebAssembly component.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::tool::Requirement;
use crate::error::{Context, Error, Result, bail};

const RUST: Requirement = Requirement {
    language: "Rust",
    version: env!("CARGO_PKG_RUST_VERSION"),
    install: "run `rustup update`, or install it with `curl -sSf https://sh.rustup.rs | sh`",
};

/// Targets for plugins. The first is preferred, because its components import no WASI, so they are smaller and load in all
/// versions of Dunlin.
const TARGETS: [&str; 2] = ["wasm32-unknown-unknown", "wasm32-wasip2"];

/// Interfaces that need the grant with their name.
const GRANTS: [&str; 5] = ["broker", "crypto", "http", "random", "tcp"];

/// Stack size of plugins in bytes. Small, because each instance has its own stack.
const STACK_BYTES: u32 = 65_536;

/// Rust toolchain that can compile to WebAssembly.
struct Toolchain {
    target: &'static str,
    /// Path of `wasm-component-ld`.
    linker: PathBuf,
    /// Directory with the linker that `wasm-component-ld` calls.
    linker_directory: PathBuf,
}

/// Compiles the crate in `directory`. Returns the file name and the content of the component.
///
/// # Errors
/// A tool is missing, the crate cannot be compiled, or it exports no plugin.
pub(super) fn compile(directory: &Path) -> Result<(OsString, Vec<u8>)> {
    let toolchain = Toolchain::find(directory)?;
    let built = toolchain.run_cargo(directory)?;
    let component = fs::read(&built);
    let component = component.with_context(|| format!("cannot read {}", built.display()))?;
    check_exports(&component)?;
    let file_name = built.file_name().unwrap_or("plugin.wasm".as_ref());
    Ok((file_name.to_owned(), component))
}

/// Returns the grants that the imports of a component need, or `None` for connectors and bridge plugins.
pub(super) fn grants(component: &[u8]) -> Option<Vec<String>> {
    let has = |interface: &&str| has_interface(component, interface);
    let serves_clients = ["auth", "acl", "filter"].iter().any(has);
    serves_clients.then(|| GRANTS.into_iter().filter(has).map(String::from).collect())
}

/// Returns whether a component contains the name of an interface. Unlike `dunlin plugin check`, this needs no WebAssembly
/// host.
fn has_interface(component: &[u8], interface: &str) -> bool {
    let name = format!("dunlin:plugin/{interface}@");
    let mut windows = component.windows(name.len());
    windows.any(|window| window == name.as_bytes())
}

fn check_exports(component: &[u8]) -> Result<()> {
    if has_interface(component, "plugin") {
        return Ok(());
    }
    bail!(
        "the crate exports no plugin; add the macro for its kind to src/lib.rs: \
         dunlin_sdk::acl!(MyPlugin), or auth!, filter!, bridge! or connector!"
    )
}

impl Toolchain {
    fn find(directory: &Path) -> Result<Self> {
        let rustc = || {
            let mut rustc = Command::new("rustc");
            rustc.current_dir(directory);
            rustc
        };
        RUST.check(rustc().arg("--version"))?;
        let print = |item: &str| {
            let output = rustc().args(["--print", item]).output();
            let printed = output.context("cannot run rustc")?.stdout;
            Ok::<_, Error>(String::from_utf8_lossy(&printed).trim().to_owned())
        };
        let sysroot = PathBuf::from(print("sysroot")?);
        let host = print("host-tuple")?;
        let tools = sysroot.join("lib/rustlib").join(host).join("bin");
        let linker = tools.join(format!("wasm-component-ld{}", env::consts::EXE_SUFFIX));
        if !linker.is_file() {
            bail!(
                "{} not found; install Rust with rustup, from https://rustup.rs",
                linker.display()
            );
        }
        Ok(Toolchain {
            target: installed_target(&sysroot)?,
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
        let target_key = self.target.to_uppercase().replace('-', "_");
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(directory)
            .args(["build", "--release", "--target", self.target])
            .arg("--message-format=json-render-diagnostics")
            .env("PATH", path)
            .env(format!("CARGO_TARGET_{target_key}_LINKER"), &self.linker)
            .env(
                format!("CARGO_TARGET_{target_key}_RUSTFLAGS"),
                format!("-Clink-arg=-zstack-size={STACK_BYTES}"),
            )
            .stderr(Stdio::inherit());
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

/// Returns the preferred target among those of the toolchain in `sysroot`.
fn installed_target(sysroot: &Path) -> Result<&'static str> {
    let is_installed = |target: &&str| sysroot.join("lib/rustlib").join(target).is_dir();
    TARGETS.into_iter().find(is_installed).with_context(|| {
        format!(
            "the Rust target for WebAssembly is not installed; run: rustup target add {}",
            TARGETS[0]
        )
    })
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
    fn wasi_is_only_the_target_if_there_is_no_other() {
        let sysroot = tempfile::tempdir().expect("temporary directory");
        let error = installed_target(sysroot.path()).expect_err("no target");
        let advice = "rustup target add wasm32-unknown-unknown";
        assert!(error.to_string().ends_with(advice), "{error}");
        for target in ["wasm32-wasip2", "wasm32-unknown-unknown"] {
            let directory = sysroot.path().join("lib/rustlib").join(target);
            fs::create_dir_all(directory).expect("a directory");
            assert_eq!(installed_target(sysroot.path()), Ok(target));
        }
    }

    #[test]
    fn grants_follow_the_imports() {
        let grants_of = |plugin: &str| {
            let dist = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../plugins/dist");
            let component = fs::read(dist.join(format!("{plugin}.wasm"))).expect("a component");
            grants(&component).map(|names| names.join(" "))
        };
        assert_eq!(grants_of("acl-pattern").as_deref(), Some(""));
        assert_eq!(grants_of("auth-http").as_deref(), Some("http"));
        assert_eq!(grants_of("auth-redis").as_deref(), Some("crypto tcp"));
        assert_eq!(grants_of("influx"), None);
    }
}

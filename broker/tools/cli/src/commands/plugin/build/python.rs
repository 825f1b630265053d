//! Compiles a Python project with componentize-py.

use std::fs;
use std::path::Path;
use std::process::Command;

use dunlin_config::schema::text_file::read_text;

use super::project::Project;
use super::tool::{self, Requirement};
use crate::error::{Context, Result, bail};

/// Script that installs the pinned componentize-py and the project's dependencies.
const INSTALLER: &str = include_str!("../../../../../../../sdk/python/install.py");

/// Python program that runs componentize-py. Its launcher in `.venv` stops working when the project is moved.
const COMPILER: &str = "import componentize_py; componentize_py.script()";

const PYTHON: Requirement = Requirement {
    language: "Python",
    version: "3.15",
    install: "install it from https://www.python.org/downloads, or with pyenv or uv",
};

/// A virtual environment keeps the release that has created it.
const PYTHON_IN_VENV: Requirement = Requirement {
    install: "delete the directory .venv, and build again",
    ..PYTHON
};

const SYSTEM_PYTHON: &str = if cfg!(windows) { "python" } else { "python3" };

/// Path of the interpreter within a virtual environment.
const VENV_PYTHON: &str = if cfg!(windows) {
    "Scripts/python.exe"
} else {
    "bin/python"
};

/// Compiles the project, and returns the component.
///
/// # Errors
/// Python is missing, a package cannot be installed, or importing the plugin fails.
pub(super) fn compile(project: &Project) -> Result<Vec<u8>> {
    check_sdk(&project.directory)?;
    let venv = project.directory.join(".venv");
    create_venv(&project.directory, &venv)?;
    install_packages(project, &venv)?;

    let module = format!("dunlin._component.{}", project.kind.name());
    let output = project.build.join("component.wasm");
    let mut compiler = python_in(&venv, &project.directory);
    compiler
        .args(["-c", COMPILER, "--quiet", "--world", "plugin", "--wit-path"])
        .arg(project.build.join("wit"))
        .args(["componentize", module.as_str()])
        .args(["--python-path", ".", "--python-path", "sdk", "--output"])
        .arg(&output);
    // A backtrace of the compiler itself would bury the exception of the plugin.
    compiler.env("RUST_LIB_BACKTRACE", "0");
    tool::run(&mut compiler).context("cannot compile the plugin")?;
    fs::read(&output).with_context(|| format!("cannot read {}", output.display()))
}

/// Refuses a copy of the SDK that imports bindings which the pinned componentize-py doesn't generate.
fn check_sdk(directory: &Path) -> Result<()> {
    let host = fs::read_to_string(directory.join("sdk/dunlin/_component/host.py"));
    if host.is_ok_and(|source| source.contains("wit_world")) {
        bail!(
            "{}: the directory sdk is from an older release; replace it with that of a new project from `dunlin plugin new \
             --language python`",
            directory.display()
        );
    }
    Ok(())
}

/// Creates the virtual environment, unless it has an interpreter.
fn create_venv(directory: &Path, venv: &Path) -> Result<()> {
    if venv.join(VENV_PYTHON).is_file() {
        return PYTHON_IN_VENV.check(python_in(venv, directory).arg("--version"));
    }
    PYTHON.check(Command::new(SYSTEM_PYTHON).arg("--version"))?;
    // The installer adds pip, and names the package for it if this Python has none.
    let mut python = Command::new(SYSTEM_PYTHON);
    python.args(["-I", "-m", "venv", "--clear", "--without-pip"]);
    python.arg(venv);
    tool::run(&mut python).with_context(|| format!("cannot create {}", venv.display()))
}

/// Runs the installer, unless it has already succeeded with the same inputs.
fn install_packages(project: &Project, venv: &Path) -> Result<()> {
    let path = project.directory.join("pyproject.toml");
    let pyproject = read_text(&path).context(path.display())?;
    let inputs = format!("{INSTALLER}{pyproject}");
    let record = venv.join("dunlin-inputs");
    if fs::read_to_string(&record).is_ok_and(|recorded| recorded == inputs) {
        return Ok(());
    }

    eprintln!("Installing componentize-py and dependencies in .venv");
    // A failed installation may already have replaced some packages.
    write(&record, "")?;
    // Python only reads TOML in UTF-8 without a byte order mark.
    let decoded = project.build.join("pyproject.toml");
    write(&decoded, &pyproject)?;
    let script = project.build.join("install.py");
    write(&script, INSTALLER)?;
    let mut installer = python_in(venv, &project.directory);
    installer.arg(script).arg(decoded);
    tool::run(&mut installer).context("cannot install the packages in .venv")?;
    write(&record, &inputs)
}

/// Returns a command for the interpreter of a virtual environment, which ignores the user's own modules.
fn python_in(venv: &Path, directory: &Path) -> Command {
    let mut python = Command::new(venv.join(VENV_PYTHON));
    // componentize-py finds the dependencies through `VIRTUAL_ENV`.
    python.env("VIRTUAL_ENV", venv);
    python.current_dir(directory).arg("-I");
    python
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outdated_sdk_is_refused() {
        let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../sdk/python");
        assert_eq!(check_sdk(&current), Ok(()));
        let project = tempfile::tempdir().expect("temporary directory");
        let package = project.path().join("sdk/dunlin/_component");
        fs::create_dir_all(&package).expect("a directory");
        fs::write(package.join("host.py"), "from wit_world import imports").expect("a file");
        let error = check_sdk(project.path()).expect_err("outdated");
        assert!(error.to_string().contains("replace it"), "{error}");
    }
}

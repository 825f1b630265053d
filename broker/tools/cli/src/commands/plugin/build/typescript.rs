//! Compiles a TypeScript project. The steps are in the project's copy of the SDK, `sdk/build/main.ts`, so that they match the
//! versions in its `package.json`.

use std::fs;
use std::process::{Command, Stdio};

use super::project::Project;
use super::tool::{self, Requirement};
use crate::error::{Context, Result, bail};

const NODE: Requirement = Requirement {
    language: "Node.js",
    version: "26",
    install: "install it with `sudo snap install node --classic --channel 26` or `brew install node`, or from https://nodejs.org",
};

const NPM: &str = if cfg!(windows) { "npm.cmd" } else { "npm" };

/// Build script, relative to the project.
const SCRIPT: &str = "sdk/build/main.ts";

/// Installs missing npm packages, checks the types, and returns the component.
///
/// # Errors
/// A tool or the SDK is missing, or the project cannot be compiled.
pub(super) fn compile(project: &Project) -> Result<Vec<u8>> {
    if !project.directory.join(SCRIPT).is_file() {
        bail!(
            "{}: {SCRIPT} not found; copy the directory sdk from a project of `dunlin plugin new \
             --language typescript`",
            project.directory.display()
        );
    }
    let node = || {
        let mut node = Command::new("node");
        node.current_dir(&project.directory);
        node
    };
    NODE.check(node().arg("--version"))?;
    install_packages(project)?;
    let kind = project.kind.name();
    tool::run(node().args([SCRIPT, kind]).args(&project.grants))?;
    let path = project.build.join("typescript").join("plugin.wasm");
    fs::read(&path).with_context(|| format!("cannot read {}", path.display()))
}

/// Runs `npm install`, unless all packages of `package.json` are installed in matching versions.
fn install_packages(project: &Project) -> Result<()> {
    let mut list = npm(project, "ls");
    let listed = list.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if listed.is_ok_and(|status| status.success()) {
        return Ok(());
    }
    // Install scripts prepare native code, which a plugin cannot use.
    let mut install = npm(project, "install");
    install.args(["--ignore-scripts", "--no-audit", "--no-fund"]);
    tool::run(&mut install)
}

fn npm(project: &Project, subcommand: &str) -> Command {
    let mut command = Command::new(NPM);
    // The compilers are development dependencies, which npm omits if NODE_ENV is `production`.
    command
        .current_dir(&project.directory)
        .args([subcommand, "--include=dev"]);
    command
}

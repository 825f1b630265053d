//! Runs the Go compiler, which writes a core WebAssembly module.

use std::fs;
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::commands::plugin::build::project::Project;
use crate::commands::plugin::build::tool::{Requirement, run};
use crate::error::{Context, Result, format_err};

const GO: Requirement = Requirement {
    language: "Go",
    version: "1.27.1",
    install: "install it with `sudo snap install go --classic` or `brew install go`, or from https://go.dev/dl",
};

/// Go module that the generated bindings of the SDK import.
const BINDINGS_MODULE: &str = "go.bytecodealliance.org/pkg";

/// Variable of the SDK for the manifest in base64. The linker sets it, because Go only embeds files from the directory of
/// a package.
const MANIFEST_VARIABLE: &str = "dunlin/internal/guest.manifest";

/// Downloads the project's dependencies, and compiles it. Returns the module.
pub(super) fn compile(project: &Project) -> Result<Vec<u8>> {
    let go = || {
        let mut go = Command::new("go");
        go.current_dir(&project.directory);
        go
    };
    // In the project's directory, Go switches to the release in `go.mod` if it may download one.
    GO.check(go().arg("version"))?;
    run(go().args(["mod", "tidy"])).map_err(|error| {
        format_err!(
            "cannot resolve the Go modules: {error}; if {BINDINGS_MODULE} cannot be downloaded, check GOPROXY, or use a \
             local copy: go mod edit -replace {BINDINGS_MODULE}=DIRECTORY"
        )
    })?;

    let manifest = project.build.join("manifest.json");
    let manifest =
        fs::read(&manifest).with_context(|| format!("cannot read {}", manifest.display()))?;
    let manifest = BASE64_STANDARD.encode(manifest);
    let module = project.build.join("module.wasm");
    let mut build = go();
    build
        .env("GOOS", "wasip1")
        .env("GOARCH", "wasm")
        .args(["build", "-buildmode=c-shared"])
        // The same source gives the same component in every directory and commit.
        .args(["-trimpath", "-buildvcs=false"])
        // The bindings call a private function of Go's runtime.
        .arg(format!(
            "-ldflags=-checklinkname=0 -s -X {MANIFEST_VARIABLE}={manifest}"
        ))
        .arg("-o")
        .arg(&module);
    run(&mut build)?;
    fs::read(&module).with_context(|| format!("cannot read {}", module.display()))
}

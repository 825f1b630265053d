//! Build script. Adds the commit and the version of the Rust compiler to the binary.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=DUNLIN_COMMIT");
    println!("cargo::rerun-if-env-changed=DUNLIN_COMMIT_DATE");
    let (commit, date) = commit();
    // Version text, such as `0.2.0 (5baadb12ac2c 2026-12-24)`.
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if commit != UNKNOWN {
        version += &format!(" ({})", format!("{commit} {date}").trim_end());
    }
    println!("cargo::rustc-env=DUNLIN_COMMIT={commit}");
    println!("cargo::rustc-env=DUNLIN_VERSION={version}");
    let rustc = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into());
    // Output of the compiler, such as `rustc 1.100.1 (20ddd0171 2026-11-25)`.
    let version = output_of(Command::new(rustc).arg("--version"));
    let version = version.split(' ').nth(1).unwrap_or(UNKNOWN);
    println!("cargo::rustc-env=DUNLIN_RUST={version}");
}

const UNKNOWN: &str = "unknown";

/// Returns the commit and its date. Builds without a Git repository set both in environment
/// variables. Other debug builds omit them, because otherwise the crate would be compiled again
/// after each commit.
fn commit() -> (String, String) {
    if let Ok(commit) = std::env::var("DUNLIN_COMMIT") {
        let date = std::env::var("DUNLIN_COMMIT_DATE").unwrap_or_default();
        return (commit, date);
    }
    let git = |arguments: &[&str]| output_of(Command::new("git").args(arguments));
    let is_release = std::env::var("PROFILE").as_deref() == Ok("release");
    // Source code that was unpacked within another repository does not belong to the commit of that
    // repository.
    if !is_release || git(&["ls-files", "build.rs"]).is_empty() {
        return (UNKNOWN.into(), String::new());
    }
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    if !moves.is_empty() {
        println!("cargo::rerun-if-changed={moves}");
    }
    let commit = git(&["log", "-1", "--abbrev=12", "--format=%h %cs"]);
    match commit.split_once(' ') {
        Some((commit, date)) => (commit.into(), date.into()),
        None => (UNKNOWN.into(), String::new()),
    }
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().map(|output| output.stdout);
    let text = String::from_utf8(output.unwrap_or_default());
    text.unwrap_or_default().trim().to_owned()
}

//! Release artefacts: a Debian package and a container image, built from the binary under test. The
//! broker is also started in the root file system of the image. Static binaries and binaries for
//! other processors are not covered, because building them takes ten minutes each.

use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::{Program, binary};

#[test]
fn release_builds_packages_and_a_working_image() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.github/release/make");
    let mut make = Command::new(script);
    make.arg(directory.path())
        .args(["--binary", binary()])
        // Skips the compression of the Debian package, which takes minutes for a debug binary.
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    let output = Program::start(&mut make).succeed().join("\n");
    let started = "image started successfully";
    assert!(output.contains(started), "{output}");
    let image = format!("dunlin-{VERSION}-image");
    for file in [".deb", &image, "SHA256SUMS", "compose.yaml"] {
        assert!(output.contains(file), "{output}");
    }
    let mut files = std::fs::read_dir(directory.path()).expect("temporary directory");
    let package = files.find_map(|file| {
        let path = file.expect("write file").path();
        (path.extension()? == "deb").then_some(path)
    });
    let mut contents = Command::new("dpkg-deb");
    let contents = contents
        .arg("--contents")
        .arg(package.expect("Debian package"));
    let contents = Program::start(contents).succeed().join("\n");
    for file in [
        "dunlin.service",
        "dunlin.socket",
        "dunlin.1.gz",
        "broker/docs/concepts/guarantees.md",
        "acl-pattern.wasm",
    ] {
        assert!(contents.contains(file), "{contents}");
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The topmost version in the changelog, released or not, must be the version from `Cargo.toml`.
#[test]
fn changelog_starts_with_current_version() {
    let text = include_str!("../../CHANGELOG.md");
    let mut sections = text.lines().filter_map(|line| line.strip_prefix("## "));
    let newest = sections.find(|title| title.starts_with(|first: char| first.is_ascii_digit()));
    let number = newest.and_then(|title| title.split([',', ' ']).next());
    assert_eq!(number, Some(VERSION));
}

/// Artefact names such as `dunlin_0.2.0_amd64.deb` in Markdown and YAML files, the Helm chart and
/// lock files must contain the version from `Cargo.toml`.
#[test]
fn all_files_contain_current_version() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut files = Vec::new();
    add_files(&root, &mut files);
    let mut count = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).expect("UTF-8 text");
        let versions = match file.file_name().and_then(|name| name.to_str()) {
            Some("Cargo.lock") => lock_file_versions(&text),
            Some("Chart.yaml") => chart_versions(&text),
            _ => artefact_versions(&text),
        };
        for version in versions {
            assert_eq!(version, VERSION, "{}", file.display());
            count += 1;
        }
    }
    assert!(count > 10, "only {count} versions found");
}

fn add_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).expect("temporary directory") {
        let entry = entry.expect("directory entry");
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_str().expect("UTF-8 name");
        let kind = entry.file_type().expect("file type");
        let is_built = [".git", "target", "dist", "node_modules"].contains(&name);
        if kind.is_dir() && !is_built {
            add_files(&path, files);
        } else if kind.is_file()
            && [".md", ".yaml", ".lock"]
                .iter()
                .any(|end| name.ends_with(end))
        {
            files.push(path);
        }
    }
}

/// Returns the versions of Dunlin's packages in a `Cargo.lock`, except fuzz targets.
fn lock_file_versions(text: &str) -> Vec<&str> {
    let packages = text.split("[[package]]\n").skip(1);
    let ours = packages.filter_map(|package| {
        let mut lines = package.lines();
        let name = lines.next()?.strip_prefix("name = \"")?;
        let version = lines.next()?.strip_prefix("version = \"")?;
        let is_ours = name.starts_with("dunlin") && !name.ends_with("-fuzz\"");
        is_ours.then(|| version.trim_end_matches('"'))
    });
    ours.collect()
}

/// Returns the versions in the text of a Helm chart's `Chart.yaml`.
fn chart_versions(text: &str) -> Vec<&str> {
    let lines = text.lines().filter_map(|line| line.split_once(": "));
    let versions = lines.filter(|(key, _)| ["version", "appVersion"].contains(key));
    versions.map(|(_, value)| value.trim_matches('"')).collect()
}

/// Returns versions in names such as `dunlin_0.2.0_amd64.deb`, `dunlin-0.2.0-image` and
/// `dunlin:0.2.0`.
fn artefact_versions(text: &str) -> Vec<&str> {
    let behind = text.split("dunlin").skip(1);
    let numbers = behind.filter_map(|rest| {
        let rest = rest.strip_prefix(['_', '-', ':'])?;
        let end = rest.find(|it: char| !it.is_ascii_digit() && it != '.');
        Some(&rest[..end.unwrap_or(rest.len())])
    });
    let is_version = |number: &&str| {
        let parts = number.split('.').filter(|part| !part.is_empty());
        parts.count() == 3
    };
    numbers.filter(is_version).collect()
}

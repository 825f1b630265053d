//! The README of each folder of crates lists these crates and what they may use.
//!
//! A sentence with "may use" applies to all crates of the folder, and one that starts with "`NAME` may also use" to one of
//! them. Both name folders from the root of the repository. Crates of one folder may use each other, and tests anything.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Crate of the workspace. Paths start at the root of the repository.
pub struct Package {
    pub folder: PathBuf,
    /// Folders of the crates of the workspace that it depends on.
    uses: BTreeSet<PathBuf>,
    /// Names of its other dependencies.
    libraries: BTreeSet<String>,
}

/// Permission to use the crates in a folder.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Permission {
    /// Name of the only crate that has the permission.
    only_for: Option<String>,
    folder: PathBuf,
}

pub fn packages() -> Vec<Package> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("Cargo");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("metadata");
    let root = metadata["workspace_root"].as_str().expect("a path");
    let relative = |path: &str| {
        Path::new(path)
            .strip_prefix(root)
            .expect("in the workspace")
            .to_owned()
    };
    let package = |package: &Value| {
        let manifest = relative(package["manifest_path"].as_str().expect("a path"));
        let mut uses = BTreeSet::new();
        let mut libraries = BTreeSet::new();
        let dependencies = package["dependencies"].as_array().expect("a list");
        for dependency in dependencies.iter().filter(|entry| entry["kind"] != "dev") {
            match dependency["path"].as_str() {
                Some(path) => uses.insert(relative(path)),
                None => libraries.insert(dependency["name"].as_str().expect("a name").to_owned()),
            };
        }
        let folder = manifest.parent().expect("a folder").to_owned();
        Package {
            folder,
            uses,
            libraries,
        }
    };
    let packages = metadata["packages"].as_array().expect("a list");
    packages.iter().map(package).collect()
}

/// Returns the differences between a README and the crates in its folder.
fn violations(readme: &str, members: &[&Package]) -> Vec<String> {
    let permissions = permissions(readme);
    let mut unused: BTreeSet<&Permission> = permissions.iter().collect();
    let mut found = Vec::new();
    for member in members {
        let name = member.folder.file_name().expect("a name").to_string_lossy();
        if !readme.contains(&format!("\n| [`{name}`]({name}/src) |")) {
            found.push(format!("{name} is not in the table"));
        }
        let is_outside = |used: &&PathBuf| used.parent() != member.folder.parent();
        for used in member.uses.iter().filter(is_outside) {
            let permission = permissions.iter().find(|permission| {
                let is_for_member = permission
                    .only_for
                    .as_deref()
                    .is_none_or(|only| only == name);
                is_for_member && used.starts_with(&permission.folder)
            });
            match permission {
                Some(permission) => _ = unused.remove(permission),
                None => found.push(format!("{name} may not use {}", used.display())),
            }
        }
    }
    let unused = unused.iter().map(|permission| permission.folder.display());
    found.extend(unused.map(|folder| format!("the permission for {folder} is unused")));
    found
}

fn permissions(readme: &str) -> Vec<Permission> {
    let text = readme.replace('\n', " ");
    let mut permissions = Vec::new();
    for sentence in text.split(". ") {
        let (only_for, folders) =
            if let Some((name, folders)) = sentence.split_once(" may also use ") {
                (name.rsplit('`').nth(1), folders)
            } else if let Some((_, folders)) = sentence.split_once(" may use ") {
                (None, folders)
            } else {
                continue;
            };
        let folders = folders.split('`').skip(1).step_by(2);
        permissions.extend(folders.map(|folder| Permission {
            only_for: only_for.map(str::to_owned),
            folder: folder.into(),
        }));
    }
    permissions
}

#[test]
fn each_folder_lists_its_crates_and_what_they_use() {
    let packages = packages();
    let mut groups: BTreeMap<&Path, Vec<&Package>> = BTreeMap::new();
    for package in &packages {
        let group = package.folder.parent().expect("a folder");
        if ["broker", "cluster", "plugins"]
            .iter()
            .any(|top| group.starts_with(top))
        {
            groups.entry(group).or_default().push(package);
        }
    }
    assert!(groups.len() >= 10, "only {:?} found", groups.keys());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut report = String::new();
    for (group, members) in groups {
        let file = group.join("README.md");
        let readme = std::fs::read_to_string(root.join(&file)).unwrap_or_default();
        for violation in violations(&readme, &members) {
            report += &format!("\n{}: {violation}", file.display());
        }
    }
    assert!(report.is_empty(), "{report}");
}

#[test]
fn large_libraries_stay_in_one_crate() {
    let packages = packages();
    for (library, folder) in [("raft", "cluster/node"), ("wasmtime", "plugins/host")] {
        let users = packages
            .iter()
            .filter(|package| package.libraries.contains(library));
        let users = Vec::from_iter(users.map(|package| package.folder.as_path()));
        assert_eq!(users, [Path::new(folder)], "{library}");
    }
}

#[test]
fn planted_violations_are_found() {
    let readme = "They may use `low` and\n`spare`.\n\n`a` may also use `high/x`.\n\n| [`a`](a/src) | Listed |\n";
    let package = |folder: &str| Package {
        folder: folder.into(),
        uses: ["low/y", "high/x", "group/c"].map(PathBuf::from).into(),
        libraries: BTreeSet::new(),
    };
    assert_eq!(
        violations(readme, &[&package("group/a"), &package("group/b")]),
        [
            "b is not in the table",
            "b may not use high/x",
            "the permission for spare is unused"
        ]
    );
}

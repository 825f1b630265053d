//! The folders of crates stand on each other, on the floors that `broker/README.md` gives them.
//!
//! A crate may use those in its own folder and on lower floors, and its tests may use any. The README of each folder
//! lists its crates.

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

/// Returns the folder whose floor a crate is on.
fn group(package: &Path) -> &Path {
    let parent = package.parent().expect("a folder");
    if parent.as_os_str().is_empty() {
        package
    } else {
        parent
    }
}

/// Reads the rows "| FLOOR | [`FOLDER`]" of a table.
fn floors(readme: &str) -> BTreeMap<&Path, u8> {
    let rows = readme.lines().filter_map(|line| {
        let (floor, rest) = line.strip_prefix("| ")?.split_once(" | [`")?;
        let (folder, _) = rest.split_once('`')?;
        Some((Path::new(folder), floor.parse().ok()?))
    });
    rows.collect()
}

fn violations(floors: &BTreeMap<&Path, u8>, package: &Package) -> Vec<String> {
    let name = package.folder.display();
    let own_group = group(&package.folder);
    let Some(own_floor) = floors.get(own_group) else {
        return vec![format!("{name} is on no floor")];
    };
    let is_allowed = |used: &Path| {
        let is_lower = floors
            .get(group(used))
            .is_some_and(|floor| floor < own_floor);
        is_lower || group(used) == own_group
    };
    let forbidden = package.uses.iter().filter(|used| !is_allowed(used));
    forbidden
        .map(|used| format!("{name} may not use {}", used.display()))
        .collect()
}

/// Returns all crates except the benchmarks, which are no part of the program.
fn product() -> Vec<Package> {
    let mut packages = packages();
    packages.retain(|package| !package.folder.starts_with("benches"));
    assert!(packages.len() >= 70, "only {} crates", packages.len());
    packages
}

fn readme(folder: &Path) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    std::fs::read_to_string(root.join(folder).join("README.md")).expect("a README")
}

#[test]
fn no_crate_uses_a_higher_floor() {
    let readme = readme(Path::new("broker"));
    let floors = floors(&readme);
    let packages = product();
    let found = packages
        .iter()
        .flat_map(|package| violations(&floors, package));
    assert_eq!(Vec::from_iter(found), [""; 0]);
}

#[test]
fn plugins_use_nothing_of_the_broker() {
    let is_for_guests = |folder: &Path| {
        ["plugins/builtin", "plugins/lib", "sdk"]
            .iter()
            .any(|guests| folder.starts_with(guests))
    };
    for package in product() {
        if is_for_guests(&package.folder) {
            let uses = &package.uses;
            let name = package.folder.display();
            assert!(
                uses.iter().all(|used| is_for_guests(used)),
                "{name}: {uses:?}"
            );
        }
    }
}

#[test]
fn each_folder_lists_its_crates() {
    for package in product() {
        let group = group(&package.folder);
        if group != package.folder {
            let name = package.folder.file_name().expect("a name").display();
            let row = format!("\n| [`{name}`]({name}/src) |");
            assert!(readme(group).contains(&row), "{}: {name}", group.display());
        }
    }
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
    let readme =
        "| 3 | [`high`](a) |\n| 2 | [`own`](b) |\n| 2 | [`beside`](c) |\n| 1 | [`low`](d) |\n";
    let floors = floors(readme);
    let package = |folder: &str| Package {
        folder: folder.into(),
        uses: ["low", "own/b", "beside/c", "high/d", "new/e"]
            .map(PathBuf::from)
            .into(),
        libraries: BTreeSet::new(),
    };
    assert_eq!(
        violations(&floors, &package("own/a")),
        [
            "own/a may not use beside/c",
            "own/a may not use high/d",
            "own/a may not use new/e"
        ]
    );
    assert_eq!(
        violations(&floors, &package("new/a")),
        ["new/a is on no floor"]
    );
}

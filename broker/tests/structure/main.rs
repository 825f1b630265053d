//! Rules for the structure of the source code: crates use only those on lower floors, the files of a crate never
//! import each other in a cycle, and some names stay in their own files.

mod groups;
mod imports;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use imports::Imports;
use source::Crate;

/// Reads all crates of the workspace.
fn crates() -> Vec<Crate> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let crates: Vec<Crate> = groups::packages()
        .iter()
        .map(|package| root.join(&package.folder))
        .flat_map(|folder| ["src/lib.rs", "src/main.rs"].map(|file| folder.join(file)))
        .filter(|file| file.exists())
        .map(|file| Crate::read(&root, &file))
        .collect();
    assert!(crates.len() >= 20, "only {} crates found", crates.len());
    crates
}

/// Returns the groups of files that reach each other through imports.
fn cycles(imports: &Imports) -> Vec<BTreeSet<&str>> {
    let reachable: BTreeMap<&str, BTreeSet<&str>> = imports
        .files
        .keys()
        .map(|file| {
            let mut reached = BTreeSet::new();
            let mut pending = vec![file.as_str()];
            while let Some(next) = pending.pop() {
                for target in imports.files.get(next).into_iter().flat_map(BTreeMap::keys) {
                    if reached.insert(target.as_str()) {
                        pending.push(target);
                    }
                }
            }
            (file.as_str(), reached)
        })
        .collect();
    let mut cycles: Vec<BTreeSet<&str>> = reachable
        .iter()
        .filter(|(file, reached)| reached.contains(*file))
        .map(|(file, reached)| {
            reached
                .iter()
                .copied()
                .filter(|other| reachable.get(other).is_some_and(|back| back.contains(file)))
                .collect()
        })
        .collect();
    cycles.sort();
    cycles.dedup();
    cycles
}

/// One test checks all rules, because parsing takes most of the time and each test has its own process.
#[test]
fn the_workspace_follows_the_rules() {
    let crates = crates();
    let imports: Vec<Imports> = crates.iter().map(Imports::of).collect();
    files_do_not_import_each_other_in_a_cycle(&imports);
    one_file_uses_the_unbuffered_api_of_rustls(&crates);
    only_their_own_files_and_one_entry_point_name_bursts(&crates);
    a_single_broker_uses_unix_interfaces_only_through_one_crate(&crates);
}

fn files_do_not_import_each_other_in_a_cycle(crates: &[Imports]) {
    let mut report = String::new();
    for imports in crates {
        for cycle in cycles(imports) {
            report += &format!("\n{} files import each other:\n", cycle.len());
            for file in &cycle {
                for (target, names) in &imports.files[*file] {
                    if cycle.contains(target.as_str()) {
                        let names: Vec<&str> = names.iter().map(String::as_str).collect();
                        report += &format!("  {file} -> {target}: {}\n", names.join(", "));
                    }
                }
            }
        }
    }
    assert!(
        report.is_empty(),
        "move the shared part into a file below both:\n{report}"
    );
}

/// Returns the source files whose code contains any of these texts.
fn files_with(crates: &[Crate], texts: &[&str]) -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let has_text = |file: &String| {
        let source = std::fs::read_to_string(root.join(file)).expect("a file");
        let mut code = source
            .lines()
            .filter(|it| !it.trim_start().starts_with("//"));
        code.any(|line| texts.iter().any(|text| line.contains(text)))
    };
    let modules = crates.iter().flat_map(|source| &source.modules);
    modules
        .map(|module| module.file.clone())
        .filter(has_text)
        .collect()
}

fn one_file_uses_the_unbuffered_api_of_rustls(crates: &[Crate]) {
    assert_eq!(
        Vec::from_iter(files_with(crates, &["unbuffered::", "Unbuffered"])),
        ["broker/mqtt/net/src/tls/records.rs"]
    );
}

fn only_their_own_files_and_one_entry_point_name_bursts(crates: &[Crate]) {
    let mut files = files_with(crates, &["Burst<", "Burst::", ".burst()"]);
    files.retain(|it| !it.ends_with("/burst.rs"));
    assert_eq!(
        Vec::from_iter(files),
        ["broker/routing/router/src/publish/dispatch.rs"]
    );
}

/// `.ci/run` doesn't compile for macOS and Windows, so this finds the most common way to break them.
fn a_single_broker_uses_unix_interfaces_only_through_one_crate(crates: &[Crate]) {
    const ALLOWED: [&str; 8] = [
        "broker/assembly/cluster-runtime/src/enabled/",
        "broker/base/os/",
        "broker/tools/cli/src/commands/import/install/",
        "broker/tools/load/",
        "broker/base/log/src/mapped_tail.rs",
        "broker/tests/testkit/",
        "benches/",
        "cluster/",
    ];
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let interfaces = [
        "os::unix::",
        "os::fd",
        "rustix::",
        "libc::",
        "::unix::",
        "UnixStream",
    ];
    let mut files = files_with(crates, &interfaces);
    files.retain(|file| {
        let source = std::fs::read_to_string(root.join(file)).expect("a file");
        let product = source
            .split("#[cfg(test)]\nmod tests")
            .next()
            .expect("a first part");
        !ALLOWED.iter().any(|start| file.starts_with(start))
            && !file.ends_with("tests.rs")
            && interfaces.iter().any(|name| product.contains(name))
    });
    assert!(files.is_empty(), "use `dunlin-os` in {files:?}");
}

#[test]
fn a_planted_cycle_is_found() {
    let source = Crate::from_text(&[
        ("lib.rs", "mod a; mod b; pub use a::One; pub struct Root;"),
        ("a.rs", "use crate::b; pub struct One(b::Two);"),
        (
            "b.rs",
            "pub struct Two; fn f() { println!(\"{}\", crate::One::NAME); }",
        ),
    ]);
    let imports = Imports::of(&source);
    let expected: BTreeSet<&str> = ["a.rs", "b.rs"].into();
    assert_eq!(cycles(&imports), [expected]);
}

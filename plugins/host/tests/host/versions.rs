//! Tests that components built against every version of the plugin API still work.
//!
//! `fixtures/acl-c-0.1.0.wasm` was built from `sdk/examples/c` before the world `bridge-plugin`
//! existed.

use std::{collections::BTreeSet, fs};

use dunlin_auth::{Authorizer, Decision};
use serde_json::json;

use crate::common::{TestHost, as_acl, bob, publish, wit_directory};

fn component(version: &str) -> Vec<u8> {
    let file = format!(
        "{}/tests/fixtures/acl-c-{version}.wasm",
        env!("CARGO_MANIFEST_DIR")
    );
    fs::read(&file).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn versions() -> BTreeSet<String> {
    let directory = wit_directory();
    let folders = directory.parent().expect("a parent directory");
    let entries = fs::read_dir(folders).expect("it is there");
    let entries = entries.map(|entry| entry.expect("readable"));
    let folders = entries.filter(|entry| entry.path().is_dir());
    let names = folders.map(|entry| entry.file_name());
    names.filter_map(|name| name.into_string().ok()).collect()
}

#[test]
fn components_of_all_versions_work() {
    let test_host = TestHost::new();
    for version in versions() {
        let mut settings = test_host.settings(&component(&version));
        settings.config = json!({"prefix": "private/"});
        let plugin = test_host.host.load("c", &settings).expect("it loads");
        assert_eq!(plugin.manifest().name, "acl-c");
        let ask = |topic| as_acl(&plugin).authorize(&bob(), &publish(topic)).decision;
        assert_eq!(ask("private/key"), Decision::Deny, "{version}");
        assert_eq!(ask("public"), Decision::Next, "{version}");
    }
}

#[test]
fn unknown_versions_are_rejected() {
    let test_host = TestHost::new();
    for (version, later) in [("0.1.0", "0.2.0"), ("0.1.0", "1.1.0")] {
        // The new version number has the same length as the old one, so the component stays
        // well-formed.
        let built = component(version);
        let at = |bytes: &[u8]| bytes == format!("@{version}").as_bytes();
        let starts = built.windows(version.len() + 1).enumerate();
        let starts: Vec<usize> = starts
            .filter(|(_, bytes)| at(bytes))
            .map(|(at, _)| at)
            .collect();
        assert!(!starts.is_empty());
        let mut renamed = built.clone();
        for start in starts {
            renamed[start + 1..][..later.len()].copy_from_slice(later.as_bytes());
        }
        let error = test_host
            .load_error(&test_host.settings(&renamed))
            .to_string();
        assert!(error.contains(&format!("@{later}")), "{error}");
        for known in versions() {
            assert!(
                error.contains(&format!("supports dunlin:plugin {known}")),
                "{error}"
            );
        }
    }
    // In this component, only the imports have an unsupported version of the plugin API.
    let imports = r#"(component (import "dunlin:plugin/log@0.2.0" (instance))
        (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i))
        (export "dunlin:plugin/plugin@0.1.0" (instance $i)))"#;
    let imports = wat::parse_str(imports).expect("valid text");
    let error = test_host
        .load_error(&test_host.settings(&imports))
        .to_string();
    let expected = "dunlin:plugin/log@0.2.0, but this broker supports dunlin:plugin 0.1.0";
    assert!(error.contains(expected), "{error}");
}

//! Tests the command `dunlin plugin`.

use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::binary;

use crate::dist;

pub fn dunlin(arguments: &[&str], directory: &Path) -> (bool, String) {
    let output = Command::new(binary())
        .args(arguments)
        .current_dir(directory)
        .output();
    let output = output.expect("a process");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

pub fn guest(name: &str) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    root.join("../../plugins/builtin").join(name)
}

#[test]
fn included_plugins_pass_their_recorded_cases() {
    for name in [
        "acl-pattern",
        "auth-http",
        "auth-postgres",
        "auth-redis",
        "auth-scram",
        "bridge-map",
        "filter-json",
        "filter-schema",
        "influx",
        "kafka",
        "postgres",
        "sparkplug",
    ] {
        let component = dist(name);
        let arguments = ["plugin", "test", component.to_str().expect("a path")];
        let arguments = [&arguments[..], &["cases.jsonl", "--config", "config.json"]].concat();
        let (good, text) = dunlin(&arguments, &guest(name));
        assert!(good && text.contains("all as expected"), "{name}: {text}");
        let (good, text) = dunlin(&["plugin", "check", arguments[2]], &guest(name));
        assert!(
            good && text.contains("dunlin:plugin@0.1.0"),
            "{name}: {text}"
        );
    }
}

#[test]
fn the_cases_decide_whether_rules_are_tested_as_filter_or_map() {
    let component = dist("rules");
    for cases in ["cases.jsonl", "map-cases.jsonl"] {
        let arguments = [
            "plugin",
            "test",
            component.to_str().expect("a path"),
            cases,
            "--config",
            "config.json",
        ];
        let (good, text) = dunlin(&arguments, &guest("rules"));
        assert!(good && text.contains("all as expected"), "{cases}: {text}");
    }
}

#[test]
fn cases_with_other_results_are_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let case = r#"{"authorize": {"client": {"client_id": "c"}, "questions": [{"action": "publish", "topic": "t"}]}, "expect": [{"effect": "allow"}]}"#;
    std::fs::write(directory.path().join("cases"), case).expect("a file");
    std::fs::write(directory.path().join("config"), r#"{"rules": []}"#).expect("a file");
    let component = dist("acl-pattern");
    let arguments = [
        "plugin",
        "test",
        component.to_str().expect("a path"),
        "cases",
    ];
    let arguments = [&arguments[..], &["--config", "config"]].concat();
    let (good, text) = dunlin(&arguments, directory.path());
    assert!(!good && text.contains("1 of 1 cases failed"), "{text}");
    assert!(text.contains(r#"expected [{"effect":"allow"}]"#), "{text}");
    assert!(text.contains(r#"got      [{"effect":""#), "{text}");
}

#[test]
fn files_without_a_component_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("x.wasm"), b"\0asm\x01\0\0\0").expect("a file");
    std::fs::write(directory.path().join("y.wasm"), "hello").expect("a file");
    for file in ["x.wasm", "y.wasm", "absent.wasm"] {
        let (good, text) = dunlin(&["plugin", "check", file], directory.path());
        assert!(!good && text.contains(file), "{file}: {text}");
    }
}

#[test]
fn new_creates_a_plugin_that_uses_the_local_sdk() {
    let directory = tempfile::tempdir().expect("a directory");
    let (good, text) = dunlin(&["plugin", "new", "acl", "my-acl"], directory.path());
    assert!(good && text.contains("cargo test"), "{text}");
    assert!(directory.path().join("my-acl/sdk/src/lib.rs").is_file());
    let ignored = std::fs::read_to_string(directory.path().join("my-acl/.gitignore"));
    assert!(
        ignored
            .expect("a file")
            .lines()
            .any(|line| line == "/target")
    );
    let (good, text) = dunlin(&["plugin", "new", "acl", "My_Acl"], directory.path());
    assert!(!good && text.contains("lowercase letters"), "{text}");
}

#[test]
fn new_creates_a_connector() {
    let directory = tempfile::tempdir().expect("a directory");
    let (good, text) = dunlin(&["plugin", "new", "connector", "lines"], directory.path());
    assert!(good, "{text}");
    let source = std::fs::read_to_string(directory.path().join("lines/src/lib.rs"));
    assert!(source.expect("a file").contains("connector!("));
}

#[test]
fn check_shows_the_world_and_grants_of_a_connector() {
    let component = dist("postgres");
    let arguments = ["plugin", "check", component.to_str().expect("a path")];
    let (good, text) = dunlin(&arguments, &guest("postgres"));
    assert!(good && text.contains("connector-plugin"), "{text}");
    let grants = text.lines().find(|line| line.starts_with("grants"));
    assert!(grants.is_some_and(|line| line.contains("tcp")), "{text}");
}

#[test]
fn settings_of_a_connector_have_the_keys_of_its_table() {
    let directory = tempfile::tempdir().expect("a directory");
    let (component, settings) = (dist("influx"), directory.path().join("settings.toml"));
    let test = |keys: &str| {
        std::fs::write(&settings, keys).expect("a file");
        let paths = [&component, &settings].map(|path| path.to_str().expect("a path"));
        let arguments = [
            "plugin",
            "test",
            paths[0],
            "cases.jsonl",
            "--config",
            "config.json",
            "--settings",
            paths[1],
        ];
        dunlin(&arguments, &guest("influx"))
    };
    let (good, text) = test("topics = ['#']\ngrants.http = ['http://server.invalid']");
    assert!(good && text.contains("all as expected"), "{text}");
    let (good, text) = test("topics = ['#']");
    assert!(!good && text.contains("needs the grant http"), "{text}");
}

#[test]
fn check_hides_only_the_secrets_of_plugins() {
    let directory = tempfile::tempdir().expect("a directory");
    let filter = r#"config.rules = [{ topics = ["t"], redact = [{ at = "/owner", hash = "hunter2 hunter2 hunter2" }] }]"#;
    let toml = crate::acl(crate::RULES) + &crate::plugin("filter-json", filter);
    std::fs::write(directory.path().join("d.toml"), toml).expect("a file");
    let mut check = Command::new(binary());
    let output = check
        .args(["check", "--config", "d.toml"])
        .current_dir(&directory)
        .output();
    let output = String::from_utf8(output.expect("it runs").stdout).expect("text");
    for shown in [
        r#"topic = "devices/%c/#""#,
        r#"access = "read""#,
        r#"at = "/owner""#,
        r#"hash = "(secret)""#,
    ] {
        assert!(output.contains(shown), "{shown}: {output}");
    }
}

#[test]
fn the_schemas_of_included_plugins_mark_their_secrets() {
    fn check(key: &str, schema: &serde_json::Value) {
        let is_secret = ["password", "secret", "token", "hash", "_key"]
            .iter()
            .any(|end| key.ends_with(end));
        assert!(!is_secret || schema["writeOnly"] == true, "{key}: {schema}");
        for (key, inner) in schema.as_object().into_iter().flatten() {
            check(key, inner);
        }
    }
    let plugins = std::fs::read_dir(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../plugins/builtin"
    ))
    .expect("a directory");
    let schemas = plugins.filter_map(|it| std::fs::read(it.ok()?.path().join("schema.json")).ok());
    let schemas: Vec<serde_json::Value> = schemas
        .map(|it| serde_json::from_slice(&it).expect("JSON"))
        .collect();
    assert!(schemas.len() >= 9);
    schemas.iter().for_each(|schema| check("", schema));
}

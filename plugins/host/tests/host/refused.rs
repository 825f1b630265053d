//! Tests of components that cannot be loaded, and of the error messages.

use dunlin_plugins::inspect;
use proptest::prelude::*;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::common::{Guest, TestHost, acl_answer, componentize};

fn valid_guest() -> Guest {
    Guest::acl(&acl_answer(0, 0, None))
}

fn assert_rejected(component: &[u8], expected: &str) {
    let test_host = TestHost::new();
    let error = test_host
        .load_error(&test_host.settings(component))
        .to_string();
    assert!(error.contains(expected), "{error}");
    assert!(error.starts_with("plugin fixture: "), "{error}");
}

#[test]
fn files_that_are_not_components() {
    assert_rejected(b"", "not a WebAssembly component");
    assert_rejected(b"#!/bin/sh\n", "not a WebAssembly component");
    let core = wat::parse_str(valid_guest().core()).expect("valid text");
    assert_rejected(&core, "core module");
    let engine = wasmtime::Engine::default();
    let compiled = engine.precompile_component(&valid_guest().component());
    assert_rejected(&compiled.expect("it compiles"), "compiled machine code");
}

#[test]
fn components_that_are_not_plugins() {
    let component = |text: &str| wat::parse_str(text).expect("valid text");
    assert_rejected(&component("(component)"), "none of the interfaces");
    assert_rejected(
        &component(
            r#"(component (import "wasi:http/outgoing-handler@0.2.0" (instance))
                 (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i))
                 (export "dunlin:plugin/plugin@0.1.0" (instance $i)))"#,
        ),
        "imports wasi:http/outgoing-handler@0.2.0, but plugins may only import",
    );
    assert_rejected(
        &component(r#"(component (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i)))"#),
        "plugin/plugin@0.1.0",
    );
    // This component exports the right interfaces, but their functions are missing.
    assert_rejected(
        &component(
            r#"(component (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i))
                 (export "dunlin:plugin/plugin@0.1.0" (instance $i)))"#,
        ),
        "describe",
    );
    assert_rejected(
        &component(
            r#"(component (import "dunlin:plugin/http@0.1.0" (instance))
                 (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i))
                 (export "dunlin:plugin/plugin@0.1.0" (instance $i)))"#,
        ),
        "imports http",
    );
    assert_rejected(
        &component(
            r#"(component (import "dunlin:plugin/log@0.1.0" (instance
                   (export "write" (func (param "line" string)))))
                 (instance $i) (export "dunlin:plugin/acl@0.1.0" (instance $i))
                 (export "dunlin:plugin/plugin@0.1.0" (instance $i)))"#,
        ),
        "an import doesn't match the world acl-plugin",
    );
}

#[test]
fn exports_with_the_wrong_type() {
    let text = r#"(component
        (core module $m
          (memory (export "m") 1)
          (func (export "describe") (result i32) i32.const 0)
          (func (export "configure") (param i32 i32) (result i32) i32.const 0)
          (func (export "authorize") (result i32) i32.const 0)
          (func (export "realloc") (param i32 i32 i32 i32) (result i32) i32.const 0))
        (core instance $i (instantiate $m))
        (alias core export $i "m" (core memory $memory))
        (func $describe (result string) (canon lift (core func $i "describe")
          (memory $memory)))
        (func $configure (param "config" string) (result (result (error string)))
          (canon lift (core func $i "configure") (memory $memory)
            (realloc (core func $i "realloc"))))
        (func $authorize (result u32) (canon lift (core func $i "authorize")))
        (instance $plugin (export "describe" (func $describe))
          (export "configure" (func $configure)))
        (instance $acl (export "authorize" (func $authorize)))
        (export "dunlin:plugin/plugin@0.1.0" (instance $plugin))
        (export "dunlin:plugin/acl@0.1.0" (instance $acl)))"#;
    let component = wat::parse_str(text).expect("valid text");
    assert_rejected(
        &component,
        "a function of the interface acl has the wrong type",
    );
}

#[test]
fn the_configured_hash_must_match() {
    let test_host = TestHost::new();
    let component = valid_guest().component();
    let mut settings = test_host.settings(&component);
    settings.sha256 = Some(Sha256::digest(&component).into());
    test_host.host.load("fixture", &settings).expect("it fits");
    settings.sha256 = Some([0; 32]);
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("requires 0000"), "{error}");
}

#[test]
fn grants_and_configuration_are_checked() {
    let test_host = TestHost::new();
    let random = r#"(import "dunlin:plugin/random@0.1.0" "bytes" (func $random (param i32 i32)))"#;
    let use_it = format!(
        "(call $random (i32.const 1) (i32.const 80)) {}",
        acl_answer(0, 0, None)
    );
    let silent = Guest::acl(&use_it).with_imports(random);
    let mut settings = test_host.settings(&silent.component());
    settings.grants.random = true;
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("ask the author to add it"), "{error}");

    let asking = silent.with_manifest(r#","grants":["random"]"#);
    let mut settings = test_host.settings(&asking.component());
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("set grants.random = true"), "{error}");
    settings.grants.random = true;
    test_host.host.load("fixture", &settings).expect("granted");

    settings.config = json!({"a": 1});
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("the plugin has no configuration"), "{error}");
    let schema = r#","schema":{"type":"object","properties":{"a":{"type":"integer"}}}"#;
    let with_schema = valid_guest().with_manifest(schema);
    let mut settings = test_host.settings(&with_schema.component());
    settings.config = json!({"a": "x"});
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("config.a: "), "{error}");
    settings.config = json!({"a": 1});
    test_host.host.load("fixture", &settings).expect("it fits");
}

#[test]
fn plugins_may_reject_their_configuration() {
    let refuse = "(i32.store8 (i32.const 32) (i32.const 1))
                  (i32.store (i32.const 36) (i32.const 1024))
                  (i32.store (i32.const 40) (i32.const 7))
                  (i32.const 32)";
    let guest = valid_guest().with_configure(refuse);
    assert_rejected(
        &guest.component(),
        r#"configuration rejected by the plugin: {"name""#,
    );
}

#[test]
fn invalid_manifests_are_rejected() {
    assert_rejected(
        &valid_guest().with_manifest(r#","more":1"#).component(),
        "more",
    );
    assert_rejected(
        &valid_guest()
            .with_manifest(r#","topics":["a"]"#)
            .component(),
        "topics",
    );
}

#[test]
fn describe_may_only_import_the_log() {
    let import = r#"(import "dunlin:plugin/clock@0.1.0" "wall-ms" (func $now (result i64)))"#;
    let guest = valid_guest().with_imports(import);
    let core = guest.core().replace(
        r#"describe") (result i32)"#,
        r#"describe") (result i32) (drop (call $now))"#,
    );
    let module = wat::parse_str(core).expect("valid text");
    assert_rejected(
        &componentize("acl-plugin", module),
        "may only use the import",
    );
}

#[test]
fn inspection_reports_imports_and_manifest() {
    let test_host = TestHost::new();
    let random = r#"(import "dunlin:plugin/random@0.1.0" "bytes" (func $random (param i32 i32)))"#;
    let component = valid_guest().with_imports(random).component();
    let found = inspect(&test_host.host, &component).expect("a plugin");
    assert_eq!(found.class.world(), "acl-plugin");
    assert!(found.imports.contains(&"random".to_owned()));
    assert_eq!(found.required_grants.len(), 1);
    assert_eq!(found.manifest.name, "fixture");
    assert_eq!(found.bytes, component.len());
    let error = inspect(&test_host.host, b"\0asm").expect_err("no plugin");
    assert!(
        error.to_string().contains("not a WebAssembly component"),
        "{error}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn random_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..256)) {
        let test_host = SHARED.with(|test_host| test_host.clone());
        prop_assert!(inspect(&test_host, &bytes).is_err());
        let component = [&b"\0asm\x0d\0\x01\0"[..], &bytes].concat();
        prop_assert!(inspect(&test_host, &component).is_err());
    }

    #[test]
    fn damaged_components_do_not_panic(at in 0.0..1.0_f64, flip in 1_u8..) {
        let test_host = SHARED.with(|test_host| test_host.clone());
        let mut component = valid_guest().component();
        let at = (component.len() as f64 * at) as usize;
        component[at] ^= flip;
        // Only checks that nothing panics. A flipped bit may be harmless, for example in a debug
        // name.
        let _ = inspect(&test_host, &component);
    }
}

#[test]
fn truncated_components_are_rejected() {
    /// Custom sections at the end contain debug information, so a plugin can work without them.
    const CUSTOM_SECTION: u8 = 0;
    let test_host = SHARED.with(|test_host| test_host.clone());
    let component = valid_guest().component();
    for at in 0..component.len() {
        let assert_rejected = inspect(&test_host, &component[..at]).is_err();
        assert!(
            assert_rejected || component[at] == CUSTOM_SECTION,
            "cut at {at}"
        );
    }
}

thread_local! {
    static SHARED: dunlin_plugins::Host = TestHost::new().host;
}

//! Tests of the host: code cache, test cases and reloading.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
};

use dunlin_auth::{Authorizer, Decision};
use dunlin_plugins::{
    Host, HostSettings, Limits, Plugin, PluginClass, PluginSettings, parse_cases, replay,
};
use parking_lot::RwLock;
use wit_component::{IndexType, dummy_module};
use wit_parser::{ManglingAndAbi, Resolve};

use crate::common::{
    Guest, RecordingBroker, TestHost, acl_answer, as_acl, bob, componentize, componentize_with,
    publish,
};

#[test]
fn compiled_code_is_cached() {
    let directory = tempfile::tempdir().expect("a directory");
    let cache = directory.path().join("compiled");
    let path = directory.path().join("plugin.wasm");
    let component = Guest::acl(&acl_answer(0, 0, None)).component();
    fs::write(&path, component).expect("writable");
    let load = || {
        let host = Host::new(HostSettings {
            code_cache: Some(cache.clone()),
            broker: Arc::new(RecordingBroker::default()),
        });
        let plugin = host
            .expect("a host")
            .load("fixture", &PluginSettings::new(&path))
            .expect("it loads");
        let answer = as_acl(&plugin).authorize(&bob(), &publish("a"));
        assert_eq!(answer.decision, Decision::Allow);
        plugin.status().was_compiled
    };
    assert_eq!([load(), load(), load()], [true, false, false]);

    let file = fs::read_dir(&cache).expect("a directory").next();
    let file = file.expect("a file").expect("readable").path();
    fs::write(&file, "damaged").expect("writable");
    assert_eq!([load(), load()], [true, false]);
}

#[test]
fn the_code_of_a_running_plugin_stays_in_the_cache() {
    let directory = tempfile::tempdir().expect("a directory");
    let cache = directory.path().join("compiled");
    let host = || TestHost::with_code_cache(Some(cache.clone()));
    let guest = Guest::acl(&acl_answer(0, 0, None));
    let _running = host().load(&guest);
    for number in 0..100 {
        fs::write(cache.join(format!("{number}.tmp")), "").expect("writable");
    }
    // Another host stores a component, which deletes the oldest files.
    host().load(&Guest::acl(&acl_answer(1, 0, None)));
    assert!(fs::read_dir(&cache).expect("a directory").count() < 100);
    assert!(!host().load(&guest).status().was_compiled);
}

#[test]
fn the_manifest_raises_the_memory_limit_unless_it_is_configured() {
    let test_host = TestHost::new();
    // Each instance starts with 20 MiB.
    let settings_with = |manifest: &str| {
        let guest = Guest::acl(&acl_answer(0, 0, None)).with_manifest(manifest);
        let core = guest.core().replace(r#""memory") 2)"#, r#""memory") 320)"#);
        let module = wat::parse_str(core).expect("valid text");
        test_host.settings(&componentize("acl-plugin", module))
    };
    let error = test_host.load_error(&settings_with("")).to_string();
    assert!(error.contains("limits.memory (16777216 bytes)"), "{error}");

    let mut settings = settings_with(r#","limits":{"memory_bytes":33554432,"deadline_ms":5}"#);
    let plugin = test_host.host.load("fixture", &settings).expect("it loads");
    assert_eq!(plugin.status().memory_bytes, 20 << 20);
    assert_eq!(plugin.manifest().limits.deadline_ms, Some(5));
    settings.limits.memory_bytes = Some(16 << 20);
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("limits.memory (16777216 bytes)"), "{error}");

    let mut settings = settings_with(r#","limits":{"memory_bytes":134217728}"#);
    let error = test_host.load_error(&settings).to_string();
    assert!(
        error.contains(r#"set limits.memory = "128 MiB""#),
        "{error}"
    );
    settings.limits.memory_bytes = Some(128 << 20);
    test_host.host.load("fixture", &settings).expect("it loads");
}

#[test]
fn all_worlds_are_supported() {
    let test_host = TestHost::new();
    let mut resolve = Resolve::default();
    let (package, _) = resolve
        .push_dir(crate::common::wit_directory())
        .expect("valid");
    for &class in PluginClass::ALL {
        let world = resolve
            .select_world(&[package], Some(class.world()))
            .expect("a world");
        // This component contains every import and export of the world, but all functions trap. So
        // linking succeeds and `describe` fails.
        let module = dummy_module(&resolve, world, ManglingAndAbi::Standard32, IndexType::I32);
        let component = componentize(class.world(), module);
        let error = test_host
            .load_error(&test_host.settings(&component))
            .to_string();
        assert!(error.contains("`describe` failed: trap"), "{error}");
    }
}

#[test]
fn unknown_exports_are_ignored() {
    let test_host = TestHost::new();
    let core = Guest::acl(&acl_answer(1, 0, None)).core();
    let core = core.replacen("(memory ", r#"(func (export "init")) (memory "#, 1);
    let module = wat::parse_str(core).expect("valid text");
    let world = "include dunlin:plugin/acl-plugin@0.1.0; export init: func();";
    let component = componentize_with(world, module);
    let exported = component.windows(4).any(|name| name == b"init");
    assert!(exported, "it is in the component");
    let plugin = test_host
        .host
        .load("fixture", &test_host.settings(&component));
    let plugin = plugin.expect("it loads");
    let answer = as_acl(&plugin).authorize(&bob(), &publish("a"));
    assert_eq!(answer.decision, Decision::Deny);
}

#[test]
fn plugins_can_be_replaced_during_calls() {
    const RELOADS: u64 = 60;
    let test_host = TestHost::new();
    let allow = test_host.settings(&Guest::acl(&acl_answer(0, 0, None)).component());
    let deny = Guest::acl(&acl_answer(1, 0, None)).component();
    let deny_path = test_host.directory.path().join("deny.wasm");
    fs::write(&deny_path, deny).expect("writable");
    let deny = PluginSettings::new(deny_path);
    let load = |settings| test_host.host.load("fixture", settings).expect("it loads");

    let current = RwLock::new(load(&allow));
    let (done, asked) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    let plugin = current.read().clone();
                    let decision = as_acl(&plugin).authorize(&bob(), &publish("a")).decision;
                    assert!(
                        matches!(decision, Decision::Allow | Decision::Deny),
                        "{:?}",
                        plugin.status().faults
                    );
                    asked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for n in 0..RELOADS {
            let settings = if n % 2 == 0 { &deny } else { &allow };
            let next = load(settings);
            *current.write() = next;
        }
        // Ensures that enough plugin calls have overlapped with the reloads.
        while asked.load(Ordering::Relaxed) < 100 {
            thread::yield_now();
        }
        done.store(true, Ordering::Relaxed);
    });
    let plugin = current.into_inner();
    assert_eq!(
        as_acl(&plugin).authorize(&bob(), &publish("a")).decision,
        Decision::Allow
    );
}

#[test]
fn instances_are_reused_and_limited() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&Guest::acl(&acl_answer(0, 0, None)));
    let acl = as_acl(&plugin);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..200 {
                    acl.authorize(&bob(), &publish("a"));
                }
            });
        }
    });
    let status = plugin.status();
    let unanswered: u64 = status.faults.iter().map(|(_, count)| count).sum();
    assert_eq!(status.calls + unanswered, 8 * 200);
    assert!((1..=Limits::for_class(PluginClass::Acl).instances).contains(&status.instances));
    assert_eq!(status.memory_bytes, status.instances * (2 << 16));
}

/// Returns a plugin that allows topics that start with `a`.
fn allows_a() -> Guest {
    Guest::acl(&format!(
        "(local.set $i (i32.load8_u (i32.load (i32.add (local.get 12) (i32.const 4)))))
         {}
         (i32.store8 (i32.const 96) (i32.ne (local.get $i) (i32.const 97)))",
        acl_answer(0, 500, None)
    ))
}

const CASES: &str = r#"
{"name": "a", "authorize": {"client": {"client_id": "c"}, "questions": [{"action": "publish", "topic": "a/b"}]}, "expect": [{"effect": "allow", "ttl_ms": 500}]}
{"name": "b", "authorize": {"client": {"client_id": "c"}, "questions": [{"action": "subscribe", "topic": "b/#", "qos": 1}]}, "expect": [{"effect": "deny"}]}
"#;

#[test]
fn test_cases_are_run() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&allows_a());
    for case in parse_cases(CASES).expect("valid") {
        let replayed = replay(&plugin, &case).expect("of its class");
        assert!(replayed.passed, "{}: {}", case.name, replayed.actual);
        assert_eq!(replayed.actual[0]["scope"], serde_json::Value::Null);
        assert_eq!(replayed.peak_memory_bytes, 2 << 16);
        assert!(!replayed.elapsed.is_zero());
    }
    assert_eq!(plugin.status().calls, 0, "nothing is counted");

    let wrong = CASES.replace("deny", "allow");
    let cases = parse_cases(&wrong).expect("valid");
    assert!(!replay(&plugin, &cases[1]).expect("of its class").passed);
    let other = r#"{"publish": {"client": {"client_id": "c"}, "message": {"topic": "a"}}, "expect": "pass"}"#;
    let cases = parse_cases(other).expect("valid");
    let error = replay(&plugin, &cases[0])
        .expect_err("another class")
        .to_string();
    assert!(error.contains("acl-plugin"), "{error}");
}

#[test]
fn plugins_that_fail_their_test_cases_are_not_loaded() {
    let test_host = TestHost::new();
    let mut settings = test_host.settings(&allows_a().component());
    let path = test_host.directory.path().join("cases.jsonl");
    fs::write(&path, CASES).expect("writable");
    settings.cases = Some(path.clone());
    test_host
        .host
        .load("fixture", &settings)
        .expect("it passes");
    fs::write(&path, CASES.replace("deny", "allow")).expect("writable");
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("test case b failed: expected"), "{error}");
    let trapping = Guest::acl("unreachable").component();
    fs::write(&settings.path, trapping).expect("writable");
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains(r#""fault":"trap""#), "{error}");
}

#[test]
fn case_files_are_read_as_editors_save_them() {
    let test_host = TestHost::new();
    let mut settings = test_host.settings(&allows_a().component());
    let path = test_host.directory.path().join("cases.jsonl");
    settings.cases = Some(path.clone());
    // Only the last case fails, so its name in the error shows that the whole file was read.
    let failing = CASES.replace("deny", "allow");
    for line_break in ["\n", "\r\n", "\r", "\n\n"] {
        let text = failing.replace('\n', line_break);
        let marked = format!("\u{FEFF}{text}");
        let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [
            text.into_bytes(),
            marked.into_bytes(),
            little_endian,
            big_endian,
        ] {
            fs::write(&path, bytes).expect("writable");
            let error = test_host.load_error(&settings).to_string();
            assert!(error.contains("test case b failed"), "{error}");
        }
    }
    fs::write(&path, b"\n// K\xFCche").expect("writable");
    let error = test_host.load_error(&settings).to_string();
    assert!(
        error.contains("cases.jsonl: line 2 is not UTF-8"),
        "{error}"
    );
}

/// Returns a plugin that sends an HTTP request. It answers `next` if the status is 200, and denies
/// access otherwise.
fn asks_http() -> Guest {
    let ok = "(i32.eq (i32.load16_u (i32.const 804)) (i32.const 200))";
    let guest = Guest::auth(
        &format!(
            "(call $send (i32.const 600) (i32.const 3) (i32.const 603) (i32.const 9)
               (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 100)
               (i32.const 800))
             (i32.store8 (i32.const 64) (i32.const 1))
             (i32.store8 (i32.const 68) (i32.const 0))
             (if (i32.and (i32.eqz (i32.load8_u (i32.const 800))) {ok}) (then
               (i32.store8 (i32.const 64) (i32.const 2))))
             (i32.const 64)"
        ),
        "unreachable",
    );
    Guest {
        body: guest.body.clone() + r#"(data (i32.const 600) "GEThttp://a/")"#,
        ..guest
    }
    .with_imports(
        r#"(import "dunlin:plugin/http@0.1.0" "send"
             (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))"#,
    )
    .with_manifest(r#","grants":["http"]"#)
}

#[test]
fn test_cases_replace_http_responses() {
    let test_host = TestHost::new();
    let mut settings = test_host.settings(&asks_http().component());
    let error = test_host.load_error(&settings).to_string();
    assert!(error.contains("grants.http"), "{error}");
    settings.grants.http.push("http://localhost".into());
    let plugin = test_host.host.load("fixture", &settings).expect("it loads");
    assert!(matches!(plugin, Plugin::Auth(_)));
    let cases = r#"
        {"authenticate": {"client_id": "c"}, "http": [{"status": 200, "body": "{}"}], "expect": "next"}
        {"authenticate": {"client_id": "c"}, "http": [{"status": 403}], "expect": {"denied": "bad-credentials"}}
        {"authenticate": {"client_id": "c"}, "expect": {"denied": "bad-credentials"}}"#;
    for case in parse_cases(cases).expect("valid") {
        let replayed = replay(&plugin, &case).expect("of its class");
        assert!(replayed.passed, "{}: {}", case.name, replayed.actual);
    }
}

//! Tests of plugins that import WASI.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use dunlin_auth::{Authenticator, AuthenticatorOutcome, Authorizer, ConnectRequest, Decision};
use dunlin_plugins::{FaultKind, Plugin, inspect, parse_cases, replay};

use crate::{
    common::{Guest, TestHost, acl_answer, as_acl, bob, componentize_with, fault_count, publish},
    log_recorder::{self, lines_of},
};

const IMPORTS: &str = r#"
    (import "wasi:cli/environment@0.2.0" "get-environment" (func $variables (param i32)))
    (import "wasi:cli/environment@0.2.0" "get-arguments" (func $arguments (param i32)))
    (import "wasi:cli/exit@0.2.0" "exit" (func $exit (param i32)))
    (import "wasi:cli/stdout@0.2.0" "get-stdout" (func $stdout (result i32)))
    (import "wasi:cli/stderr@0.2.0" "get-stderr" (func $stderr (result i32)))
    (import "wasi:io/streams@0.2.6" "[method]output-stream.blocking-write-and-flush"
      (func $write (param i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.6" "[resource-drop]output-stream" (func $close (param i32)))
    (import "wasi:io/poll@0.2.6" "[method]pollable.block" (func $block (param i32)))
    (import "wasi:io/poll@0.2.6" "poll" (func $poll (param i32 i32 i32)))
    (import "wasi:clocks/monotonic-clock@0.2.12" "now" (func $now (result i64)))
    (import "wasi:clocks/monotonic-clock@0.2.12" "subscribe-duration" (func $timer (param i64) (result i32)))
    (import "wasi:clocks/wall-clock@0.2.12" "now" (func $date (param i32)))
    (import "wasi:clocks/timezone@0.2.12" "utc-offset" (func $zone (param i64 i32) (result i32)))
    (import "wasi:random/random@0.2.3" "get-random-bytes" (func $random_bytes (param i64 i32)))
    (import "wasi:random/random@0.2.3" "get-random-u64" (func $random (result i64)))
    (import "wasi:filesystem/preopens@0.2.6" "get-directories" (func $directories (param i32)))
    (import "wasi:filesystem/types@0.2.6" "[method]descriptor.is-same-object" (func (param i32 i32) (result i32)))
    (import "wasi:sockets/instance-network@0.2.9" "instance-network" (func $network (result i32)))
    (import "wasi:sockets/ip-name-lookup@0.2.9" "resolve-addresses" (func $resolve (param i32 i32 i32 i32)))
    (import "wasi:sockets/tcp-create-socket@0.2.9" "create-tcp-socket" (func $socket (param i32 i32)))"#;

/// `$print` writes bytes from address 600 to a stream, and drops the stream. Imports return their
/// results at address 800.
const HELPERS: &str = r#"
    (data (i32.const 600) "one\r\n\ntwo\1b!")
    (func $print (param $stream i32) (param $length i32)
      (call $write (local.get $stream) (i32.const 600) (local.get $length) (i32.const 800))
      (call $close (local.get $stream)))"#;

const NEXT: &str = "(i32.store8 (i32.const 64) (i32.const 2)) (i32.const 64)";

const CASE: &str = r#"{"authorize": {"client": {"client_id": "c"}, "questions": [{"action": "publish", "topic": "a"}]}, "expect": []}"#;

fn component(guest: Guest) -> Vec<u8> {
    let mut guest = guest.with_imports(IMPORTS);
    guest.body += HELPERS;
    let world = format!(
        "include dunlin:plugin/{}@0.1.0; include example:wasi/imports;",
        guest.world
    );
    componentize_with(&world, wat::parse_str(guest.core()).expect("valid text"))
}

/// Loads a plugin under a name that no other test uses, so that its log lines can be told apart.
fn load(name: &str, guest: Guest) -> Plugin {
    log_recorder::start();
    let test_host = TestHost::new();
    // Leaves an unoptimized host enough time for its functions.
    let deadline = (guest.world == "acl-plugin").then_some(Duration::from_millis(200));
    let mut settings = test_host.settings(&component(guest));
    settings.limits.deadline = deadline;
    test_host.host.load(name, &settings).expect("it loads")
}

/// Returns an ACL plugin that runs some code, and then allows the request.
fn running(code: &str) -> Guest {
    Guest::acl(&format!("{code} {}", acl_answer(0, 0, None)))
}

fn ask(plugin: &Plugin) -> Decision {
    as_acl(plugin).authorize(&bob(), &publish("a")).decision
}

/// Asserts that a condition in WebAssembly text holds after some code.
#[track_caller]
fn assert_holds(code: &str, condition: &str) {
    let code = format!("{code} (if (i32.eqz {condition}) (then unreachable))");
    assert_eq!(ask(&load("holds", running(&code))), Decision::Allow);
}

/// Asserts that some code fails a test case with a fault whose message contains `expected`.
#[track_caller]
fn assert_fault(code: &str, expected: &str) {
    let cases = parse_cases(CASE).expect("valid");
    let replayed = replay(&load("fault", running(code)), &cases[0]).expect("of its class");
    let message = replayed.actual["what"].as_str().expect("a fault");
    assert!(message.contains(expected), "{message}");
}

fn sleep(milliseconds: u64) -> String {
    let nanoseconds = milliseconds * 1_000_000;
    format!("(call $block (call $timer (i64.const {nanoseconds})))")
}

/// Returns the outcome and the duration of a login with a plugin that sleeps.
async fn log_in_after_sleep(milliseconds: u64) -> (AuthenticatorOutcome, Duration) {
    let guest = Guest::auth(&format!("{} {NEXT}", sleep(milliseconds)), NEXT);
    let Plugin::Auth(plugin) = load("sleep", guest) else {
        panic!("an auth plugin");
    };
    let request = ConnectRequest::default();
    let started = Instant::now();
    let outcome = plugin.authenticate(&request).await;
    (outcome, started.elapsed())
}

#[test]
fn wasi_needs_no_grant() {
    let found = inspect(&TestHost::new().host, &component(running(""))).expect("a plugin");
    let wasi = found.imports.iter().filter(|name| *name == "wasi");
    assert_eq!(wasi.count(), 1);
    assert!(found.required_grants.is_empty());
}

#[test]
fn output_is_logged_line_by_line() {
    let code = "(call $print (call $stdout) (i32.const 2))
                (call $print (call $stdout) (i32.const 11))
                (call $print (call $stderr) (i32.const 5))";
    assert_eq!(ask(&load("lines", running(code))), Decision::Allow);
    assert_eq!(lines_of("lines"), ["INFO onone", "WARN one", "INFO two !"]);
}

#[test]
fn long_lines_are_truncated() {
    let write = "(call $print (call $stdout) (i32.const 400))";
    let fill = "(memory.fill (i32.const 600) (i32.const 120) (i32.const 400))";
    let code = format!("{fill} {write}").repeat(11);
    assert_eq!(ask(&load("long", running(&code))), Decision::Allow);
    assert_eq!(lines_of("long"), [format!("INFO {}", "x".repeat(4_096))]);
}

#[test]
fn wasi_works_while_a_plugin_starts() {
    let configure = "(call $print (call $stderr) (i32.const 3)) (i32.const 32)";
    let mut guest = running("").with_configure(configure);
    guest.body += r#"(func (export "_initialize")
        (drop (call $now)) (drop (call $random)) (call $print (call $stdout) (i32.const 2)))"#;
    load("start", guest);
    // The first line comes from the instance for `describe`.
    assert_eq!(lines_of("start"), ["INFO on", "INFO on", "WARN one"]);
}

#[test]
fn the_last_output_of_a_failed_call_is_reported() {
    let code = "(call $print (call $stderr) (i32.const 3)) (call $exit (i32.const 1))";
    let plugin = load("panic", running(code));
    assert_eq!(ask(&plugin), Decision::Unavailable);
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 1);
    assert_eq!(lines_of("panic"), ["WARN one"]);
    assert_fault(code, "exited instead of answering");
    assert_fault(code, "standard error: one");
}

#[test]
fn a_flood_of_output_is_dropped_and_stopped() {
    let code = "(loop $on (call $print (call $stdout) (i32.const 5)) (br $on))";
    let plugin = load("flood", running(code));
    let started = Instant::now();
    assert_eq!(ask(&plugin), Decision::Unavailable);
    let permitted = 100 * (started.elapsed().as_secs() as usize + 1);
    assert_eq!(fault_count(&plugin, FaultKind::Deadline), 1);
    assert!((100..=permitted).contains(&lines_of("flood").len()));
    assert!(plugin.status().log_lines_dropped > 0);
}

#[test]
fn resources_and_arguments_are_limited() {
    assert_fault("(loop $on (drop (call $stdout)) (br $on))", "1,024 streams");
    assert_fault(
        "(call $print (call $stdout) (i32.const 4097))",
        "4,096 bytes",
    );
    assert_fault(
        "(call $random_bytes (i64.const 65537) (i32.const 800))",
        "65,536 random bytes",
    );
    assert_fault(
        "(call $poll (i32.const 700) (i32.const 0) (i32.const 800))",
        "1 to 1,024 pollables",
    );
}

#[test]
fn inline_plugins_cannot_sleep() {
    assert_fault(&sleep(60_000), "only auth plugins and connectors may sleep");
    // Of an hour and a millisecond, the second timer is ready.
    assert_holds(
        "(i32.store (i32.const 700) (call $timer (i64.const 3600000000000)))
         (i32.store (i32.const 704) (call $timer (i64.const 1000000)))
         (call $poll (i32.const 700) (i32.const 2) (i32.const 800))",
        "(i32.and (i32.eq (i32.load (i32.const 804)) (i32.const 1))
                  (i32.eq (i32.load (i32.load (i32.const 800))) (i32.const 1)))",
    );
}

#[tokio::test]
async fn auth_plugins_sleep_within_their_deadline() {
    let (outcome, took) = log_in_after_sleep(30).await;
    assert!(matches!(outcome, AuthenticatorOutcome::Next));
    assert!(took >= Duration::from_millis(30), "{took:?}");
    let (outcome, _) = log_in_after_sleep(60_000).await;
    let AuthenticatorOutcome::Denied(denial) = outcome else {
        panic!("the login is denied");
    };
    let denial = format!("{denial:?}");
    assert!(denial.contains("sleep beyond its time limit"), "{denial}");
}

#[test]
fn clocks_return_the_current_time() {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let seconds = since_1970.expect("after 1970").as_secs();
    assert_holds(
        "(call $date (i32.const 800))",
        &format!(
            "(i64.lt_u (i64.sub (i64.load (i32.const 800)) (i64.const {seconds})) (i64.const 600))"
        ),
    );
    // The loop only ends if the monotonic clock advances.
    assert_holds(
        "(i64.store (i32.const 800) (call $now))
         (loop $on (br_if $on (i64.eq (call $now) (i64.load (i32.const 800)))))",
        "(i64.gt_u (call $now) (i64.load (i32.const 800)))",
    );
}

#[test]
fn random_numbers_differ() {
    assert_holds("", "(i64.ne (call $random) (call $random))");
    assert_holds(
        "(call $random_bytes (i64.const 16) (i32.const 800))",
        "(i64.ne (i64.load (i32.load (i32.const 800))) (i64.load offset=8 (i32.load (i32.const 800))))",
    );
}

#[test]
fn there_are_no_variables_arguments_or_directories() {
    for list in ["$variables", "$arguments", "$directories"] {
        assert_holds(
            &format!("(i32.store (i32.const 804) (i32.const 1)) (call {list} (i32.const 800))"),
            "(i32.eqz (i32.load (i32.const 804)))",
        );
    }
}

#[test]
fn sockets_and_name_lookups_are_denied() {
    // Both the case `error` and the code `access-denied` have the number 1.
    let is_denied = "(i32.and (i32.eq (i32.load8_u (i32.const 800)) (i32.const 1))
                              (i32.eq (i32.load8_u (i32.const 804)) (i32.const 1)))";
    assert_holds("(call $socket (i32.const 0) (i32.const 800))", is_denied);
    assert_holds(
        "(call $resolve (call $network) (i32.const 600) (i32.const 3) (i32.const 800))",
        is_denied,
    );
}

#[test]
fn other_functions_fail_the_call() {
    assert_fault(
        "(drop (call $zone (i64.const 0) (i32.const 0)))",
        "called utc-offset of wasi:clocks/timezone@0.2.12, which is not available",
    );
}

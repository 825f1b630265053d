//! Tests of auth plugins.

use std::{
    sync::Arc,
    task::{Context, Waker},
    time::{Duration, Instant},
};

use bytes::Bytes;
use dunlin_auth::{
    Authenticator, AuthenticatorOutcome, ConnectRequest, Denial, EnhancedAuthentication, Permission,
};
use dunlin_plugins::{AuthPlugin, BreakerState, FaultKind, LimitSettings, Plugin};

use crate::common::{Guest, TestHost, fault_count};

const NEXT: &str = "(i32.store8 (i32.const 64) (i32.const 2)) (i32.const 64)";
const LOOP: &str = "(loop $on (br $on)) unreachable";

fn connect() -> ConnectRequest {
    ConnectRequest {
        client_id: "pump".into(),
        username: Some("bob".into()),
        password: Some(Bytes::from_static(b"secret")),
        ..Default::default()
    }
}

fn connect_with_method(method: &str) -> ConnectRequest {
    ConnectRequest {
        authentication: Some(EnhancedAuthentication {
            method: method.into(),
            data: Bytes::new(),
        }),
        ..connect()
    }
}

fn as_auth(plugin: &Plugin) -> Arc<AuthPlugin> {
    match plugin {
        Plugin::Auth(plugin) => Arc::clone(plugin),
        _ => panic!("an auth plugin"),
    }
}

fn is_unavailable(outcome: &AuthenticatorOutcome) -> bool {
    matches!(
        outcome,
        AuthenticatorOutcome::Denied(Denial::Unavailable(_))
    )
}

/// Returns a plugin that grants access with the claimed user name, the attribute `role=boss`, an
/// expiry of 60 s and the rule `read-write home/%u/#`.
fn grant_guest() -> Guest {
    let strings = r#"(data (i32.const 600) "rolebosshome/%u/#")"#;
    let guest = Guest::auth(
        "(i32.store8 (i32.const 64) (i32.const 0))
         (i32.store8 (i32.const 68) (i32.load8_u (i32.add (local.get $asked) (i32.const 8))))
         (i32.store (i32.const 72) (i32.load (i32.add (local.get $asked) (i32.const 12))))
         (i32.store (i32.const 76) (i32.load (i32.add (local.get $asked) (i32.const 16))))
         (i32.store (i32.const 80) (i32.const 200))
         (i32.store (i32.const 84) (i32.const 1))
         (i32.store (i32.const 200) (i32.const 600))
         (i32.store (i32.const 204) (i32.const 4))
         (i32.store (i32.const 208) (i32.const 604))
         (i32.store (i32.const 212) (i32.const 4))
         (i32.store8 (i32.const 88) (i32.const 1))
         (i32.store (i32.const 92) (i32.const 60))
         (i32.store8 (i32.const 96) (i32.const 1))
         (i32.store (i32.const 100) (i32.const 220))
         (i32.store (i32.const 104) (i32.const 1))
         (i32.store8 (i32.const 220) (i32.const 3))
         (i32.store (i32.const 224) (i32.const 608))
         (i32.store (i32.const 228) (i32.const 9))
         (i32.store (i32.const 108) (i32.const 0))
         (i32.store (i32.const 112) (i32.const 0))
         (i32.const 64)",
        NEXT,
    );
    Guest {
        body: guest.body.clone() + strings,
        ..guest
    }
}

/// Returns a plugin that answers `continue` until its state has two bytes, and then grants access
/// without a user name. Each state consists of the previous state and the first byte of the
/// client's data.
fn continue_guest() -> Guest {
    let ask = |state: &str, length: &str| {
        format!(
            "(i32.store8 (i32.const 64) (i32.const 3))
             (i32.store (i32.const 68) (i32.const 600))
             (i32.store (i32.const 72) (i32.const 4))
             (i32.store (i32.const 76) {state})
             (i32.store (i32.const 80) {length})
             (i32.const 64)"
        )
    };
    let zero = "(i32.const 0)";
    let length = "(i32.load (i32.add (local.get $asked) (i32.const 108)))";
    let resume = format!(
        "(if (result i32) (i32.ge_u {length} (i32.const 2))
           (then
             (i32.store8 (i32.const 64) (i32.const 0)) (i32.store8 (i32.const 68) (i32.const 0))
             (i32.store (i32.const 80) (i32.const 0)) (i32.store (i32.const 84) (i32.const 0))
             (i32.store8 (i32.const 88) (i32.const 0))
             (i32.store8 (i32.const 96) (i32.const 0))
             (i32.store (i32.const 108)
               (i32.load (i32.add (local.get $asked) (i32.const 104))))
             (i32.store (i32.const 112) {length})
             (i32.const 64))
           (else
             (i32.store8 (i32.const 700)
               (i32.load8_u (i32.load (i32.add (local.get $asked) (i32.const 112)))))
             (if (i32.eq {length} (i32.const 1)) (then
               (i32.store8 (i32.const 701) (i32.load8_u (i32.const 700)))
               (i32.store8 (i32.const 700)
                 (i32.load8_u (i32.load (i32.add (local.get $asked) (i32.const 104)))))))
             {}))",
        ask(
            "(i32.const 700)",
            &format!("(i32.add {length} (i32.const 1))")
        )
    );
    let guest = Guest::auth(&ask(zero, zero), &resume);
    Guest {
        body: guest.body.clone() + r#"(data (i32.const 600) "more")"#,
        ..guest
    }
}

#[tokio::test]
async fn grants_are_converted() {
    let test_host = TestHost::new();
    let plugin = test_host.auth(&grant_guest());
    let AuthenticatorOutcome::Granted(grant) = plugin.authenticate(&connect()).await else {
        panic!("granted");
    };
    assert_eq!(grant.username.as_deref(), Some("bob"));
    assert_eq!(grant.attributes, [("role".into(), "boss".into())]);
    assert_eq!(grant.expires_in, Some(Duration::from_secs(60)));
    let rules = grant.rules.expect("rules");
    let rules: Vec<_> = rules.iter().collect();
    assert_eq!(rules, [(Permission::ReadWrite, "home/%u/#")]);
}

#[tokio::test]
async fn enhanced_authentication_has_several_steps() {
    let test_host = TestHost::new();
    let plugin = test_host.auth(&continue_guest());
    let request = connect_with_method("TEST");
    let mut outcome = plugin.authenticate(&request).await;
    for reply in ["x", "y"] {
        let AuthenticatorOutcome::Continue { data, state } = outcome else {
            panic!("asked back");
        };
        assert_eq!(data, "more");
        outcome = plugin.resume(&request, state, reply.into()).await;
    }
    let AuthenticatorOutcome::Continue { state, .. } = outcome else {
        panic!("asked back");
    };
    let AuthenticatorOutcome::Granted(grant) = plugin.resume(&request, state, "z".into()).await
    else {
        panic!("granted");
    };
    assert_eq!(grant.data.as_deref(), Some(&b"xy"[..]));
}

#[tokio::test]
async fn continue_requires_an_authentication_method() {
    let test_host = TestHost::new();
    let plugin = test_host.load(&continue_guest());
    let outcome = as_auth(&plugin).authenticate(&connect()).await;
    assert!(is_unavailable(&outcome));
    assert_eq!(fault_count(&plugin, FaultKind::InvalidAnswer), 1);
}

#[tokio::test]
async fn enhanced_authentication_ends_after_eight_steps() {
    let test_host = TestHost::new();
    let again = "(i32.store8 (i32.const 64) (i32.const 3))
                 (i32.store (i32.const 72) (i32.const 0))
                 (i32.store (i32.const 80) (i32.const 0)) (i32.const 64)";
    let plugin = test_host.load(&Guest::auth(again, again));
    let (auth, request) = (as_auth(&plugin), connect_with_method("TEST"));
    let mut outcome = auth.authenticate(&request).await;
    let mut steps = 0;
    while let AuthenticatorOutcome::Continue { state, .. } = outcome {
        steps += 1;
        outcome = auth.resume(&request, state, Bytes::new()).await;
    }
    assert_eq!(steps, 8);
    assert!(is_unavailable(&outcome));
    assert_eq!(fault_count(&plugin, FaultKind::InvalidAnswer), 1);
}

#[tokio::test]
async fn denials_are_not_faults() {
    let test_host = TestHost::new();
    for (denial, expected) in [
        (0, Denial::BadCredentials),
        (1, Denial::NotAuthorized),
        (2, Denial::BadMethod),
    ] {
        let deny = format!(
            "(i32.store8 (i32.const 64) (i32.const 1))
             (i32.store8 (i32.const 68) (i32.const {denial})) (i32.const 64)"
        );
        let plugin = test_host.load(&Guest::auth(&deny, NEXT));
        let outcome = as_auth(&plugin).authenticate(&connect()).await;
        assert!(matches!(outcome, AuthenticatorOutcome::Denied(denial) if denial == expected));
        assert_eq!(fault_count(&plugin, FaultKind::Trap), 0);
    }
    let plugin = test_host.auth(&Guest::auth(NEXT, NEXT));
    assert!(matches!(
        plugin.authenticate(&connect()).await,
        AuthenticatorOutcome::Next
    ));

    let plugin = test_host.load(&Guest::auth("unreachable", NEXT));
    for number in 0..7 {
        let mut request = connect();
        request.client_id = format!("client-{number}");
        let outcome = as_auth(&plugin).authenticate(&request).await;
        assert!(is_unavailable(&outcome));
    }
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 5);
    assert_eq!(plugin.status().breaker_state, BreakerState::Open);

    // All those clients had the same user name and address.
    let mut request = connect();
    request.username = Some("alice".into());
    as_auth(&plugin).authenticate(&request).await;
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 6);
}

/// Loads a plugin with one instance and a deadline of 200 ms.
fn load_with_short_deadline(test_host: &TestHost, guest: &Guest) -> Plugin {
    let mut settings = test_host.settings(&guest.component());
    settings.limits = LimitSettings {
        deadline: Some(Duration::from_millis(200)),
        instances: Some(1),
        ..Default::default()
    };
    test_host.host.load("slow", &settings).expect("it loads")
}

#[tokio::test]
async fn waiting_for_an_instance_has_a_deadline() {
    let test_host = TestHost::new();
    let plugin = load_with_short_deadline(&test_host, &Guest::auth(LOOP, NEXT));
    let auth = as_auth(&plugin);
    let request = connect();
    let (one, other) = tokio::join!(auth.authenticate(&request), auth.authenticate(&request));
    assert!(is_unavailable(&one) && is_unavailable(&other));
    // The faults are counted when the plugin has stopped, which may be after `authenticate` has
    // returned.
    let started = Instant::now();
    loop {
        let faults = plugin.status().faults;
        let count = |kind| faults.iter().find(|(k, _)| *k == kind).expect("listed").1;
        let deadlines = count(FaultKind::Deadline);
        if deadlines >= 1 && deadlines + count(FaultKind::Busy) == 2 {
            return;
        }
        assert!(started.elapsed() < Duration::from_secs(10), "{faults:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn cancelled_calls_release_their_permit() {
    let test_host = TestHost::new();
    // This plugin loops forever for the user name "loop", and returns `next` for all others.
    let plugin = load_with_short_deadline(
        &test_host,
        &Guest::auth(
            "(loop $on (br_if $on (i32.eq
                (i32.load (i32.load (i32.add (local.get $asked) (i32.const 12))))
                (i32.const 0x706f6f6c))))
             (i32.store8 (i32.const 64) (i32.const 2)) (i32.const 64)",
            NEXT,
        ),
    );
    let auth = as_auth(&plugin);
    let looping = ConnectRequest {
        username: Some("loop".into()),
        ..connect()
    };
    for _ in 0..3 {
        let mut left = auth.authenticate(&looping);
        let polled = left.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
        drop(left);
    }
    // The plugin has only one instance, which is busy until the deadline of the first call. Then
    // another client must get an answer.
    let other = ConnectRequest {
        username: Some("other".into()),
        ..connect()
    };
    let started = Instant::now();
    while !matches!(auth.authenticate(&other).await, AuthenticatorOutcome::Next) {
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "a permit is lost"
        );
    }
    assert_eq!(plugin.status().instances, 1);
}

#[tokio::test]
async fn imports_that_exceed_the_deadline_end_the_call() {
    let test_host = TestHost::new();
    // Argon2id with 64 MiB and 8 passes takes at least 100 ms, but the deadline is 20 ms.
    let digest = "A".repeat(43);
    let hash = format!("$argon2id$v=19$m=65536,t=8,p=1$c2FsdHNhbHRzYWx0${digest}");
    let length = hash.len();
    let guest = Guest::auth(
        &format!(
            "(call $verify (i32.const 600) (i32.const {length}) (i32.const 600) (i32.const 8)
               (i32.const 800))
             {NEXT}"
        ),
        NEXT,
    );
    let guest = Guest {
        body: guest.body.clone() + &format!(r#"(data (i32.const 600) "{hash}")"#),
        ..guest
    }
    .with_imports(
        r#"(import "dunlin:plugin/crypto@0.1.0" "verify-password"
             (func $verify (param i32 i32 i32 i32 i32)))"#,
    )
    .with_manifest(r#","grants":["crypto"]"#);
    let mut settings = test_host.settings(&guest.component());
    settings.grants.crypto = true;
    settings.limits.deadline = Some(Duration::from_millis(20));
    let plugin = test_host
        .host
        .load("blocking", &settings)
        .expect("it loads");
    let outcome = as_auth(&plugin).authenticate(&connect()).await;
    assert!(is_unavailable(&outcome));
    // The fault is counted when the hash has been computed, which may be after `authenticate` has
    // returned.
    let started = Instant::now();
    while fault_count(&plugin, FaultKind::Deadline) == 0 {
        assert!(started.elapsed() < Duration::from_secs(60), "it is counted");
        tokio::task::yield_now().await;
    }

    let honest = test_host.auth(&Guest::auth(NEXT, NEXT));
    assert!(matches!(
        honest.authenticate(&connect()).await,
        AuthenticatorOutcome::Next
    ));
}

//! Tests of the import `client-certificate`.

use std::sync::Arc;

use dunlin_auth::{
    Authenticator, AuthenticatorOutcome, Certificate, CertificateDetails, ConnectRequest,
};
use dunlin_plugins::{parse_cases, replay};

use crate::common::{Guest, TestHost};

const IMPORTS: &str = r#"
    (import "dunlin:plugin/client-certificate@0.1.0" "alternative-names" (func $names (param i32 i32)))
    (import "dunlin:plugin/client-certificate@0.1.0" "fingerprint" (func $fingerprint (param i32)))"#;

/// Grants access with the optional string at address 68 as user name.
const GRANT: &str = "(i32.store8 (i32.const 64) (i32.const 0)) (i32.const 64)";

/// Returns a plugin whose user name is the last alternative name of a type.
fn name_guest(name_type: u32) -> Guest {
    let body = format!(
        "(call $names (i32.const {name_type}) (i32.const 200))
         (local.set $i (i32.load (i32.const 204)))
         (i32.store8 (i32.const 68) (i32.ne (local.get $i) (i32.const 0)))
         (if (local.get $i) (then
           (memory.copy (i32.const 72)
             (i32.add (i32.load (i32.const 200)) (i32.mul (i32.sub (local.get $i) (i32.const 1)) (i32.const 8)))
             (i32.const 8))))
         {GRANT}"
    );
    Guest::auth(&body, &body).with_imports(IMPORTS)
}

fn request() -> ConnectRequest {
    let mut request = ConnectRequest::default();
    request.peer.certificate = Some(Certificate {
        common_name: None,
        subject: String::new(),
        details: Some(Arc::new(CertificateDetails {
            dns: vec!["first.example".into(), "second.example".into()],
            email: vec!["ada@example.org".into()],
            uri: vec!["spiffe://example.org/pump".into()],
            ip: vec!["192.0.2.7".into()],
            fingerprint: Some("0f".repeat(32)),
        })),
    });
    request
}

async fn user_name(plugin: &dyn Authenticator, request: &ConnectRequest) -> Option<String> {
    match plugin.authenticate(request).await {
        AuthenticatorOutcome::Granted(grant) => grant.username,
        _ => panic!("access is granted"),
    }
}

#[tokio::test]
async fn a_plugin_gets_the_certificate_of_the_current_request_only() {
    let test_host = TestHost::new();
    let fingerprint = format!("(call $fingerprint (i32.const 68)) {GRANT}");
    for (guest, expected) in [
        (name_guest(0), "second.example"),
        (name_guest(1), "ada@example.org"),
        (name_guest(2), "spiffe://example.org/pump"),
        (name_guest(3), "192.0.2.7"),
        (
            Guest::auth(&fingerprint, GRANT).with_imports(IMPORTS),
            &"0f".repeat(32),
        ),
    ] {
        let plugin = test_host.auth(&guest);
        assert_eq!(
            user_name(&*plugin, &request()).await.as_deref(),
            Some(expected)
        );
        assert_eq!(user_name(&*plugin, &ConnectRequest::default()).await, None);
    }
}

#[tokio::test]
async fn a_recheck_gets_the_certificate() {
    // Denies access with `bad-credentials` if there is a fingerprint, and answers `next` otherwise.
    let resume = "(call $fingerprint (i32.const 200))
                  (i32.store8 (i32.const 64) (i32.sub (i32.const 2) (i32.load8_u (i32.const 200))))
                  (i32.const 64)";
    let test_host = TestHost::new();
    let plugin = test_host.auth(&Guest::auth(GRANT, resume).with_imports(IMPORTS));
    assert!(plugin.has_removed_user(&request()).await);
    assert!(!plugin.has_removed_user(&ConnectRequest::default()).await);
}

#[test]
fn test_cases_provide_alternative_names() {
    let case = |fields| {
        let request =
            format!(r#"{{"client_id": "c", "certificate": {{"subject": "", {fields}}}}}"#);
        parse_cases(&format!(
            r#"{{"authenticate": {request}, "expect": {{"granted": {{"username": "urn:b"}}}}}}"#
        ))
    };
    let test_host = TestHost::new();
    let cases = case(r#""dns": ["a"], "uri": ["urn:b"]"#).expect("valid");
    let result = replay(&test_host.load(&name_guest(2)), &cases[0]).expect("an auth plugin");
    assert!(result.passed, "{}", result.actual);
    let error = case(r#""fingerprint": "0F:1E""#).expect_err("invalid");
    assert!(error.to_string().contains("64 lower-case"), "{error}");
}

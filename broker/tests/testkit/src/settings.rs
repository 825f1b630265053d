//! Commands for managed settings, and a login plugin to deploy.

use std::fs;
use std::process::Command;

use dunlin_codec::{Connect, ReasonCode, Version};

use crate::{Client, Daemon, Program, binary};

/// Keys for `dunlin plugin deploy` with which the plugin of [`write_login_plugin`] accepts [`log_in_with_plugin`].
pub const LOGIN_KEYS: &str = "grants.crypto=true config.key_set=main key_sets.main.secret=a-shared-secret-of-at-least-32-bytes";
const JWT: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEiLCJleHAiOjQxMDI0NDQ4MDB9.k9WMHVBcD6NOgCMJpklUQYXZ3iWDOsvM6xUHkXQ1Wsc";

/// Starts `dunlin` in the directory of a node, for its API. `line` is split at spaces.
pub fn run(node: &Daemon, line: &str) -> Program {
    let mut command = Command::new(binary());
    command
        .current_dir(node.file(""))
        .args(line.split(' '))
        .args(["--admin", &node.admin().to_string()]);
    Program::start(&mut command)
}

/// Runs a command that must succeed and print `expected`. Returns its output.
pub fn expect_output(node: &Daemon, line: &str, expected: &str) -> String {
    let output = run(node, line).succeed().join("\n");
    assert!(output.contains(expected), "{line}: {output}");
    output
}

/// Runs a command that must fail and print `expected`.
pub fn expect_error(node: &Daemon, line: &str, expected: &str) {
    let output = run(node, line).fail();
    assert!(output.contains(expected), "{line}: {output}");
}

/// Writes `auth.wasm` into the directory of a node. Each version has another digest.
pub fn write_login_plugin(node: &Daemon, version: u8) {
    let mut component = fs::read(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../plugins/dist/auth-jwt.wasm"
    ))
    .expect("a plugin");
    // A custom section of three bytes, named `v`.
    component.extend([0, 3, 1, b'v', version]);
    fs::write(node.file("auth.wasm"), component).expect("a file");
}

/// Connects with a token, and checks that the broker accepts it.
pub fn log_in_with_plugin(node: &Daemon, client_id: &str) -> Client {
    let (client, reason) = node.ask(&Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        username: Some("ada"),
        password: Some(JWT.as_bytes()),
        ..Connect::default()
    });
    assert_eq!(reason, ReasonCode::Success, "{client_id}");
    client
}

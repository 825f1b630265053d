//! Test cases that a plugin has passed once, and fails later. Here, their token expires, or its key is replaced.

use std::fs;

use dunlin_testkit::settings::{expect_error, expect_output};
use dunlin_testkit::{Daemon, LISTENER};
use rustix::process::Signal;

const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJwdW1wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.rBFYTnIdYrUrQ0-v5rWvpWJcnxowrY-GUDNRrMDp4NeWH9-ZWrtBFRunjyxU-H5W7nPxhiI4cAf12xdoBXnomQ";
const KEYS: &str = r#"{"keys":[{"kty":"EC","x":"4zkOvM919OfmFhjM1ARnHiSZwkULv6JHbQASjYIji9w","y":"leIGbYcLF27EmkIs-f2BSQDucBKdiSOWofQwBnuuhDM","crv":"P-256"}]}"#;
const NEW_KEYS: &str = r#"{"keys":[{"kty":"EC","x":"XQwnyYTgYEh_K96_8PGbhEb6GyJUBhi1QRfdrE7e17o","y":"8krD6JOV3a4Vn7o4jzKsczCG3DQpw4gNwFWDsqa3qpQ","crv":"P-256"}]}"#;
const WARNING: &str = "fails a test case that it has passed before";

fn write_case(daemon: &Daemon, name: &str) {
    write_case_with(daemon, name, TOKEN);
}

fn write_case_with(daemon: &Daemon, name: &str, token: &str) {
    let login = format!(r#"{{"client_id": "c", "password": "{token}"}}"#);
    let case =
        format!(r#"{{"name": "{name}", "authenticate": {login}, "expect": {{"granted": {{}}}}}}"#);
    daemon.write("cases", &case);
}

#[test]
fn a_plugin_in_the_file_keeps_starting_but_new_cases_must_pass() {
    let mut daemon = Daemon::start(LISTENER);
    daemon.write("keys", KEYS);
    write_case(&daemon, "old");
    daemon.configure(&format!(
        "{LISTENER}[[plugins]]\nname = 'jwt'\npath = 'builtin:auth-jwt'\ncases = 'cases'\ngrants.crypto = true\n\
         key_sets = [{{ name = 'main', file = 'keys' }}]\nconfig.key_set = 'main'"
    ));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    daemon.crash();
    daemon.write("keys", NEW_KEYS);
    daemon.start_again();
    daemon.expect_log_since_start(WARNING);

    daemon.crash();
    write_case(&daemon, "new");
    daemon.launch_again();
    let (code, output) = daemon.last_words();
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("test case new failed"), "{output}");
}

#[test]
fn a_deployed_plugin_also_starts_on_a_node_that_has_never_tested_it() {
    let outside = tempfile::tempdir().expect("a directory");
    let keys = outside.path().join("keys");
    fs::write(&keys, KEYS).expect("a file");
    let mut daemon = Daemon::with(&format!("managed.directories = [{:?}]\n", outside.path()));
    let deploy = format!(
        "plugin deploy builtin:auth-jwt --cases cases grants.crypto=true key_sets.main.file={} config.key_set=main",
        keys.display()
    );
    write_case(&daemon, "old");
    expect_output(&daemon, &deploy, "Saved");
    daemon.crash();
    fs::write(&keys, NEW_KEYS).expect("a file");
    fs::remove_file(daemon.file("dunlin-data/passed-cases")).expect("a record");
    daemon.start_again();
    daemon.expect_log_since_start(WARNING);

    expect_output(&daemon, "config set limits.connections=5000", "Saved");
    write_case(&daemon, "new");
    expect_error(&daemon, &deploy, "test case new failed");
}

#[test]
fn a_deployed_plugin_starts_without_its_lost_cases() {
    let outside = tempfile::tempdir().expect("a directory");
    let keys = outside.path().join("keys");
    fs::write(&keys, KEYS).expect("a file");
    let mut daemon = Daemon::with(&format!("managed.directories = [{:?}]\n", outside.path()));
    let deploy = format!(
        "plugin deploy builtin:auth-jwt --cases cases grants.crypto=true key_sets.main.file={} config.key_set=main",
        keys.display()
    );
    write_case(&daemon, "old");
    expect_output(&daemon, &deploy, "Saved");
    daemon.crash();
    fs::remove_dir_all(daemon.file("dunlin-data/uploads")).expect("a directory");
    daemon.start_again();
    daemon.expect_log_since_start("cannot read a shadow plugin or test cases");
    daemon.expect_log_since_start("plugin loaded");
}

#[test]
fn an_expired_token_stops_a_deployment_but_no_start() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    const EXPIRED: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJwdW1wIiwiZXhwIjoxNzAwMDAwMDAwfQ.ET0wczn32Rta5uLwOBMIAWxJtbuyZZirkRrnurR3F8s";
    let mut daemon = Daemon::with("");
    write_case_with(&daemon, "old", EXPIRED);
    let deploy = format!(
        "plugin deploy builtin:auth-jwt --cases cases grants.crypto=true key_sets.main.secret={SECRET} config.key_set=main"
    );
    expect_error(&daemon, &deploy, "its token has expired");
    daemon.crash();
    daemon.configure(&format!(
        "{LISTENER}[[plugins]]\nname = 'jwt'\npath = 'builtin:auth-jwt'\ncases = 'cases'\ngrants.crypto = true\n\
         key_sets = [{{ name = 'main', secret = '{SECRET}' }}]\nconfig.key_set = 'main'"
    ));
    daemon.start_again();
    daemon.expect_log_since_start("the token of a test case has expired");

    daemon.crash();
    let case = fs::read_to_string(daemon.file("cases")).expect("a file");
    daemon.write("cases", &case.replace(r#"{"granted": {}}"#, r#""next""#));
    daemon.launch_again();
    let (_, output) = daemon.last_words();
    assert!(output.contains("test case old failed"), "{output}");
}

//! Managed users and rules on a single broker: API, commands, storage and audit log.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::managed::{
    delete, expect_refusal, get, log_in, log_in_with, password_of, request, rule, succeed, user,
};
use dunlin_testkit::{Daemon, LISTENER, binary};
use serde_json::{Value, json};
use tempfile::TempDir;

const FILE: &str = "dunlin-data/access.json";

/// Starts a broker whose password file has the user `carl`, and whose ACL file lets all clients use `public/#`.
fn with_files() -> Daemon {
    let directory = TempDir::new().expect("a directory");
    let (users, password) = (directory.path().join("users"), password_of("carl"));
    dunlin_auth::set_password(&users, "carl", password.as_bytes()).expect("it is written");
    std::fs::write(directory.path().join("acl"), "pattern public/#\n").expect("it is written");
    let files = "access.password_file = \"users\"\naccess.acl_file = \"acl\"\n";
    Daemon::prepared(directory, &format!("{files}{LISTENER}"))
}

fn expect_error(daemon: &Daemon, call: &str, body: Value, status: u16, text: &str) {
    let (method, path) = call.split_once(' ').expect("a method and a path");
    let (actual, answer) = request(daemon, method, path, &body);
    assert_eq!(actual, status, "{call} {body}: {answer}");
    let error = answer["error"].as_str().expect("an error");
    assert!(error.contains(text), "{call} {body}: {error}");
}

#[test]
fn the_first_user_ends_anonymous_access_without_locking_out_the_operator() {
    let daemon = Daemon::with("");
    let token = daemon.admin_token().expect("a token");
    let mut anonymous = daemon.client("anonymous");
    let effects = &get(&daemon, "access")["first_user_effects"];
    assert_eq!(effects.as_array().map(Vec::len), Some(2), "{effects}");
    let answer = succeed(&daemon, "POST", "users", &user("ada"));
    assert_eq!(answer["effects"], *effects);
    anonymous.expect_end(ReasonCode::NotAuthorized);
    let status = |token: &str| {
        let header = format!("Authorization: Bearer {token}\r\n");
        daemon.http_with("GET", "/api/v1/users", &header, "").0
    };
    assert_eq!((status(&token), status("wrong")), (200, 401));
    let answer = succeed(&daemon, "POST", "users", &user("bob"));
    assert_eq!(
        answer,
        json!({ "version": 2, "missing": [], "effects": [] })
    );
}

#[test]
fn a_client_that_has_only_claimed_the_name_of_a_new_user_is_disconnected() {
    let daemon = Daemon::with("access.allow_anonymous = true\n");
    let mut impostor = log_in(&daemon, "ada");
    succeed(&daemon, "POST", "users", &user("ada"));
    impostor.expect_end(ReasonCode::NotAuthorized);
    log_in(&daemon, "ada").ping();
}

#[test]
fn stored_users_still_apply_with_a_store_in_memory() {
    let mut daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    daemon.crash();
    daemon.configure(&format!("store = \"memory\"\n{LISTENER}"));
    daemon.start_again();
    log_in(&daemon, "ada").ping();
    expect_refusal(&daemon, "bob");
}

#[test]
fn users_are_stored_and_audited_without_their_passwords() {
    let mut daemon = Daemon::with("logging.level = \"debug\"\n");
    succeed(&daemon, "POST", "users", &user("ada/1"));
    let mut ada = log_in(&daemon, "ada/1");
    let new = json!({ "password": "secret-two" });
    succeed(&daemon, "POST", "users/ada%2F1", &new);
    ada.expect_end(ReasonCode::NotAuthorized);
    expect_refusal(&daemon, "ada/1");
    for change in ["create user", "set password"] {
        let line = daemon.expect_log(change);
        assert!(line.contains("ada/1"), "{line}");
    }
    assert!(!daemon.has_logged("secret-") && !daemon.has_logged("argon2"));
    let file = daemon.file(FILE);
    let mode = file.metadata().expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let stored = std::fs::read_to_string(file).expect("a file");
    assert!(stored.contains("$argon2id$") && !stored.contains("secret-"));
    daemon.crash();
    daemon.start_again();
    let (mut ada, reason) = log_in_with(&daemon, "ada/1", "secret-two");
    assert_eq!(reason, ReasonCode::Success);
    delete(&daemon, "users/ada%2F1");
    ada.expect_end(ReasonCode::NotAuthorized);
    daemon.expect_log("delete user");
    // The broker still verifies user names, although it has no user left.
    daemon.crash();
    daemon.start_again();
    expect_refusal(&daemon, "ada/1");
}

#[test]
fn the_first_and_the_last_rule_need_a_confirmation() {
    let daemon = Daemon::with("");
    let (mut reader, mut writer) = (daemon.client("reader"), daemon.client("writer"));
    reader.subscribe("#", Qos::AtLeastOnce);
    writer.publish_retained("kept", b"x", Qos::AtLeastOnce);
    reader.expect_message("kept", b"x");
    let open = json!({ "clients": "all", "access": "readwrite", "topic": "open/#" });
    expect_error(&daemon, "POST acl", open.clone(), 428, "only use topics");
    assert_eq!(succeed(&daemon, "POST", "acl?confirm=true", &open)["id"], 1);
    let publish = |topic| {
        succeed(
            &daemon,
            "POST",
            "publish",
            &json!({ "topic": topic, "qos": 1 }),
        )
    };
    publish("other");
    writer.publish("open/1", b"", Qos::AtLeastOnce);
    reader.expect_message("open/1", b"");
    let explained =
        |topic| get(&daemon, &format!("explain?client=writer&topic={topic}")).to_string();
    assert!(explained("open/1").contains("Managed rule 1 allows it"));
    assert!(explained("other").contains("No managed rule allows"));
    expect_error(&daemon, "DELETE acl/1", Value::Null, 428, "all topics");
    delete(&daemon, "acl/1?confirm=true");
    writer.publish("other", b"", Qos::AtLeastOnce);
    reader.expect_message("other", b"");
}

#[test]
fn configured_files_are_listed_and_stay_read_only() {
    let daemon = with_files();
    let files = || ["users", "acl"].map(|name| std::fs::read(daemon.file(name)).expect("a file"));
    let before = files();
    succeed(&daemon, "POST", "users", &user("ada"));
    succeed(&daemon, "POST", "acl", &rule("ada", "readwrite", "own"));
    expect_error(
        &daemon,
        "POST users",
        user("carl"),
        409,
        "exists already in",
    );
    expect_error(&daemon, "DELETE users/carl", Value::Null, 403, "read-only");
    assert_eq!(files(), before);
    let first = get(&daemon, "users?limit=1");
    assert_eq!(
        (&first["users"][0]["name"], &first["total"]),
        (&json!("ada"), &json!(2))
    );
    let cursor = first["next"]
        .as_str()
        .expect("a cursor")
        .replace(' ', "%20");
    let last = get(&daemon, &format!("users?after={cursor}"));
    assert_eq!(
        (&last["users"][0]["managed"], &last["next"]),
        (&json!(false), &Value::Null)
    );
    let rules = &get(&daemon, "acl")["rules"];
    assert_eq!((&rules[0]["id"], &rules[1]["line"]), (&json!(1), &json!(1)));
    assert_eq!(get(&daemon, "acl?search=PUBLIC")["total"], 1);
    // Managed users and rules survive a reload, and work together with the files.
    succeed(&daemon, "POST", "reload", &json!({}));
    let (mut ada, mut carl) = (log_in(&daemon, "ada"), log_in(&daemon, "carl"));
    ada.subscribe("#", Qos::AtLeastOnce);
    carl.publish("public/1", b"", Qos::AtLeastOnce);
    ada.expect_message("public/1", b"");
    // A password file that gets the same user takes precedence.
    dunlin_auth::set_password(&daemon.file("users"), "ada", b"other").expect("it is written");
    succeed(&daemon, "POST", "reload", &json!({}));
    expect_refusal(&daemon, "ada");
    assert!(get(&daemon, "users")["users"][0]["overridden_by"].is_string());
    // An invalid file prevents reloads, but not changes of managed users.
    daemon.write("acl", "nonsense\n");
    succeed(&daemon, "POST", "users", &user("bob"));
    log_in(&daemon, "bob");
}

#[test]
fn a_listener_with_its_own_password_file_accepts_no_managed_users() {
    let directory = TempDir::new().expect("a directory");
    dunlin_auth::set_password(&directory.path().join("own"), "carl", b"x").expect("it is written");
    let own = format!("{LISTENER}access.password_file = \"own\"\n");
    let daemon = Daemon::prepared(directory, &own);
    expect_error(
        &daemon,
        "POST users",
        user("ada"),
        403,
        "its own password_file",
    );
    daemon.configure(&format!("{own}{LISTENER}"));
    succeed(&daemon, "POST", "reload", &json!({}));
    succeed(&daemon, "POST", "users", &user("ada"));
    expect_refusal(&daemon, "ada");
}

#[test]
fn errors_name_their_cause() {
    let daemon = with_files();
    let invalid = |call, body, text| expect_error(&daemon, call, body, 400, text);
    for (name, text) in [("", "1 to 256"), ("a ", "space"), ("a\nb", "control")] {
        invalid("POST users", json!({ "name": name, "password": "x" }), text);
    }
    for password in [json!(""), json!(1234), json!("x".repeat(1025))] {
        let body = json!({ "name": "ada", "password": password });
        invalid("POST users", body, "password: must be a text");
    }
    for (body, text) in [
        (rule("ada", "look", "a"), "access: must be"),
        (rule("ada", "read", "a/#/b"), "is not a topic filter"),
        (rule("ada", "read", "a/%u"), "only replaced"),
        (rule("ada", "read", "$share/g/a"), "leave out"),
        (rule("ada", "read", &"a".repeat(1025)), "at most 1024"),
        (rule("", "read", "a"), "user: must have"),
        (
            json!({ "clients": "user", "access": "read", "topic": "a" }),
            "user: required",
        ),
    ] {
        invalid("POST acl", body, text);
    }
    expect_error(
        &daemon,
        "DELETE users/ada",
        Value::Null,
        404,
        "no managed user",
    );
    expect_error(&daemon, "DELETE acl/1", Value::Null, 404, "no managed rule");
    succeed(&daemon, "POST", "users?version=0", &user("ada"));
    expect_error(&daemon, "POST users", user("ada"), 409, "exists already");
    expect_error(
        &daemon,
        "POST users?version=0",
        user("bob"),
        409,
        "version 1, not 0",
    );
    assert_eq!(get(&daemon, "access")["version"], 1);
}

#[test]
fn only_the_role_admin_changes_users_and_rules() {
    let token = |role| {
        format!(
            "[[admin.tokens]]\nname = \"{role}\"\nrole = \"{role}\"\ntoken = \"0123456789abcdef{role}\"\n"
        )
    };
    let tokens = ["metrics", "operate"].map(token).concat();
    let daemon = Daemon::start(&format!(
        "admin.address = \"127.0.0.1:0\"\n{tokens}{LISTENER}"
    ));
    let status = |role, method, path| {
        let headers = format!(
            "Content-Type: application/json\r\nAuthorization: Bearer 0123456789abcdef{role}\r\n"
        );
        daemon
            .http_with(method, &format!("/api/v1/{path}"), &headers, "{}")
            .0
    };
    for path in ["users", "acl", "access"] {
        assert_eq!(status("operate", "GET", path), 200);
        assert_eq!(status("metrics", "GET", path), 403);
    }
    for path in ["users", "users/ada", "acl"] {
        assert_eq!(status("operate", "POST", path), 403);
    }
    for path in ["users/ada", "acl/1"] {
        assert_eq!(status("operate", "DELETE", path), 403);
    }
}

#[test]
fn a_change_that_cannot_be_stored_has_no_effect() {
    let memory = Daemon::with("store = \"memory\"\n");
    expect_error(&memory, "POST users", user("ada"), 403, "data_dir");
    let mut daemon = with_files();
    // A directory in place of the temporary file makes the write fail.
    let temporary = daemon.file(&format!("{FILE}.new"));
    std::fs::create_dir(&temporary).expect("a directory");
    expect_error(
        &daemon,
        "POST users",
        user("ada"),
        507,
        "nothing was changed",
    );
    expect_refusal(&daemon, "ada");
    std::fs::remove_dir(temporary).expect("it is removed");
    succeed(&daemon, "POST", "users", &user("ada"));
    daemon.crash();
    daemon.write(FILE, "{");
    daemon.write(&format!("{FILE}.copy"), "{");
    daemon.launch_again();
    let (code, log) = daemon.last_words();
    assert!(code == Some(1) && log.contains("access.json"), "{log}");
}

#[test]
fn commands_manage_users_and_rules() {
    let daemon = Daemon::with("");
    let run = |arguments: &str, input: &str| {
        let mut command = Command::new(binary());
        command.args(arguments.split(' '));
        command.args(["--admin", &daemon.admin().to_string()]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("it runs");
        let mut stdin = child.stdin.take().expect("a pipe");
        stdin.write_all(input.as_bytes()).expect("it reads");
        drop(stdin);
        let output = child.wait_with_output().expect("it ends");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        (output.status.success(), text)
    };
    let expect = |arguments, input, is_success, text: &str| {
        let (actual, output) = run(arguments, input);
        assert!(
            actual == is_success && output.contains(text),
            "{arguments}: {output}"
        );
        assert!(!output.contains("admin_token"), "{output}");
    };
    expect(
        "users add ada --password-stdin --json",
        "old\n",
        true,
        "\"version\":1",
    );
    expect(
        "users passwd ada --password-stdin",
        "secret-of-ada\n",
        true,
        "changed (version 2)",
    );
    log_in(&daemon, "ada");
    let mut check = Command::new(binary());
    check
        .args(["check", "--config", "dunlin.toml"])
        .current_dir(daemon.file(""));
    let report = String::from_utf8(check.output().expect("it runs").stdout).expect("text");
    assert!(
        report.contains("no anonymous clients, managed users"),
        "{report}"
    );
    expect("users list", "", true, "\nada  ");
    expect("users list", "", true, "  managed\nVersion 2");
    expect("acl add read a/# --user ada", "", false, "--yes");
    expect(
        "acl add read a/# --user ada --yes",
        "",
        true,
        "Rule 1 created",
    );
    expect(
        "acl add deny b/%c --all --if-version 2",
        "",
        false,
        "version 3, not 2",
    );
    expect("acl list", "", true, "user ada  read    a/#");
    expect("acl list --json", "", true, "\"topic\":\"a/#\"");
    expect("acl delete 1 --yes", "", true, "Rule 1 deleted");
    expect("users delete ada", "", true, "User ada deleted");
    expect_refusal(&daemon, "ada");
    expect(
        "acl add read a --user bob --yes",
        "",
        true,
        "Warning: No such user",
    );
    let hash = dunlin_auth::hash_password(password_of("bob").as_bytes()).expect("a hash");
    let (is_success, output) = run("users add bob --hash-stdin", &hash);
    assert!(
        is_success && output.contains("Warning: Rules for this name"),
        "{output}"
    );
    log_in(&daemon, "bob");
}

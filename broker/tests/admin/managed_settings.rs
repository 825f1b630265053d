//! Managed settings and deployed plugins on a single broker.

use std::io::BufReader;
use std::net::TcpListener;
use std::process::Command;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::http::ReceivedRequest;
use dunlin_testkit::managed::{get, log_in, log_in_with, request, succeed, user};
use dunlin_testkit::settings::{
    LOGIN_KEYS, expect_error, expect_output, log_in_with_plugin, write_login_plugin,
};
use dunlin_testkit::{Daemon, LISTENER, Program, binary};
use serde_json::{Value, json};

#[test]
fn a_setting_applies_at_once_survives_a_crash_and_can_be_undone() {
    let mut daemon = Daemon::with("");
    expect_output(
        &daemon,
        "config set tenants.acme.max_connections=1 --dry-run",
        "Not saved",
    );
    assert_eq!(get(&daemon, "tenants")["tenants"], json!([]));
    expect_output(
        &daemon,
        "config set tenants.acme.max_connections=1",
        "applied",
    );
    assert_eq!(get(&daemon, "tenants")["tenants"][0]["name"], "acme");
    expect_output(
        &daemon,
        "config set limits.topic_levels 7",
        "limits.topic_levels: not set -> 7",
    );
    daemon.crash();
    daemon.start_again();
    assert_eq!(get(&daemon, "tenants")["tenants"][0]["name"], "acme");
    expect_output(&daemon, "config get limits.topic_levels", "7");
    expect_error(
        &daemon,
        "config rollback --if-version 1",
        "version 2, not 1",
    );
    expect_output(&daemon, "config rollback", "7 -> not set");
    expect_output(&daemon, "config get limits.topic_levels", "128");
    expect_output(&daemon, "config rollback 0", "version 4");
    assert_eq!(get(&daemon, "tenants")["tenants"], json!([]));
}

#[test]
fn the_exit_code_of_a_diff_tells_differences_from_errors() {
    let daemon = Daemon::with("");
    let diff = |options: &str| {
        let output = Command::new(binary())
            .current_dir(daemon.file(""))
            .args([
                "config",
                "diff",
                "a.toml",
                "--admin",
                &daemon.admin().to_string(),
            ])
            .args(options.split_whitespace())
            .output()
            .expect("a program");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("applied"));
        output.status.code()
    };
    daemon.write("a.toml", "limits.connections = 6000");
    assert_eq!(diff(""), Some(0));
    assert_eq!(diff("--exit-code"), Some(3));
    assert_eq!(diff("--exit-code --json"), Some(3));
    expect_output(&daemon, "config apply a.toml", "applied");
    assert_eq!(diff("--exit-code"), Some(0));
    daemon.write("a.toml", "limits.connections = 'many'");
    assert_eq!(diff("--exit-code"), Some(1));
}

#[test]
fn one_file_describes_queues_and_rules_and_never_deletes_messages_or_restores_access_unasked() {
    let daemon = Daemon::with("");
    let queue = "[[queues]]\nname = 'jobs'\ntopics = ['jobs/#']\n";
    let allow = "[[acl]]\nclients = 'anonymous'\naccess = 'readwrite'\ntopic = 'jobs/#'\n";
    let extra = "[[acl]]\nuser = 'ada'\naccess = 'read'\ntopic = 'a'\n";
    daemon.write("a.toml", &format!("{queue}{allow}{extra}"));
    expect_output(&daemon, "config diff a.toml", "queues.jobs: not set ->");
    expect_error(&daemon, "config apply a.toml", "With the first rule");
    expect_output(&daemon, "config apply a.toml --yes", "Saved as version 1");
    let mut client = daemon.client("one");
    client.publish("jobs/1", b"x", Qos::AtLeastOnce);
    let exported = expect_output(&daemon, "config get", "[[acl]]");
    daemon.write("all.toml", &exported);
    expect_output(&daemon, "config apply all.toml --prune", "No differences");

    daemon.write("a.toml", "limits.connections = 6000");
    expect_output(&daemon, "config apply a.toml --prune", "no `queues`");
    assert_eq!(get(&daemon, "access")["rules"], 2);
    daemon.write("a.toml", "acl = []");
    expect_error(&daemon, "config apply a.toml --prune", "the last rule");
    daemon.write("a.toml", &format!("queues = []\n{allow}"));
    expect_error(
        &daemon,
        "config apply a.toml --prune",
        "no longer collected",
    );
    expect_output(
        &daemon,
        "config apply a.toml --prune --yes",
        "queues.jobs: {",
    );
    assert_eq!(get(&daemon, "access")["rules"], 1);

    expect_error(&daemon, "config rollback --yes", "read a for user ada");
    expect_output(&daemon, "config rollback 1 --force", "Saved as version 4");
    expect_output(&daemon, "config diff all.toml --prune", "No differences");
    assert_eq!(get(&daemon, "acl")["rules"][0]["id"], 1);
    daemon.write("a.toml", &format!("{queue}max_age = '1h'"));
    expect_error(&daemon, "config apply a.toml", "(it has 1)");
}

#[test]
fn the_version_of_a_diff_covers_rules_that_another_command_changes() {
    let daemon = Daemon::with("");
    let file = "acl = [{ clients = 'all', access = 'read', topic = 'a' }]";
    daemon.write("a.toml", file);
    let reviewed_command = || {
        let diff = expect_output(&daemon, "config diff a.toml", "Compared with version 0-");
        let (_, rest) = diff
            .split_once("Compared with version ")
            .expect("a version");
        let (version, _) = rest.split_once('.').expect("a sentence");
        format!("config apply a.toml --yes --if-version {version}")
    };
    let outdated = reviewed_command();
    let truncated = &outdated[..outdated.len() - 1];
    for command in [truncated, &format!("{truncated}x"), &format!("{outdated}0")] {
        expect_error(&daemon, command, "incomplete or mistyped");
    }
    expect_output(&daemon, "acl add read b --all --yes", "");
    expect_error(&daemon, &outdated, "another command has changed");
    expect_output(&daemon, &reviewed_command(), "Saved as version 1.");
}

#[test]
fn a_file_with_rules_can_be_larger_than_a_configuration_file() {
    let daemon = Daemon::with("");
    let topic = "a".repeat(1_000);
    let mut text = String::new();
    for number in 0..2_500 {
        text += &format!("[[acl]]\nuser = 'u{number}'\naccess = 'read'\ntopic = '{topic}'\n\n");
    }
    daemon.write("a.toml", &text);
    expect_output(&daemon, "config diff a.toml", "for user u2499");
}

#[test]
fn an_invalid_change_alters_nothing() {
    let daemon = Daemon::with("limits.connections = 10\nmanaged.hosts = ['127.0.0.1']\n");
    for (change, error) in [
        ("limits.connections=5", "is read-only"),
        ("limits.conections=5", "did you mean"),
        ("limits.sessions=5", "needs a restart"),
        ("plugins.p.path=dunlin.toml", "managed.directories"),
        ("plugins.p.path=builtin:rule", "did you mean"),
        (
            "webhooks.w.url=http://127.0.0.2:1 webhooks.w.topics=t",
            "managed.hosts",
        ),
    ] {
        expect_error(
            &daemon,
            &format!("config set tenants.a={{}} {change}"),
            error,
        );
    }
    assert_eq!(get(&daemon, "settings")["version"], 0);
    let trail = expect_output(&daemon, "audit", "set limits.conections, set tenants.a");
    assert!(!trail.contains("builtin:rule"), "{trail}");
    expect_output(&daemon, "config get", "# connections = 10");
    let disabled = Daemon::with("managed.enabled = false\n");
    expect_error(&disabled, "config set tenants.a={}", "turned off");
}

#[test]
fn a_webhook_keeps_its_secret_and_never_shows_it() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("an address");
    let mut daemon = Daemon::with("");
    let text = format!(
        "\u{FEFF}[[webhooks]]\r\nname = 'app'\r\nurl = 'http://{address}/hunter1'\r\ntopics = ['old']\r\nheaders.Key = 'hunter2'\r\n"
    );
    std::fs::write(
        daemon.file("app.toml"),
        Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .expect("a file");
    let mut shown = expect_output(&daemon, "config apply app.toml", "version 1");
    let exported = expect_output(&daemon, "config get", "(secret)");
    daemon.write("app.toml", &exported);
    expect_output(&daemon, "config diff app.toml --prune", "No differences");
    daemon.write("app.toml", &exported.replace("old", "new"));
    shown += &expect_output(&daemon, "config apply app.toml", r#"["old"] -> ["new"]"#);
    daemon.client("one").publish("new", b"x", Qos::AtLeastOnce);
    let received =
        ReceivedRequest::read(&mut BufReader::new(server.accept().expect("a request").0))
            .expect("a request");
    assert!(received.head.contains("/hunter1") && received.head.contains("hunter2"));
    shown += &daemon.expect_log("managed settings changed");
    shown.extend(
        ["settings", "settings/history", "config"].map(|path| get(&daemon, path).to_string()),
    );
    assert!(
        !shown.contains("hunter") && !daemon.has_logged("hunter"),
        "{shown}"
    );
}

#[test]
fn a_token_is_revoked_despite_an_invalid_file_and_no_rollback_revives_it() {
    let daemon = Daemon::with("");
    let status = |method, path| {
        daemon
            .http_with(
                method,
                path,
                "Authorization: Bearer 0123456789abcdef\r\n",
                "",
            )
            .0
    };
    expect_output(
        &daemon,
        "config set admin.tokens.ci.token=0123456789abcdef admin.tokens.ci.role=operate admin.tokens.other.token=fedcba9876543210",
        "require a token",
    );
    assert_eq!(status("GET", "/api/v1/settings"), 200);
    for path in [
        "/api/v1/settings",
        "/api/v1/settings/rollback",
        "/api/v1/settings/uploads",
        "/api/v1/settings/check",
    ] {
        assert_eq!(status("POST", path), 403);
    }
    daemon.configure("limits.connexions = 1\n");
    expect_error(&daemon, "reload", "did you mean");
    expect_output(&daemon, "config unset admin.tokens.ci", "applied");
    assert_eq!(status("GET", "/api/v1/settings"), 401);
    expect_output(&daemon, "config rollback", "stay invalid");
    assert_eq!(status("GET", "/api/v1/settings"), 401);
    let copy = json!({ "copy": { "tenants.a.name": "admin.tokens.other.token" } });
    assert_eq!(request(&daemon, "POST", "settings", &copy).0, 422);
    expect_output(&daemon, "config unset admin.tokens", "applied");
    assert_eq!(status("GET", "/api/v1/settings"), 401);
}

#[test]
fn a_pending_restart_is_reported_until_the_change_is_undone() {
    let daemon = Daemon::with("");
    daemon.configure(&format!("limits.sessions = 5\n{LISTENER}"));
    for command in ["reload --dry-run", "reload", "reload", "config status"] {
        expect_output(&daemon, command, "after a restart: limits.sessions");
    }
    daemon.configure(LISTENER);
    assert!(!expect_output(&daemon, "reload", "reloaded").contains("restart"));
}

#[test]
fn the_status_names_the_objects_that_a_node_overrides() {
    let daemon = Daemon::with("");
    let change = "config set limits.connections=5 limits.topic_levels=7";
    assert!(!expect_output(&daemon, change, "applied").contains("overrides"));
    daemon.configure(&format!("limits.connections = 9\n{LISTENER}"));
    expect_output(&daemon, "reload", "reloaded");
    let status = expect_output(
        &daemon,
        "config status",
        "overrides or disables limits.connections",
    );
    assert!(!status.contains("topic_levels"), "{status}");
    let unset = expect_output(&daemon, "config unset limits.connections", "applied");
    assert!(!unset.contains("overrides"), "{unset}");
}

#[test]
fn a_deployment_names_the_plugin_beside_which_it_adds_one() {
    let daemon = Daemon::with("");
    let deploy = |name: &str| {
        format!("plugin deploy builtin:acl-pattern --name {name} config.rules.0.topic={name}")
    };
    expect_output(&daemon, &deploy("acl-v1"), "applied");
    expect_output(&daemon, &deploy("acl-v2"), "beside acl-v1 (acl)");
    let replaced = expect_output(&daemon, &deploy("acl-v2"), "No differences");
    assert!(!replaced.contains("beside"), "{replaced}");
}

#[test]
fn the_removal_of_the_last_acl_plugin_needs_a_confirmation() {
    let daemon = Daemon::with("");
    let deploy = "plugin deploy builtin:acl-pattern --name acl config.rules.0.topic=a";
    let effect = "The last acl plugin is removed";
    expect_output(&daemon, deploy, "applied");
    expect_error(&daemon, "config unset plugins.acl", effect);
    expect_error(&daemon, "plugin rollback acl --yes", "add --force");
    expect_output(&daemon, "plugin rollback acl --force", effect);
    expect_output(&daemon, deploy, "applied");
    expect_output(&daemon, "config unset plugins.acl --yes", effect);
}

#[test]
fn a_restored_backup_has_the_deployed_plugin_and_never_starts_without_it() {
    let daemon = Daemon::with("");
    write_login_plugin(&daemon, 1);
    expect_output(
        &daemon,
        &format!("plugin deploy auth.wasm {LOGIN_KEYS}"),
        "applied",
    );
    expect_output(&daemon, "backup saved", "Saved");
    let restore = || {
        let directory = tempfile::tempdir().expect("a directory");
        Program::start(
            Command::new(binary())
                .current_dir(&directory)
                .arg("restore")
                .arg(daemon.file("saved"))
                .args(["--data-dir", "dunlin-data"]),
        )
        .succeed();
        directory
    };
    let restored = Daemon::prepared(restore(), LISTENER);
    log_in_with_plugin(&restored, "one");
    assert_ne!(
        log_in_with(&restored, "ada", "wrong").1,
        ReasonCode::Success
    );
    let damaged = restore();
    std::fs::remove_dir_all(damaged.path().join("dunlin-data/uploads")).expect("a directory");
    let (_, error) = Daemon::refused(Command::new(binary()), damaged, LISTENER);
    assert!(error.contains("missing or damaged"), "{error}");
}

#[test]
fn a_secret_neither_follows_a_host_nor_returns_unnoticed() {
    let daemon = Daemon::with("");
    let webhook = "webhooks.w.url=http://127.0.0.1:1 webhooks.w.topics=t";
    let secret = "webhooks.w.headers.Key";
    expect_output(
        &daemon,
        &format!("config set {webhook} {secret}=one"),
        "Saved",
    );
    let moved = "config set webhooks.w.url=http://127.0.0.2:1";
    expect_error(&daemon, moved, secret);
    expect_error(&daemon, &format!("{moved} {secret}=(secret)"), secret);
    expect_output(&daemon, &format!("{moved} {secret}=two"), "Saved");
    expect_error(&daemon, "config rollback --key webhooks.w.url", secret);
    let (status, body) = daemon.http("POST", "/api/v1/settings/rollback", "{}");
    assert_eq!(status, 200, "{body}");
    assert!(body.contains("earlier secrets are valid again"), "{body}");
}

/// Sends a change that must be refused with this status, and returns the message.
fn refused(daemon: &Daemon, path: &str, body: &Value, expected: u16) -> String {
    let (status, answer) = request(daemon, "POST", path, body);
    assert_eq!(status, expected, "{answer}");
    answer["error"].as_str().expect("a message").to_owned()
}

#[test]
fn two_edits_of_an_object_are_combined_or_show_their_conflict() {
    let daemon = Daemon::with("");
    expect_output(
        &daemon,
        "config set tenants.acme.max_connections=5",
        "Saved",
    );
    expect_output(&daemon, "config set tenants.acme.max_sessions=9", "Saved");
    let edit = |limit: u32| {
        let toml = format!("tenants = [{{ name = 'acme', max_connections = {limit} }}]");
        json!({ "base_version": 1, "toml": toml })
    };
    let changed = succeed(&daemon, "POST", "settings", &edit(6));
    assert_eq!(
        changed["changes"],
        json!(["tenants.acme.max_connections: 5 -> 6"])
    );
    for body in [
        edit(7),
        json!({ "base_version": 1, "unset": ["tenants.acme"] }),
    ] {
        let error = refused(&daemon, "settings", &body, 409);
        assert!(
            error.contains("tenants.acme.max_connections: 5 -> 6"),
            "{error}"
        );
    }
    refused(&daemon, "settings", &json!({ "base_version": 4 }), 409);
    let copy = json!({ "base_version": 1, "copy": { "tenants.b": "tenants.acme" } });
    refused(&daemon, "settings", &copy, 422);
}

#[test]
fn an_edit_neither_replaces_a_newer_secret_nor_takes_it_to_another_host() {
    let daemon = Daemon::with("");
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = server.local_addr().expect("an address").port();
    let webhook = format!("config set webhooks.w.url=http://127.0.0.1:{port} webhooks.w.topics=t");
    expect_output(&daemon, &webhook, "Saved");
    expect_output(&daemon, "config set webhooks.w.headers.Key=one", "Saved");
    let toml =
        format!("webhooks = [{{ name = 'w', url = 'http://localhost:{port}', topics = ['t'] }}]");
    let moved = json!({ "base_version": 1, "toml": toml });
    let error = refused(&daemon, "settings?dry_run=true", &moved, 422);
    assert!(error.contains("webhooks.w.headers.Key"), "{error}");
    expect_output(
        &daemon,
        "config set webhooks.w.headers.Key=hunter2",
        "Saved",
    );
    let rotated = json!({ "base_version": 2, "set": { "webhooks.w.headers.Key": "three" } });
    assert!(!refused(&daemon, "settings", &rotated, 409).contains("hunter2"));
}

#[test]
fn an_addition_replaces_nothing() {
    let daemon = Daemon::with("");
    for toml in [
        "tenants = [{ name = 'acme' }]",
        "queues = [{ name = 'jobs', topics = ['j'] }]",
    ] {
        let addition = json!({ "only_new": true, "toml": toml });
        succeed(&daemon, "POST", "settings", &addition);
        assert!(refused(&daemon, "settings", &addition, 409).contains("exists already"));
    }
}

#[test]
fn undo_keeps_later_versions() {
    let daemon = Daemon::with("");
    let toml = "tenants = [{ name = 'acme' }]\nqueues = [{ name = 'jobs', topics = ['j'] }]";
    for toml in [
        toml,
        &toml.replace("acme", "zenith").replace("jobs", "later"),
    ] {
        succeed(&daemon, "POST", "settings", &json!({ "toml": toml }));
    }
    let undone = succeed(
        &daemon,
        "POST",
        "settings/rollback?confirm=true",
        &json!({ "undo": 1 }),
    );
    let changes = undone["changes"].as_array().expect("a list");
    assert_eq!(changes.len(), 2, "{undone}");
    assert_eq!(changes[0], "tenants.acme.name: \"acme\" -> not set");
    assert!(changes[1].to_string().contains("queues.jobs"), "{undone}");

    expect_output(&daemon, "config set tenants.zenith.max_sessions=9", "Saved");
    let error = refused(&daemon, "settings/rollback", &json!({ "undo": 2 }), 409);
    assert!(
        error.contains("tenants.zenith.max_sessions: not set -> 9"),
        "{error}"
    );
    refused(&daemon, "settings/rollback", &json!({ "undo": 0 }), 404);
    refused(
        &daemon,
        "settings/rollback",
        &json!({ "undo": 2, "to": 1 }),
        400,
    );
}

#[test]
fn the_removal_of_a_tenant_counts_its_clients() {
    let daemon = Daemon::with("");
    expect_output(&daemon, "config set tenants.acme={}", "applied");
    succeed(&daemon, "POST", "users", &user("ada@acme"));
    let _client = log_in(&daemon, "ada@acme");
    let warning = "removing the tenant acme disconnects 1 client;";
    expect_output(&daemon, "config unset tenants.acme --dry-run", warning);
}

//! Managed settings and deployed plugins in a cluster.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::scope;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::managed::{get, log_in_with, request, succeed, user};
use dunlin_testkit::settings::{
    LOGIN_KEYS, expect_error, expect_output, log_in_with_plugin, write_login_plugin,
};
use dunlin_testkit::tls::Authority;
use dunlin_testkit::{Daemon, Program, Wait, binary};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::nodes::{connect_persistent, three_nodes_with};
use crate::replication::expect_replicas;

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";
const WAIT: Wait = Wait::seconds(60).every_ms(50);

/// Waits until at least this number of processes run a plugin, all in the same version. Returns its digest.
fn expect_one_version(node: &Daemon, processes: usize) -> String {
    WAIT.ok(|| {
        let answer = get(node, "plugins");
        let plugins = answer["plugins"].as_array().expect("a list");
        let mut digests: BTreeSet<_> = plugins
            .iter()
            .map(|plugin| plugin["sha256"].to_string())
            .collect();
        digests
            .pop_first()
            .filter(|_| digests.is_empty() && plugins.len() >= processes)
            .ok_or(answer.to_string())
    })
}

/// Runs `operate` at a node with a subscriber, while a client of another node keeps logging in and publishing to it.
fn under_load(node: &Daemon, publisher: &mut Daemon, operate: impl FnOnce()) {
    let mut reader = log_in_with_plugin(node, "reader");
    reader.subscribe("load", Qos::AtMostOnce);
    scope(|threads| {
        let (_running, stopped) = channel::<()>();
        let reader = &mut reader;
        threads.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
            {
                let mut writer = log_in_with_plugin(publisher, "writer");
                writer.publish("load", b"x", Qos::AtLeastOnce);
                reader.expect_message("load", b"x");
                writer.disconnect();
            }
        });
        operate();
    });
    reader.ping();
    reader.disconnect();
}

#[test]
fn a_plugin_is_deployed_under_load_while_a_node_is_down_and_then_rolled_back() {
    let [one, mut two, mut three] = three_nodes_with(NAMES);
    expect_replicas(&one, 3);
    write_login_plugin(&one, 1);
    expect_output(
        &one,
        &format!("plugin deploy auth.wasm {LOGIN_KEYS}"),
        "Saved",
    );
    let first = expect_one_version(&one, 3);
    three.crash();
    // The third process is now the failover instance.
    expect_one_version(&one, 3);
    under_load(&one, &mut two, || {
        write_login_plugin(&one, 2);
        let output = expect_output(&one, "plugin deploy auth.wasm", "dunlin-2: unreachable");
        assert!(output.contains("dunlin-2 beside"), "{output}");
        one.write(
            "cases",
            r#"{"name": "anyone", "authenticate": {"client_id": "a"}, "expect": {"granted": {}}}"#,
        );
        expect_error(&one, "plugin deploy auth.wasm --cases cases", "anyone");
        one.write("auth.wasm", "broken");
        expect_error(&one, "plugin deploy auth.wasm", "nothing was changed");
    });
    let second = expect_one_version(&one, 3);
    assert_ne!(first, second);

    let stored = format!("dunlin-data/uploads/{}", first.trim_matches('"'));
    fs::write(three.file(&stored), "damaged").expect("a file");
    three.start_again();
    assert_ne!(log_in_with(&three, "ada", "wrong").1, ReasonCode::Success);
    assert_eq!(
        get(&three, "plugins?node=dunlin-2")["plugins"][0]["sha256"].to_string(),
        second
    );
    under_load(&two, &mut three, || {
        expect_output(&two, "plugin rollback auth", "Saved as version 3");
    });
    assert_eq!(expect_one_version(&one, 3), first);
}

#[test]
fn all_nodes_count_the_clients_for_a_ban_on_an_attribute_that_no_user_has() {
    let [one, _two, _three] = three_nodes_with(NAMES);
    write_login_plugin(&one, 1);
    expect_output(
        &one,
        &format!("plugin deploy auth.wasm {LOGIN_KEYS}"),
        "Saved",
    );
    expect_one_version(&one, 3);
    succeed(&one, "POST", "users", &user("bob"));
    let ban = "bans/matching?attribute=state=stolen";
    WAIT.matching(
        || request(&one, "POST", ban, &json!({})),
        |(status, question): &(u16, Value)| *status == 428 && question["missing"] == json!([]),
    );
}

#[test]
fn starting_nodes_and_backups_fetch_lost_uploads() {
    let mut nodes = three_nodes_with(NAMES);
    expect_replicas(&nodes[0], 3);
    write_login_plugin(&nodes[0], 1);
    let deploy = format!("plugin deploy auth.wasm --cases cases {LOGIN_KEYS}");
    let deploy_with_case = |name: &str| {
        let case = format!(
            r#"{{"name": "{name}", "authenticate": {{"client_id": "a"}}, "expect": {{"next": true}}}}"#
        );
        nodes[0].write("cases", &case);
        expect_output(&nodes[0], &deploy, "Saved");
    };
    let uploads = |node: &Daemon| {
        let entries = fs::read_dir(node.file("dunlin-data/uploads")).expect("a directory");
        BTreeSet::from_iter(entries.map(|entry| entry.expect("a file").path()))
    };
    deploy_with_case("earlier");
    for path in nodes.iter().flat_map(uploads) {
        fs::remove_file(path).expect("a file");
    }
    deploy_with_case("current");
    // No node has the earlier case, which only the history names.
    for path in uploads(&nodes[0]) {
        fs::remove_file(path).expect("a file");
    }
    expect_output(&nodes[0], "backup saved", "Saved");

    // Each node needs a file from a node that cannot finish its own start either.
    nodes.iter_mut().for_each(Daemon::crash);
    for (node, lost) in nodes.iter_mut().zip([0, 1, 1]) {
        let files = Vec::from_iter(uploads(node));
        assert_eq!(files.len(), 2);
        fs::remove_file(&files[lost]).expect("a file");
        node.begin_again();
    }
    nodes.iter_mut().for_each(Daemon::expect_start);
    assert!(nodes.iter().all(|node| uploads(node).len() == 2));
    log_in_with_plugin(&nodes[0], "pump");
}

#[test]
fn check_says_how_to_convert_the_uploads_of_a_running_node() {
    let [node, _two, _three] = three_nodes_with(NAMES);
    let provider = TcpListener::bind("127.0.0.1:0").expect("a port");
    let issuer = provider.local_addr().expect("an address");
    let authority = Authority::new("company").pem();
    node.write("ca.pem", &authority);
    let set_oidc = format!(
        "config set admin.oidc.issuer=https://{issuer} admin.oidc.client_id=dunlin \
         admin.oidc.client_secret=hidden admin.oidc.roles.0.value=ops admin.oidc.roles.0.role=operate \
         admin.oidc.authorities=[\"upload:ca.pem\"]"
    );
    expect_output(&node, &set_oidc, "Saved");
    let check = || {
        let mut command = Command::new(binary());
        command.args(["check", "--config", "dunlin.toml"]);
        Program::start(command.current_dir(node.file("")))
    };
    WAIT.until("the node has stored the settings", || {
        check().succeed().join("\n").contains("[admin.oidc]")
    });

    let uploads = fs::read_dir(node.file("dunlin-data/uploads")).expect("a directory");
    let mut paths = uploads.map(|entry| entry.expect("a file").path());
    let stored = paths.find(|path| fs::read_to_string(path).is_ok_and(|text| text == authority));
    let stored = stored.expect("an upload");
    // Stands in for a file in Windows-1252 that an earlier release has accepted.
    fs::write(&stored, b"#\n# K\xFCche\n").expect("a file");
    let output = check().fail();
    let digest = stored.file_name().expect("a name").to_string_lossy();
    for part in [&*digest, "line 2 is not UTF-8", "iconv", "upload:NEW"] {
        assert!(output.contains(part), "{output}");
    }
}

#[test]
fn a_report_has_the_counters_of_each_node() {
    let nodes = three_nodes_with(NAMES);
    let _client = nodes[1].client("pump");
    let text = expect_output(&nodes[0], "report -", "stats");
    let report: Value = serde_json::from_str(&text).expect("JSON");
    let clients = ["dunlin-0", "dunlin-1", "dunlin-2"]
        .map(|name| &report["stats"][name]["gauges"]["clients_connected"]);
    assert_eq!(clients, [0, 1, 0]);
}

#[test]
fn differing_files_are_reported_and_each_node_can_refuse_a_change() {
    let mut nodes = three_nodes_with(&format!("{NAMES}tenants = [{{ name = 'own-{{node}}' }}]\n"));
    WAIT.ok(|| {
        let troubles = get(&nodes[0], "cluster")["troubles"].to_string();
        troubles
            .contains("tenants.own-2 (dunlin-0, dunlin-1 versus dunlin-2)")
            .then_some(())
            .ok_or(troubles)
    });
    WAIT.until("the alarm names the key", || {
        expect_output(&nodes[0], "alarms", "").contains("tenants.own-2 (dunlin-0")
    });
    expect_error(
        &nodes[0],
        "config set tenants.own-2.max_sessions=1",
        "dunlin-2: tenants.own-2: is read-only",
    );
    scope(|threads| {
        for (number, node) in nodes.iter_mut().enumerate() {
            threads.spawn(move || {
                expect_output(
                    node,
                    &format!("config set tenants.shared-{number}={{}}"),
                    "Saved",
                )
            });
        }
    });
    for node in &nodes {
        WAIT.some("all changes", || {
            (get(node, "config").to_string().matches("\"shared-").count() == 3).then_some(())
        });
    }
    nodes[1].configure("limits.connexions = 1\n");
    expect_error(&nodes[0], "reload", "dunlin-2: reloaded");
    expect_error(&nodes[0], "reload --dry-run", "dunlin-1: refused");
}

#[test]
fn reloading_a_plugin_reports_only_its_own_file_as_different() {
    let nodes = three_nodes_with(NAMES);
    let files = "access.acl_file = '{dir}/rules'\n\
                 plugins = [{ name = 'auth', path = '{dir}/auth.wasm', grants.crypto = true, config.key_set = 'main', \
                 key_sets = [{ name = 'main', secret = 'a-shared-secret-of-at-least-32-bytes' }] }]\n";
    for node in &nodes {
        node.write("rules", "topic a\n");
        write_login_plugin(node, 1);
        let settings = fs::read_to_string(node.file("dunlin.toml")).expect("settings");
        node.configure(&format!("{files}{settings}"));
    }
    expect_output(&nodes[0], "reload", "");
    // The invalid configuration comes first, so that the node refuses the reload that it starts by itself.
    nodes[2].configure("limits.connexions = 1\n");
    nodes[2].write("rules", "topic b\n");
    write_login_plugin(&nodes[2], 2);

    let (status, body) = nodes[0].http("POST", "/api/v1/plugins/auth/reload", "");
    assert_eq!(status, 204, "{body}");
    let expected = "plugin auth differs between nodes (dunlin-0, dunlin-1; dunlin-2)";
    WAIT.matching(
        || get(&nodes[0], "cluster")["troubles"].to_string(),
        |troubles: &String| troubles.contains(expected) && !troubles.contains("acl_file differs"),
    );
}

#[test]
fn a_node_that_cannot_start_leaves_its_sessions_where_they_are() {
    let token = "managed-0123456789abcdef";
    let [one, _two, mut three] = three_nodes_with(NAMES);
    expect_replicas(&one, 3);
    connect_persistent(&three, "pump").0.disconnect();
    three.signal(Signal::TERM);
    three.wait();
    let command = format!("config set admin.tokens.ops.role=read admin.tokens.ops.token={token}");
    expect_output(&one, &command, "Saved");
    // A failback would disconnect this client.
    let (mut pump, is_present) = connect_persistent(&one, "pump");
    assert!(is_present);

    // Errors in the node's own configuration end the start.
    let valid = fs::read_to_string(three.file("dunlin.toml")).expect("a file");
    let taken_port = format!("{valid}\n[[listeners]]\naddress = '{}'\n", one.listener(0));
    let missing_file = format!("access.acl_file = 'missing.acl'\n{valid}");
    for (settings, error) in [
        (taken_port, "another program"),
        (missing_file, "missing.acl"),
    ] {
        three.write("dunlin.toml", &settings);
        three.launch_again();
        let (code, output) = three.last_words();
        assert_eq!(code, Some(1));
        assert!(output.contains(error), "{output}");
        pump.ping();
    }

    // With a conflict, the node waits for other managed settings.
    three.write("dunlin.toml", &format!("admin.token = '{token}'\n{valid}"));
    three.begin_again();
    let line = three.expect_log("leaves its sessions on other nodes");
    assert!(line.contains("DUNLIN__ADMIN__TOKEN"), "{line}");
    WAIT.until("the other nodes show the error", || {
        let status = get(&one, "settings/status").to_string();
        status.contains("DUNLIN__ADMIN__TOKEN")
    });
    pump.ping();
    pump.disconnect();
    expect_output(&one, "config rollback --yes", "Saved");
    three.expect_start();
    assert!(connect_persistent(&three, "pump").1);
}

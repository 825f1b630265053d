//! Bans of clients: those that operators create, and those that the broker creates automatically.

use std::io::Write;

use dunlin_codec::{Connect, Property, ReasonCode, Version};
use dunlin_testkit::managed::{
    delete, get, log_in, log_in_with, password_of, request, resume_with_will, succeed, user,
};
use dunlin_testkit::settings::{expect_error, expect_output};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, properties};
use serde_json::{Value, json};

use crate::commands::dunlin;
use crate::deleted_users::reload;

const FILE: &str = "dunlin-data/bans.json";

fn ban_of(client_id: &str) -> Value {
    json!({ "kind": "client", "value": client_id })
}

fn document(daemon: &Daemon) -> String {
    std::fs::read_to_string(daemon.file("dunlin-data/access.json")).unwrap_or_default()
}

fn connect(client_id: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    }
}

fn bans(daemon: &Daemon) -> Vec<Value> {
    let (status, text) = daemon.http("GET", "/api/v1/bans", "");
    assert_eq!(status, 200, "{text}");
    let bans: Value = serde_json::from_str(&text).expect("JSON");
    bans["bans"].as_array().expect("a list").clone()
}

/// Connects through the PROXY protocol with `address` as the client's address.
fn connect_from(daemon: &Daemon, address: &str, connect: &Connect<'_>) -> (Client, ReasonCode) {
    let mut stream = daemon.dial();
    let header = format!("PROXY TCP4 {address} 10.0.0.1 49153 1883\r\n");
    stream.write_all(header.as_bytes()).expect("it reads");
    let (client, answer) = Client::request_over(stream, connect);
    (client, answer.connack().reason)
}

#[test]
fn a_manual_ban_lasts_until_it_is_lifted_and_survives_a_restart() {
    let mut daemon = Daemon::with("");
    let mut client = daemon.client("pump/1");
    let ban = r#"{"kind": "client", "value": "pump/1", "reason": "it is broken"}"#;
    assert_eq!(daemon.http("POST", "/api/v1/bans", ban).0, 200);
    client.expect_end(ReasonCode::AdministrativeAction);
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Banned);
    assert_eq!(daemon.ask(&connect("pump/2")).1, ReasonCode::Success);
    daemon.crash();
    daemon.start_again();
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Banned);
    assert_eq!(bans(&daemon)[0]["reason"], "it is broken");
    let lift = || daemon.http("DELETE", "/api/v1/bans/client/pump%2F1", "").0;
    assert_eq!((lift(), lift()), (200, 404));
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Success);
    daemon.crash();
    daemon.start_again();
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Success);
    for bad in [
        r#"{"kind": "client"}"#,
        r#"{"kind": "client", "value": ""}"#,
        r#"{"kind": "address", "value": "here"}"#,
        r#"{"kind": "all", "value": "x"}"#,
        r#"{"kind": "client", "value": "x", "minutes": 1}"#,
    ] {
        assert_eq!(daemon.http("POST", "/api/v1/bans", bad).0, 400, "{bad}");
    }
}

#[test]
fn a_question_names_the_ban_that_would_be_replaced() {
    let daemon = Daemon::with("");
    let permanent = json!({ "kind": "client", "value": "pump", "reason": "stolen" });
    let short = json!({ "kind": "client", "value": "pump", "seconds": 3600 });
    succeed(&daemon, "POST", "bans?confirm=false", &permanent);
    let (status, question) = request(&daemon, "POST", "bans?confirm=false", &short);
    assert_eq!(status, 428);
    assert_eq!(question["replaces"]["reason"], "stolen");
    assert_eq!(bans(&daemon)[0]["until_at"], Value::Null);
    for path in ["bans?confirm=true", "bans"] {
        assert!(succeed(&daemon, "POST", path, &short)["until_at"].is_u64());
    }

    let filter = "bans/matching?client_id=cp-*";
    let ask = || request(&daemon, "POST", filter, &json!({})).1;
    assert_eq!(ask().get("replaces"), None);
    let terms = json!({ "reason": "floods" });
    succeed(&daemon, "POST", &format!("{filter}&confirm=true"), &terms);
    assert_eq!(ask()["replaces"]["reason"], "floods");
}

#[test]
fn a_ban_is_not_lifted_in_place_of_the_one_that_it_has_replaced() {
    let daemon = Daemon::with("");
    let ban = |reason: &str| {
        let body = json!({ "kind": "client", "value": "pump", "reason": reason });
        succeed(&daemon, "POST", "bans", &body);
        let listed = bans(&daemon).remove(0);
        listed.get("version").unwrap_or(&listed["since_at"]).clone()
    };
    for (seen, expected) in [(ban("floods"), 409), (ban("stolen"), 200)] {
        let path = format!("bans/client/pump?if_version={seen}");
        assert_eq!(request(&daemon, "DELETE", &path, &Value::Null).0, expected);
    }
}

#[test]
fn a_banned_user_is_disconnected_and_others_are_not() {
    let daemon = Daemon::with("");
    let as_user = |client_id, name| Connect {
        username: Some(name),
        ..connect(client_id)
    };
    let mut ada = daemon.client_with(&as_user("tablet", "ada"));
    let mut eve = daemon.client_with(&as_user("phone", "eve"));
    let ban = r#"{"kind": "user", "value": "ada", "seconds": 1}"#;
    assert_eq!(daemon.http("POST", "/api/v1/bans", ban).0, 200);
    ada.expect_end(ReasonCode::AdministrativeAction);
    eve.ping();
    assert_eq!(daemon.ask(&as_user("other", "ada")).1, ReasonCode::Banned);
    // Wait until the ban of user ada expires.
    Wait::seconds(30).until("the ban expires", || bans(&daemon).is_empty());
    Wait::seconds(30).until("the ban is removed", || {
        !document(&daemon).contains("user/ada")
    });
    assert_eq!(daemon.ask(&as_user("other", "ada")).1, ReasonCode::Success);
}

fn connect_with_firmware(daemon: &Daemon, client_id: &str, version: &str) -> (Client, ReasonCode) {
    let firmware = properties(&[Property::UserProperty("fw", version)]);
    daemon.ask(&Connect {
        properties: firmware.as_properties(),
        ..connect(client_id)
    })
}

#[test]
fn a_ban_of_a_firmware_lasts_until_the_update_and_says_if_it_cannot_work() {
    let mut daemon = Daemon::with("presence.properties = ['fw']\n");
    let (mut old, _) = connect_with_firmware(&daemon, "old", "1.2");
    let (mut new, _) = connect_with_firmware(&daemon, "new", "2.0");
    let post = |query: &str| {
        request(
            &daemon,
            "POST",
            &format!("bans/matching?{query}"),
            &json!({}),
        )
    };
    for bad in [
        "",
        "&property=model=x",
        "&address=here",
        "&user=a&state=away",
    ] {
        assert_eq!(post(&format!("confirm=true{bad}")).0, 400, "{bad}");
    }
    let (status, preview) = post("property=fw=1.*");
    assert_eq!((status, &preview["connected"]), (428, &json!(1)));
    old.ping();
    assert_eq!(post("property=fw=1.*&confirm=true").0, 200);
    old.expect_end(ReasonCode::AdministrativeAction);
    new.ping();

    daemon.crash();
    daemon.start_again();
    let reason = |version| connect_with_firmware(&daemon, "later", version).1;
    assert_eq!(reason("1.3"), ReasonCode::Banned);
    assert_eq!(reason("2.0"), ReasonCode::Success);
    assert_eq!(bans(&daemon)[0]["value"], "property=fw=1.*");
    assert_eq!(bans(&daemon)[0].get("warning"), None);

    daemon.configure(LISTENER);
    reload(&daemon);
    Wait::seconds(30).matching(
        || get(&daemon, "alarms").to_string(),
        |alarms| alarms.contains("bans_ineffective"),
    );
    let (_, listed) = dunlin(&daemon, &["bans", "list"]);
    assert!(listed.contains("to presence.properties"), "{listed}");
    delete(&daemon, "bans/matching?property=fw=1.*");
    assert!(bans(&daemon).is_empty());
}

#[test]
fn a_change_of_the_settings_that_disables_a_ban_needs_a_confirmation() {
    let daemon = Daemon::with("");
    let effect = "Bans on the CONNECT property \"fw\" stop working";
    expect_output(
        &daemon,
        r#"config set presence.properties=["fw","model"]"#,
        "applied",
    );
    succeed(
        &daemon,
        "POST",
        "bans/matching?property=fw=1.*&confirm=true",
        &json!({}),
    );
    expect_output(
        &daemon,
        r#"config set presence.properties=["fw"]"#,
        "applied",
    );
    expect_output(
        &daemon,
        "config unset presence.properties --dry-run",
        effect,
    );
    expect_error(&daemon, "config unset presence.properties", effect);
    expect_output(&daemon, "config unset presence.properties --yes", effect);
    // A ban that already has no effect doesn't hold up other changes.
    expect_output(&daemon, "config set limits.topic_levels 7", "applied");
}

#[test]
fn a_star_or_question_mark_is_a_wildcard_or_a_character_as_the_caller_says() {
    let daemon = Daemon::with("");
    let run = |line: &str| dunlin(&daemon, &Vec::from_iter(line.split(' ')));
    let expect = |line: &str, is_success: bool, text: &str| {
        let (has_succeeded, output) = run(line);
        assert!(
            has_succeeded == is_success && output.contains(text),
            "{line}: {output}"
        );
    };
    let is_banned = |client_id| daemon.ask(&connect(client_id)).1 == ReasonCode::Banned;
    for name in ["cp-*", "cp-?"] {
        assert_eq!(request(&daemon, "POST", "bans", &ban_of(name)).0, 400);
        let add = format!("bans add client {name}");
        expect(&add, false, "--literal");
        expect(
            &format!("{add} --literal"),
            true,
            &format!("Banned client {name}"),
        );
        assert!(is_banned(name) && !is_banned("cp-1"));
        expect(&format!("bans delete client {name}"), true, "Unbanned");
    }

    for words in [
        "client cp-* --pattern",
        "address 127.0.0.0/8 --pattern",
        "device cp-?@127.0.0.1 --pattern",
        "filter --search P-1 --address 127.",
        "filter address=127.&search=p-1",
    ] {
        expect(&format!("bans add {words} --yes"), true, "Banned filter");
        assert!(is_banned("cp-1"), "{words}");
        expect(&format!("bans delete {words}"), true, "Unbanned");
        assert!(!is_banned("cp-1"), "{words}");
    }
    let add = "bans add client cp-* --pattern";
    expect(add, false, "add --yes");
    assert!(!is_banned("cp-1"));
    expect(&format!("{add} --yes"), true, "The filter matches");
    expect("bans delete client cp-*", false, "--pattern");
    expect("bans delete filter client_id=cp-*", true, "Unbanned");
    expect("bans add filter", false, "--property");
    expect("bans add client --user ada", false, "the kind `filter`");
}

#[test]
fn a_new_attribute_of_a_user_applies_a_ban_and_discards_wills() {
    let daemon = Daemon::with("");
    for name in ["ada", "bob"] {
        succeed(&daemon, "POST", "users", &user(name));
    }
    let (mut ada, _) = resume_with_will(&daemon, "ada", 600);
    let mut bob = log_in(&daemon, "bob");
    let path = "bans/matching?attribute=state=stolen&confirm=true";
    succeed(&daemon, "POST", path, &json!({ "reason": "reported" }));
    ada.ping();
    let set_state = |state: &str| {
        let change = json!({ "attributes": { "state": state } });
        succeed(&daemon, "PATCH", "users/ada", &change);
    };
    set_state("stolen");
    ada.expect_end(ReasonCode::AdministrativeAction);
    bob.ping();
    for password in [&*password_of("ada"), "wrong"] {
        assert_eq!(log_in_with(&daemon, "ada", password).1, ReasonCode::Banned);
    }
    Wait::seconds(30).until("the explanation names the ban", || {
        let explained = get(&daemon, "explain?client=ada&topic=t").to_string();
        explained.contains("the filter attribute=state=stolen bans this client: reported")
    });
    set_state("found");
    // The clean start ends the session, which would publish its delayed will.
    log_in(&daemon, "ada").ping();
    assert_eq!(daemon.metric("wills_published_total"), 0);
}

#[test]
fn guessing_passwords_leads_to_a_logged_ban() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("users"), "").expect("a file");
    let toml = format!(
        "access.password_file = \"users\"\nbans.failed_logins = 3\n{LISTENER}proxy_protocol = true\n"
    );
    let mut daemon = Daemon::prepared(directory, &toml);
    let ask = |daemon: &Daemon, address: &str, password: &str| {
        let connect = Connect {
            username: Some("root"),
            password: Some(password.as_bytes()),
            ..connect("x")
        };
        connect_from(daemon, address, &connect).1
    };
    for password in ["a", "b", "c"] {
        let refused = ask(&daemon, "192.0.2.7", password);
        assert_eq!(refused, ReasonCode::BadUserNameOrPassword);
    }
    let line = daemon.expect_log("banned address=");
    assert!(line.contains("banned address=192.0.2.7 "), "{line}");
    assert_eq!(ask(&daemon, "192.0.2.7", "d"), ReasonCode::Banned);
    let refused = ask(&daemon, "192.0.2.8", "d");
    assert_eq!(refused, ReasonCode::BadUserNameOrPassword);
    assert_eq!(bans(&daemon)[0]["value"], "192.0.2.7");
    Wait::seconds(30).until("the ban is saved", || daemon.file(FILE).exists());
    daemon.crash();
    daemon.start_again();
    assert_eq!(ask(&daemon, "192.0.2.7", "d"), ReasonCode::Banned);
    assert_eq!(get(&daemon, "access")["version"], 0);
}

#[test]
fn retired_devices_lock_out_nobody_behind_their_router() {
    let toml = format!("bans.failed_logins = 3\n{LISTENER}proxy_protocol = true\n");
    let daemon = Daemon::with(&toml);
    succeed(&daemon, "POST", "users", &user("pump"));
    let ask = |user: &str, password: &str| {
        let connect = Connect {
            username: Some(user),
            password: Some(password.as_bytes()),
            ..connect(user)
        };
        connect_from(&daemon, "192.0.2.7", &connect).1
    };
    for user in ["a", "b", "c", "d"] {
        assert_eq!(ask(user, user), ReasonCode::BadUserNameOrPassword);
    }
    assert_eq!(ask("pump", &password_of("pump")), ReasonCode::Success);
}

#[test]
fn asking_for_the_session_of_another_user_is_no_wrong_password() {
    let toml = format!("bans.failed_logins = 2\n{LISTENER}proxy_protocol = true\n");
    let daemon = Daemon::with(&toml);
    for name in ["ada", "bob"] {
        succeed(&daemon, "POST", "users", &user(name));
    }
    let ask = |client_id: &str, name: &str| {
        let password = password_of(name);
        let connect = Connect {
            username: Some(name),
            password: Some(password.as_bytes()),
            ..connect(client_id)
        };
        connect_from(&daemon, "192.0.2.7", &connect)
    };
    for client_id in ["1", "2", "3", "4"] {
        let (_ada, reason) = ask(client_id, "ada");
        assert_eq!(reason, ReasonCode::Success);
        assert_eq!(ask(client_id, "bob").1, ReasonCode::NotAuthorized);
    }
    assert_eq!(ask("own", "bob").1, ReasonCode::Success);
    assert!(bans(&daemon).is_empty());
}

#[test]
fn repeated_takeovers_ban_a_client_id_only_from_that_address() {
    let toml = format!(
        "access.allow_anonymous = true\nbans.connects = 3\n{LISTENER}proxy_protocol = true\n"
    );
    let mut daemon = Daemon::with(&toml);
    let connect = connect("pump");
    // Clients that send DISCONNECT are never banned for reconnecting too often.
    for _ in 0..10 {
        let (client, reason) = connect_from(&daemon, "192.0.2.7", &connect);
        assert_eq!(reason, ReasonCode::Success);
        client.disconnect();
    }
    let reconnects_until_banned = |_| {
        let (client, reason) = connect_from(&daemon, "192.0.2.8", &connect);
        client.lose();
        reason == ReasonCode::Banned
    };
    assert!((0..100).any(reconnects_until_banned));
    daemon.expect_log("banned address=192.0.2.8 kind=\"device\" value=\"pump@192.0.2.8\"");
    let elsewhere = connect_from(&daemon, "192.0.2.7", &connect).1;
    assert_eq!(elsewhere, ReasonCode::Success);
    let lifted = daemon.http("DELETE", "/api/v1/bans/device/pump@192.0.2.8", "");
    assert_eq!(lifted.0, 200, "{}", lifted.1);
    assert_eq!(
        connect_from(&daemon, "192.0.2.8", &connect).1,
        ReasonCode::Success
    );
}

#[test]
fn commands_add_list_and_delete_bans() {
    let daemon = Daemon::with("");
    let run = |arguments: &str, succeeds: bool, expected: &str| {
        let arguments: Vec<_> = arguments.split(' ').collect();
        let (succeeded, output) = super::commands::dunlin(&daemon, &arguments);
        assert!(
            succeeded == succeeds && output.contains(expected),
            "{output}"
        );
    };
    let mut client = daemon.client("pump/1");
    run(
        "bans add client pump/1 --for 1h30m --reason floods",
        true,
        "pump/1 until",
    );
    client.expect_end(ReasonCode::AdministrativeAction);
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Banned);
    let [since, until] =
        ["since_at", "until_at"].map(|key| bans(&daemon)[0][key].as_u64().unwrap());
    assert_eq!(until - since, 5_400_000);
    run("bans list", true, "floods");
    run("bans delete client pump/1", true, "Unbanned client pump/1.");
    assert_eq!(daemon.ask(&connect("pump/1")).1, ReasonCode::Success);

    run("bans add address 2001:db8::/64", true, "permanently");
    run("bans delete address 2001:db8::/64", true, "Unbanned");
    run("bans delete user ada", false, "no such ban");
    run("bans add address pump", false, "not an IP address");
    run("bans add user ada --for 10", false, "with a unit");
    run("bans add user ada --for 0s", false, "at least 1s");
    run("bans list", true, "No bans.");
}

#[test]
fn the_file_of_an_earlier_release_is_imported_once() {
    let mut daemon = Daemon::with("");
    let start_with_file = |daemon: &mut Daemon| {
        daemon.crash();
        daemon.write(
            FILE,
            r#"[{"kind":"client","value":"pump","until_at":null,"reason":"","by":"ada"}]"#,
        );
        daemon.start_again();
        Wait::seconds(30).until("the file is removed", || !daemon.file(FILE).exists());
        daemon.ask(&connect("pump")).1
    };
    assert_eq!(start_with_file(&mut daemon), ReasonCode::Banned);
    assert!(document(&daemon).contains(r#""format": 2"#));
    delete(&daemon, "bans/client/pump");
    assert_eq!(start_with_file(&mut daemon), ReasonCode::Success);
}

#[test]
fn bans_apply_without_a_writable_disk() {
    let memory = Daemon::with("store = \"memory\"\n");
    let broken = Daemon::with("");
    let obstacles =
        ["access", "bans"].map(|name| broken.file(&format!("dunlin-data/{name}.json.new")));
    for obstacle in &obstacles {
        std::fs::create_dir(obstacle).expect("a directory");
    }
    for (daemon, warns) in [(&memory, false), (&broken, true)] {
        let answer = succeed(daemon, "POST", "bans", &ban_of("pump"));
        assert_eq!(answer.to_string().contains("a restart may lose it"), warns);
        assert_eq!(daemon.ask(&connect("pump")).1, ReasonCode::Banned);
        delete(daemon, "bans/client/pump");
        assert_eq!(daemon.ask(&connect("pump")).1, ReasonCode::Success);
    }
    succeed(&broken, "POST", "bans", &ban_of("valve"));
    std::fs::remove_dir(&obstacles[0]).expect("a directory");
    Wait::seconds(30).until("the ban is stored", || document(&broken).contains("valve"));
}

#[test]
fn a_ban_is_no_change_of_users_and_rules() {
    let mut daemon = Daemon::with("");
    succeed(&daemon, "POST", "bans", &ban_of("pump"));
    succeed(&daemon, "POST", "users?version=0", &user("ada"));
    let first = daemon.expect_log_since_start("managed users and rules applied");
    assert!(first.contains("users=1"), "{first}");
    delete(&daemon, "bans/client/pump");
    assert_eq!(
        request(&daemon, "POST", "users?version=1", &user("bob")).0,
        409
    );
    succeed(&daemon, "POST", "users?version=2", &user("bob"));
}

#[test]
fn a_tenant_changes_only_its_own_bans_within_its_own_limit() {
    let daemon = Daemon::with(
        r#"
tenants = [{ name = "acme" }, { name = "other" }]
admin.tokens = [
    { name = "root", token = "root-0123456789abcdef", role = "admin" },
    { name = "acme", token = "acme-0123456789abcdef", role = "admin", tenant = "acme" },
]
"#,
    );
    let ask = |caller: &str, method: &str, path: &str, body: Value| {
        let headers = format!(
            "Authorization: Bearer {caller}-0123456789abcdef\r\nContent-Type: application/json\r\n"
        );
        daemon.http_with(
            method,
            &format!("/api/v1/bans{path}"),
            &headers,
            &body.to_string(),
        )
    };
    let long_ids = ["a", "b", "c", "d"].map(|id| format!("$tenant/acme/{}", id.repeat(65_000)));
    let too_long = "x".repeat(66_001);
    for (caller, kind, value, reason_bytes, status) in [
        ("acme", "user", "ada@acme", 1, 200),
        ("acme", "user", "eve@acme", 1, 200),
        ("root", "user", "eve@acme", 1, 200),
        ("acme", "user", "eve@acme", 1, 403),
        ("acme", "user", "eve@other", 1, 403),
        ("acme", "client", "pump", 1, 403),
        ("acme", "address", "192.0.2.7", 1, 403),
        ("acme", "client", long_ids[0].as_str(), 1, 200),
        ("acme", "client", long_ids[1].as_str(), 1, 200),
        ("acme", "client", long_ids[2].as_str(), 1, 200),
        ("acme", "client", long_ids[3].as_str(), 1, 409),
        ("root", "client", too_long.as_str(), 1, 400),
        ("root", "user", "eve@other", 1_001, 400),
        ("root", "user", "eve@other", 1_000, 200),
    ] {
        let ban = json!({ "kind": kind, "value": value, "reason": "x".repeat(reason_bytes) });
        assert_eq!(ask(caller, "POST", "", ban).0, status, "{caller} {value}");
    }
    let own_list = super::json(&ask("acme", "GET", "", Value::Null).2);
    for ban in own_list["bans"].as_array().expect("a list") {
        assert_eq!(ban["can_change"], ban["value"] != "eve@acme");
    }
    for (name, status) in [
        ("ada@acme", 200),
        ("eve@acme", 403),
        ("eve@other", 403),
        ("bob@other", 403),
    ] {
        assert_eq!(
            ask("acme", "DELETE", &format!("/user/{name}"), Value::Null).0,
            status,
            "{name}"
        );
    }
    let listed = ask("acme", "GET", "", Value::Null).2;
    assert!(
        listed.contains("eve@acme")
            && !listed.contains("eve@other")
            && !listed.contains("ada@acme")
    );
}

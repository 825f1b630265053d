//! Generated and overlapping passwords, attributes and expiry of managed users, and the deletion of many.

use dunlin_codec::ReasonCode;
use dunlin_testkit::managed::{
    get, log_in, log_in_with, password_of, request, rule, succeed, user,
};
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use crate::user_import::{command, expect_errors, is_accepted, users};

const IMPORT: &str = "access/users/import";
const DELETE: &str = "access/users/delete";
const WAIT: Wait = Wait::seconds(60).every_ms(50);
/// Beginning of the years 2020 and 2100.
const PAST: u64 = 1_577_836_800_000;
const FUTURE: u64 = 4_102_444_800_000;

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Returns the names on a page of users.
fn listed(daemon: &Daemon, query: &str) -> String {
    let page = get(daemon, &format!("users?{query}"));
    let users = page["users"].as_array().expect("a list");
    Vec::from_iter(users.iter().map(|user| text(&user["name"]))).join(" ")
}

fn import_generated(daemon: &Daemon, names: &[&str]) -> Value {
    let records = names
        .iter()
        .map(|name| json!({ "name": name, "generate": true }));
    succeed(
        daemon,
        "POST",
        IMPORT,
        &json!({ "users": Vec::from_iter(records) }),
    )
}

#[test]
fn generated_passwords_have_the_fast_hash_and_appear_only_in_the_response() {
    let mut daemon = Daemon::with("");
    let created = succeed(
        &daemon,
        "POST",
        "users",
        &json!({ "name": "ada", "generate": true }),
    );
    assert!(is_accepted(&daemon, "ada", text(&created["password"])));
    let changed = succeed(&daemon, "POST", "users/ada", &json!({ "generate": true }));
    assert!(is_accepted(&daemon, "ada", text(&changed["password"])));
    assert!(!is_accepted(&daemon, "ada", text(&created["password"])));
    let imported = import_generated(&daemon, &["bob"]);
    assert!(is_accepted(
        &daemon,
        "bob",
        text(&imported["passwords"]["bob"])
    ));

    let exported = succeed(&daemon, "POST", "access/users/export", &Value::Null);
    for user in exported["users"].as_array().expect("a list") {
        assert!(text(&user["password_hash"]).starts_with("$6$"), "{user}");
    }
    daemon.expect_log("password hashes exported");
    let shown = format!(
        "{exported}{}{}",
        get(&daemon, "users"),
        get(&daemon, "audit")
    );
    for password in [
        &created["password"],
        &changed["password"],
        &imported["passwords"]["bob"],
    ] {
        assert!(!shown.contains(text(password)) && !daemon.has_logged(text(password)));
    }
    for (path, body) in [
        ("users/ada", json!({ "generate": true, "password": "x" })),
        (IMPORT, json!({ "users": [{ "name": "cy" }] })),
        (
            IMPORT,
            json!({ "users": [{ "name": "cy", "generate": true, "password_hash": "x" }] }),
        ),
    ] {
        let (status, answer) = request(&daemon, "POST", path, &body);
        assert!(
            status == 400 && text(&answer["error"]).contains("set either"),
            "{answer}"
        );
    }
}

#[test]
fn both_passwords_work_until_the_old_one_ends() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    import_generated(&daemon, &["bob"]);
    let mut connected = log_in(&daemon, "ada");
    let rotation = json!({ "generate": true, "keep_old_seconds": 3_600 });
    // The first response is lost, so the backend repeats its request.
    let lost = succeed(&daemon, "POST", "users/ada", &rotation);
    let rotated = succeed(&daemon, "POST", "users/ada", &rotation);
    connected.ping();
    let shown = get(&daemon, "users/ada");
    assert!(rotated["old_password_ends_at"].is_u64(), "{rotated}");
    assert_eq!(
        shown["old_password_ends_at"],
        rotated["old_password_ends_at"]
    );
    assert_eq!(listed(&daemon, "uses_old_password=true"), "ada");
    assert_eq!(listed(&daemon, "uses_old_password=false"), "bob");
    assert!(users(&daemon, "list --uses-old-password").contains("in use, ends 2"));
    // The broker can't tell whether a device has stored the first password.
    assert!(is_accepted(&daemon, "ada", text(&lost["password"])));

    assert!(is_accepted(&daemon, "ada", text(&rotated["password"])));
    WAIT.until("the first login", || {
        listed(&daemon, "uses_old_password=true").is_empty()
    });
    let mut connected = log_in(&daemon, "ada");
    users(&daemon, "set ada --end-old-password");
    connected.expect_end(ReasonCode::NotAuthorized);
    assert!(!is_accepted(&daemon, "ada", &password_of("ada")));
    assert!(is_accepted(&daemon, "ada", text(&rotated["password"])));
    let trail = get(&daemon, "audit").to_string();
    for details in [
        "keep the old password for 1h",
        "change user ada; end the old password",
    ] {
        assert!(trail.contains(details), "{trail}");
    }
}

#[test]
fn the_commands_rotate_one_password_or_many() {
    let daemon = Daemon::with("");
    let old = import_generated(&daemon, &["ada", "bob"]);
    let ada = users(&daemon, "passwd ada --generate --keep-old 1h");
    daemon.write("fleet.csv", "name\nbob\n");
    let table = users(
        &daemon,
        "import fleet.csv --generate --replace --keep-old 1h",
    );
    let (_, bob) = table.rsplit_once(',').expect("a password");
    assert_eq!(listed(&daemon, "uses_old_password=true"), "ada bob");
    for (name, new) in [("ada", ada.as_str()), ("bob", bob)] {
        assert!(is_accepted(&daemon, name, text(&old["passwords"][name])));
        assert!(is_accepted(&daemon, name, new.trim_end()));
    }
}

#[test]
fn an_expired_user_is_disconnected_until_it_gets_a_later_expiry() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let mut connected = log_in(&daemon, "ada");
    succeed(
        &daemon,
        "PATCH",
        "users/ada",
        &json!({ "expires_at": PAST }),
    );
    connected.expect_end(ReasonCode::NotAuthorized);
    let (_, reason) = log_in_with(&daemon, "ada", &password_of("ada"));
    assert_eq!(reason, ReasonCode::NotAuthorized);
    assert!(users(&daemon, "show ada").contains("2020-01-01 00:00:00 (expired)"));

    users(&daemon, "set ada --expires 2100-01-01");
    log_in(&daemon, "ada");
    assert_eq!(get(&daemon, "users/ada")["expires_at"], FUTURE);
    users(&daemon, "set ada --expires never");
    assert!(get(&daemon, "users/ada")["expires_at"].is_null());
    let in_seconds = json!({ "expires_at": FUTURE / 1_000 });
    assert_eq!(request(&daemon, "PATCH", "users/ada", &in_seconds).0, 400);
}

#[test]
fn attributes_are_changed_one_by_one_and_filter_the_list() {
    let daemon = Daemon::with("");
    users(
        &daemon,
        "add ada --generate --attribute fw=1.2 --attribute site=north",
    );
    let bob = json!({ "name": "bob", "generate": true, "attributes": { "fw": "1.3" }, "expires_at": FUTURE });
    succeed(&daemon, "POST", "users", &bob);
    import_generated(&daemon, &["cy"]);
    for (query, expected) in [
        ("attribute=fw", "ada bob"),
        ("attribute=fw%3D1.%3F", "ada bob"),
        ("attribute=fw%3D1", ""),
        ("attribute=fw%3D1.*&attribute=site", "ada"),
        ("attribute=fw&search=B", "bob"),
    ] {
        assert_eq!(listed(&daemon, query), expected, "{query}");
    }
    let first = get(&daemon, "users?attribute=fw&limit=1");
    assert_eq!(first["total"], 2);
    let cursor = text(&first["next"]).replace(' ', "%20");
    assert_eq!(
        listed(&daemon, &format!("attribute=fw&after={cursor}")),
        "bob"
    );

    let before = get(&daemon, "users/ada");
    users(
        &daemon,
        "set ada --remove-attribute site --attribute owner=acme",
    );
    let after = get(&daemon, "users/ada");
    assert_eq!(after["attributes"], json!({ "fw": "1.2", "owner": "acme" }));
    assert!(after["created_at"].is_u64() && after["created_at"] == before["created_at"]);
    assert!(after["changed_at"].as_u64() >= before["changed_at"].as_u64());
    let table = users(&daemon, "list --attribute owner=ac*");
    assert!(
        table.contains("fw=1.2, owner=acme") && !table.contains("bob"),
        "{table}"
    );
    expect_errors(&daemon, "set ada --attribute $tenant=acme", &["without $"]);
    expect_errors(&daemon, "set ada", &["nothing to change"]);
    expect_errors(&daemon, "show nobody", &["no user is named"]);
}

#[test]
fn an_import_without_passwords_changes_only_existing_users_and_keeps_their_passwords() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let mut connected = log_in(&daemon, "ada");
    daemon.write("a.csv", "name,attribute.fw\nada,2\nbob,2\n");
    let error = "line 3, column 1 (name): the user is new and has no password";
    expect_errors(&daemon, "import a.csv --replace", &[error]);
    users(
        &daemon,
        "set ada --attribute site=north --attribute room=7 --attribute floor=1",
    );
    daemon.write("a.csv", "name,attribute.room,attribute.fw\nada,,2\n");
    expect_errors(&daemon, "import a.csv", &["add --replace"]);
    let done = users(&daemon, "import a.csv --replace");
    assert!(done.contains("1 given other attributes"), "{done}");

    let records = json!({ "users": [{ "name": "ada", "attributes": { "floor": null }, "expires_at": FUTURE }] });
    assert_eq!(request(&daemon, "POST", IMPORT, &records).0, 409);
    let done = succeed(&daemon, "POST", &format!("{IMPORT}?replace=true"), &records);
    assert_eq!(json!([done["updated"], done["replaced"]]), json!([1, 0]));
    let shown = get(&daemon, "users/ada");
    assert_eq!(shown["attributes"], json!({ "fw": "2", "site": "north" }));
    assert_eq!(shown["expires_at"], FUTURE);
    connected.ping();
    assert!(is_accepted(&daemon, "ada", &password_of("ada")));
    assert!(!get(&daemon, "audit").to_string().contains("set password"));
}

#[test]
fn many_users_are_deleted_in_one_change_that_can_be_repeated() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    import_generated(&daemon, &["bob", "cy"]);
    for name in ["ada", "certificate"] {
        succeed(
            &daemon,
            "POST",
            "acl?confirm=true",
            &rule(name, "read", "a"),
        );
    }
    let mut connected = log_in(&daemon, "ada");
    let names = json!({ "names": ["ada", "bob", "ada", "certificate"] });
    let expected = |version: u64| json!({ "version": version, "missing": [], "deleted": 2, "unknown": ["certificate"], "deleted_rules": [1] });
    let preview = succeed(&daemon, "POST", &format!("{DELETE}?dry_run=true"), &names);
    assert_eq!(preview, expected(4));
    connected.ping();
    assert_eq!(succeed(&daemon, "POST", DELETE, &names), expected(5));
    connected.expect_end(ReasonCode::NotAuthorized);

    let again = succeed(&daemon, "POST", DELETE, &names);
    assert_eq!(json!([again["version"], again["deleted"]]), json!([5, 0]));
    assert_eq!(listed(&daemon, "limit=10"), "cy");
    assert_eq!(get(&daemon, "acl")["rules"][0]["user"], "certificate");
    assert!(get(&daemon, "audit").to_string().contains("2 in total"));
}

#[test]
fn a_json_list_has_all_pages_and_can_be_deleted() {
    let daemon = Daemon::with("");
    let names = Vec::from_iter((0..1_200).map(|number| format!("pump-{number}")));
    import_generated(&daemon, &Vec::from_iter(names.iter().map(String::as_str)));
    daemon.write("page.json", &users(&daemon, "list --json --limit 1100"));
    expect_errors(&daemon, "delete --file page.json --yes", &["only a part"]);

    daemon.write("all.json", &users(&daemon, "list --json"));
    let output = command(&daemon, "delete --file all.json --yes").output();
    let output = output.expect("it runs");
    assert!(
        output.stdout.starts_with(b"1200 users deleted"),
        "{output:?}"
    );
    assert!(!String::from_utf8_lossy(&output.stderr).contains("Warning"));
}

#[test]
fn the_command_deletes_many_users_only_after_a_confirmation() {
    let daemon = Daemon::with("");
    import_generated(&daemon, &["ada", "bob", "cy", "dee", "eve"]);
    let arguments = "delete ada bob nobody";
    let plan = users(&daemon, &format!("{arguments} --dry-run"));
    assert!(
        plan.starts_with("2 users would be deleted, 1 unknown."),
        "{plan}"
    );
    let output = command(&daemon, arguments).output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    let parts = ["named nobody", "2 users would be deleted", "--yes"];
    assert!(
        !output.status.success() && parts.iter().all(|part| error.contains(part)),
        "{error}"
    );
    let done = users(&daemon, &format!("{arguments} --yes"));
    assert_eq!(done, "2 users deleted, 1 unknown (version 2).\n");

    daemon.write("broken.txt", "cy\ndee,x\n");
    expect_errors(
        &daemon,
        "delete --file broken.txt --yes",
        &["line 2", "No user was deleted"],
    );
    daemon.write("retired.txt", "\u{FEFF}cy\r\n\r\ndee\r\n");
    users(&daemon, "delete --file retired.txt --yes");
    let again = users(&daemon, "delete --file retired.txt --yes");
    assert!(again.starts_with("0 users deleted, 2 unknown."), "{again}");
    assert_eq!(listed(&daemon, "limit=10"), "eve");
}

//! `dunlin users import` and `export`, and generated passwords.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_auth::generate_password;
use dunlin_codec::ReasonCode;
use dunlin_testkit::managed::{expect_refusal, get, log_in, log_in_with, request, succeed, user};
use dunlin_testkit::{Daemon, Program, binary};
use serde_json::{Value, json};

pub fn command(daemon: &Daemon, arguments: &str) -> Command {
    let mut command = Command::new(binary());
    command.arg("users").args(arguments.split(' '));
    command.arg(format!("--admin={}", daemon.admin()));
    command.current_dir(daemon.file(""));
    command
}

/// Runs `dunlin users`, which must succeed. Returns its standard output.
pub fn users(daemon: &Daemon, arguments: &str) -> String {
    let output = command(daemon, arguments).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

pub fn expect_errors(daemon: &Daemon, arguments: &str, parts: &[&str]) {
    let error = Program::start(&mut command(daemon, arguments)).fail();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

pub fn is_accepted(daemon: &Daemon, name: &str, password: &str) -> bool {
    log_in_with(daemon, name, password).1 == ReasonCode::Success
}

/// Returns the body of a request to `access/users/read`.
pub fn user_file(content: impl AsRef<[u8]>) -> Value {
    json!({ "content_base64": BASE64_STANDARD.encode(content) })
}

fn read_private(daemon: &Daemon, name: &str) -> String {
    let metadata = fs::metadata(daemon.file(name)).expect("a file");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    fs::read_to_string(daemon.file(name)).expect("text")
}

#[test]
fn a_fleet_is_one_change_and_survives_a_restart() {
    let mut daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let devices = String::from_iter((0..20_000).map(|number| format!("pump-{number};\n")));
    daemon.write(
        "fleet.csv",
        &format!("User;Password\nbob;secret-of-bob\n{devices}"),
    );
    let import = "import fleet.csv --generate --secrets-file secrets.csv";
    let plan = users(&daemon, &format!("{import} --dry-run"));
    assert_eq!(plan, "20001 users would be created. Nothing was changed.\n");
    assert_eq!(users(&daemon, import), "20001 users created (version 2).\n");
    daemon.expect_log("import users");
    daemon.expect_log("pump-0");
    expect_errors(&daemon, import, &["secrets.csv: exists already"]);
    daemon.crash();
    daemon.start_again();
    let secrets = read_private(&daemon, "secrets.csv");
    assert_eq!(secrets.lines().count(), 20_001);
    for line in secrets.lines().skip(1).step_by(500) {
        let (name, password) = line.split_once(',').expect("two cells");
        assert!(is_accepted(&daemon, name, password), "{name}");
    }
    log_in(&daemon, "ada");
    log_in(&daemon, "bob");
}

#[test]
fn a_large_file_is_imported_in_batches_and_exported_in_pages() {
    let daemon = Daemon::with("");
    let generated = generate_password().expect("randomness");
    let row = |number: usize| format!("pump-{number:05},\"{}\"\n", generated.hash);
    let rows = String::from_iter((0..30_000).rev().map(row));
    daemon.write("fleet.csv", &format!("name,password_hash\n{rows}"));
    let done = users(&daemon, "import fleet.csv --if-version 0");
    assert!(
        done.starts_with("30000 users created (version 6)."),
        "{done}"
    );
    assert!(is_accepted(&daemon, "pump-29999", &generated.password));

    let listed = users(&daemon, "list --limit 26000");
    assert_eq!(listed.matches("managed\n").count(), 26_000);
    let (_, last) = listed.split_once("pump-25999 ").expect("the last user");
    assert!(last.contains("managed\n26000 of 30000 shown"), "{last}");
    users(&daemon, "export all.csv");
    let exported = read_private(&daemon, "all.csv").replace('"', "");
    let sorted = String::from_iter((0..30_000).map(row)).replace('"', "");
    assert_eq!(exported.lines().count(), 30_001);
    for (line, start) in exported.lines().skip(1).zip(sorted.lines()) {
        assert!(line.starts_with(start), "{line}");
    }

    daemon.write("more.csv", &format!("name,password_hash\n{rows}gone,\n"));
    let done = users(&daemon, "delete --file more.csv --yes --if-version 6");
    assert_eq!(done, "30000 users deleted, 1 unknown (version 8).\n");
    assert_eq!(get(&daemon, "access")["users"], 0);
}

#[test]
fn errors_are_reported_together_and_change_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let hash = generate_password().expect("randomness").hash;
    fs::write(directory.path().join("passwd"), format!("eve:{hash}\n")).expect("a file");
    let config = format!(
        "access.password_file = \"passwd\"\n{}",
        dunlin_testkit::LISTENER
    );
    let daemon = Daemon::prepared(directory, &config);
    succeed(&daemon, "POST", "users", &user("ada"));
    daemon.write("a.csv", "name,password\nbob,x\nada,x\n,x\neve,x\ncy,\n");
    let errors = [
        "a.csv: line 3, column 1 (name): the user exists already; add --replace",
        "a.csv: line 4, column 1 (name): the name is missing",
        "a.csv: line 5, column 1 (name): the user exists already in",
        "a.csv: line 6, column 2 (password): the user has no password",
    ];
    expect_errors(&daemon, "import a.csv", &errors);
    // The broker doesn't rely on the checks of the command.
    for (name, second, status) in [
        ("ada", &*hash, 409),
        ("eve", &hash, 409),
        ("abe", &hash, 400),
        (" x", &hash, 400),
        ("cy", "plain", 400),
    ] {
        let first = json!({ "name": "abe", "password_hash": hash });
        let body = json!({ "users": [first, { "name": name, "password_hash": second }] });
        let answer = request(&daemon, "POST", "access/users/import", &body);
        assert_eq!(answer.0, status, "{answer:?}");
    }
    assert_eq!(get(&daemon, "access")["version"], 1);
}

#[test]
fn the_api_reads_a_file_and_reports_the_lines_of_the_command() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let errors = |content: &[u8]| {
        let read = succeed(
            &daemon,
            "POST",
            "access/users/read?generate=true",
            &user_file(content),
        );
        assert_eq!(read["users"], json!([]));
        assert!(read["passwords_csv"].is_null());
        read["errors"].clone()
    };
    let rows = String::from_iter((0..297).map(|number| format!("pump-{number};;\n")));
    let text = format!("sep=;\nname;password;\n\n;;\n{rows}pump-0;;\nada;x;\n");
    let repeated = "line 302, column 1 (name): the user is also in line 5; keep only one row";
    let existing =
        "line 303, column 1 (name): the user exists already; skip or replace existing users";
    assert_eq!(errors(text.as_bytes()), json!([repeated, existing]));
    daemon.write("a.csv", &text);
    expect_errors(&daemon, "import a.csv --generate", &[repeated]);

    for (content, part) in [
        (&b"name\nzo\xEB"[..], "line 2 is not UTF-8"),
        (b"name,attributes\nbob,[]", "line 2, column 2 (attributes)"),
        (b"name,attribute.$a\nbob,1", "line 2, column 2 (attribute)"),
        (
            b"user_id,password_hash,salt\nbob,ab,cd",
            "those of `dunlin users import`",
        ),
    ] {
        let errors = errors(content).to_string();
        assert!(errors.contains(part), "{errors}");
    }
    let many = json!({ "passwords": vec!["x"; 21] });
    assert_eq!(request(&daemon, "POST", "access/users/hash", &many).0, 400);
    assert_eq!(get(&daemon, "access")["version"], 1);
}

#[test]
fn the_records_of_a_file_keep_their_passwords_when_an_import_is_repeated() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let file = user_file("name,password\nada,other\nbob,secret-of-bob\n'=pump,\n");
    let read = |flag: &str| {
        let path = format!("access/users/read?generate=true&{flag}=true");
        succeed(&daemon, "POST", &path, &file)
    };
    let counts = |read: &Value| {
        json!([
            read["created"],
            read["replaced"],
            read["skipped"],
            read["generated"]
        ])
    };
    assert_eq!(counts(&read("replace")), json!([2, 1, 0, 1]));
    let mut read = read("skip_existing");
    assert_eq!(counts(&read), json!([2, 0, 1, 1]));
    assert_eq!(
        read["chosen_passwords"],
        json!([{ "index": 0, "password": "secret-of-bob" }])
    );
    assert_eq!(read["users"][0], json!({ "name": "bob" }));

    let chosen = json!({ "passwords": ["secret-of-bob"] });
    let hashed = succeed(&daemon, "POST", "access/users/hash", &chosen);
    read["users"][0]["password_hash"] = hashed["hashes"][0].clone();
    let records = json!({ "users": read["users"] });
    for created in [2, 0] {
        let imported = succeed(&daemon, "POST", "access/users/import", &records);
        assert_eq!(imported["created"], created);
    }
    let table = read["passwords_csv"].as_str().expect("a table");
    let password = table.strip_prefix("\u{FEFF}name,password\n\"'=pump\",");
    assert!(is_accepted(
        &daemon,
        "=pump",
        password.expect("one row").trim_end()
    ));
    log_in(&daemon, "ada");
    log_in(&daemon, "bob");
}

#[test]
fn existing_users_are_skipped_or_replaced() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    daemon.write("a.csv", "name,password\nada,new\nbob,x\n");
    let done = users(&daemon, "import a.csv --skip-existing");
    assert_eq!(done, "1 user created, 1 skipped (version 2).\n");
    log_in(&daemon, "ada");
    expect_errors(
        &daemon,
        "import a.csv --replace --if-version 1",
        &["version 2, not 1"],
    );
    users(&daemon, "import a.csv --replace");
    expect_refusal(&daemon, "ada");
    assert!(is_accepted(&daemon, "ada", "new"));
}

#[test]
fn an_export_restores_the_same_users() {
    let (mut first, second) = (Daemon::with(""), Daemon::with(""));
    let names = ["=1+1", "+49", "-x", "@a", "'=b", "zoë, \"z\""];
    for name in names {
        succeed(&first, "POST", "users", &user(name));
    }
    let profile = json!({ "attributes": { "site": "=ä, \"b\"", "empty": "" }, "expires_at": 4_102_444_800_007_u64 });
    succeed(&first, "PATCH", "users/-x", &profile);
    users(&first, "export all.csv");
    first.expect_log("password hashes exported");
    let exported = read_private(&first, "all.csv");
    assert!(exported.contains("\n\"'=1+1\",\"$argon2id$"), "{exported}");
    second.write("all.csv", &exported);
    users(&second, "import all.csv");
    assert_eq!(users(&second, "export"), exported);
    for name in names {
        log_in(&second, name);
    }
    let again = users(&second, "import all.csv");
    assert_eq!(
        again,
        "0 users created, 6 unchanged. Nothing was changed.\n"
    );

    let third = Daemon::with("");
    third.write("all.json", &users(&first, "export --json"));
    users(&third, "import all.json");
    for other in [&second, &third] {
        assert_eq!(get(other, "users")["users"], get(&first, "users")["users"]);
    }
    users(&second, "set +49 --attribute site=south --expires 1d");
    expect_errors(&second, "import all.csv", &["add --replace"]);
    let done = users(&second, "import all.csv --replace");
    assert!(done.contains("1 given other attributes"), "{done}");
    let restored = get(&second, "users/%2B49");
    assert!(restored["expires_at"].is_null());
    // The file doesn't name this attribute.
    assert_eq!(restored["attributes"], json!({ "site": "south" }));

    users(&third, "set +49 --expires 2020-01-01");
    let others = r#"[{"name": "+49"}, {"name": "-x", "expires_at": "2099-01-01"}]"#;
    third.write("others.json", others);
    users(&third, "import others.json --replace");
    assert_eq!(get(&third, "users/%2B49")["expired"], true);
    users(&third, "import all.json --replace");
    assert!(get(&third, "users/%2B49")["expires_at"].is_null());
    assert_eq!(get(&third, "users/-x")["expires_at"], profile["expires_at"]);
}

#[test]
fn hashes_need_the_role_admin() {
    let daemon = Daemon::with(
        "admin.address = \"127.0.0.1:0\"\nadmin.token = \"0123456789abcdef\"\n\
         admin.tokens = [{ name = \"desk\", token = \"fedcba9876543210\", role = \"operate\" }]\n",
    );
    users(&daemon, "add ada --generate --admin-token 0123456789abcdef");
    let names = users(&daemon, "export --no-hashes --admin-token fedcba9876543210");
    assert_eq!(names, "name\nada\n");
    for route in ["import", "check", "export", "delete"] {
        let (path, token) = (
            format!("/api/v1/access/users/{route}"),
            "Authorization: Bearer fedcba9876543210\r\n",
        );
        assert_eq!(daemon.http_with("POST", &path, token, "").0, 403, "{route}");
    }
}

#[test]
fn generated_passwords_are_not_lost_silently_or_shown_after_a_refusal() {
    let daemon = Daemon::with("");
    let old = users(&daemon, "add ada --generate");
    daemon.write("a.csv", "name\nada\n");
    let fail_to_write = |arguments: &str, expected: &str| {
        let full = fs::File::create("/dev/full").expect("a device");
        let output = command(&daemon, arguments)
            .stdout(full)
            .output()
            .expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(expected),
            "{error}"
        );
    };
    fail_to_write("import a.csv --generate --replace", "nothing was changed");
    for arguments in ["add ada --generate", "passwd bob --generate"] {
        let output = command(&daemon, arguments).output().expect("it runs");
        assert!(
            !output.status.success() && output.stdout.is_empty(),
            "{output:?}"
        );
    }
    assert!(is_accepted(&daemon, "ada", old.trim_end()));
    // The file of a refused change is removed, so its name is free again.
    expect_errors(
        &daemon,
        "add ada --generate --secrets-file new",
        &["No generated password"],
    );
    users(&daemon, "passwd ada --generate --secrets-file new");
    assert!(is_accepted(
        &daemon,
        "ada",
        read_private(&daemon, "new").trim_end()
    ));
    assert!(!is_accepted(&daemon, "ada", old.trim_end()));
    fail_to_write("passwd ada --generate", "Set another");
}

#[test]
fn rows_that_would_give_another_user_are_errors() {
    let daemon = Daemon::with("tenants = [{ name = \"north\" }]\n");
    let digest = "5e".repeat(32);
    let separators = ",".repeat(20_000);
    for (text, error) in [
        ("name,password\nada,NULL", "a missing value"),
        ("name\tpassword\nada\t\\N", "a missing value"),
        ("name,password\n(null),x", "a missing value"),
        ("name,password,tenant\nada,x,NULL", "a missing value"),
        ("name,password,salt\nada,XohImNoo,abc", "separate `salt`"),
        (
            &format!("name,password,salt\nada,{digest},"),
            "separate `salt`",
        ),
        (
            &format!("name,hash,salt\nada,{digest},abc"),
            "separate `salt`",
        ),
        ("name,password\nada,pbkdf2_sha256$9$a$b", "unsupported hash"),
        ("name,password,tenant\nada,x,North", "no such tenant"),
        ("name,password,mountpoint\nada,x,south", "no such tenant"),
        ("name,password,tenant\nada,x,Acme Inc", "letters, digits"),
        ("name,password,tenant\nada,x,zenith.io", "letters, digits"),
        (
            "name,password,tenant\nada@north,x,north",
            "already ends with",
        ),
        (
            &format!("name,password\n{separators}\nada,x"),
            "16384 columns",
        ),
    ] {
        daemon.write("a.csv", text);
        for arguments in ["import a.csv", "import a.csv --dry-run --generate"] {
            expect_errors(&daemon, arguments, &["line 2", error]);
        }
    }
    assert_eq!(users(&daemon, "export --no-hashes"), "name\n");
}

#[test]
fn exports_of_other_systems_give_the_intended_users() {
    let daemon = Daemon::with("tenants = [{ name = \"north\" }]\n");
    let generated = generate_password().expect("randomness");
    let token = "5e".repeat(16);
    let rows = format!(
        "ada,\"NULL\",,NULL,north\n\"NULL\",,{},abc,",
        generated.hash
    );
    daemon.write(
        "a.csv",
        &format!("user_id,password,password_hash,salt,namespace\n{rows}"),
    );
    users(&daemon, "import a.csv");
    assert!(is_accepted(&daemon, "ada@north", "NULL"));
    assert!(is_accepted(&daemon, "NULL", &generated.password));
    assert_eq!(
        users(&daemon, "export --no-hashes"),
        "name\n\"NULL\"\nada@north\n"
    );

    daemon.write("a.csv", &format!("name,password\npump,{token}"));
    let output = Program::start(&mut command(&daemon, "import a.csv")).succeed();
    assert!(output.concat().contains("hexadecimal hash"), "{output:?}");
    assert!(is_accepted(&daemon, "pump", &token));
}

#[test]
fn names_with_an_unknown_tenant_get_a_warning() {
    let daemon = Daemon::with("tenants = [{ name = \"north\", users = [\"pi@home\"] }]\n");
    daemon.write("a.csv", "name,password\nbob@North,x");
    for (arguments, is_unknown) in [
        ("add ada@south --generate", true),
        ("import a.csv --dry-run", true),
        ("import a.csv", true),
        ("add ada@north --generate", false),
        ("add ada@example.org --generate", false),
        ("add pi@home --generate", false),
    ] {
        let output = Program::start(&mut command(&daemon, arguments)).succeed();
        assert_eq!(
            output.concat().contains("[[tenants]]"),
            is_unknown,
            "{output:?}"
        );
    }
}

#[test]
fn an_import_does_only_what_its_preview_has_shown() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let path = "access/users/read?generate=true&replace=true";
    let read = succeed(
        &daemon,
        "POST",
        path,
        &user_file("name,password\nada,\nbob,\n"),
    );
    assert_eq!(read["existing"], json!(["ada"]));
    let records = json!({ "users": read["users"], "replace_only": read["existing"] });
    let import = || {
        request(
            &daemon,
            "POST",
            "access/users/import?replace=true",
            &records,
        )
        .0
    };

    succeed(&daemon, "POST", "users", &user("bob"));
    assert_eq!(import(), 409);
    log_in(&daemon, "bob");
    for name in ["users/ada", "users/bob"] {
        succeed(&daemon, "DELETE", name, &Value::Null);
    }
    assert_eq!(import(), 409);
    succeed(&daemon, "POST", "users", &user("ada"));
    assert_eq!([import(), import()], [200, 200]);
}

#[test]
fn a_change_fails_if_the_user_has_another_date_than_the_caller_has_seen() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    for (method, body) in [
        ("POST", json!({ "generate": true })),
        ("PATCH", json!({ "attributes": { "site": "a" } })),
        ("DELETE", Value::Null),
    ] {
        let date = get(&daemon, "users/ada")["changed_at"]
            .as_u64()
            .expect("a date");
        for (seen, expected) in [(date - 1, 409), (date, 200)] {
            let path = format!("users/ada?if_changed_at={seen}");
            assert_eq!(
                request(&daemon, method, &path, &body).0,
                expected,
                "{method}"
            );
        }
    }
}

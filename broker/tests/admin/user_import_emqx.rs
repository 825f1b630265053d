//! `dunlin users import` with the files of EMQX.

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::emqx::EmqxHash;
use dunlin_testkit::managed::{get, log_in, log_in_with, rule, succeed, user};
use dunlin_testkit::{Client, Daemon, LISTENER, Program, dial, input};
use serde_json::json;

use crate::user_import::{command, expect_errors, is_accepted, users};

/// SHA-256 of the salt `salt` and the password `secret`.
const DIGEST: &str = "bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35";
const HEADER: &str = "user_id,password_hash,salt,is_superuser,namespace";
const IMPORT: &str = "import a.csv --hash-algorithm sha256 --salt-position prefix";

/// Writes a file with the password `secret` for each name, value of `is_superuser` and namespace.
fn write_users(daemon: &Daemon, rows: &[(&str, &str, &str)]) {
    let rows = rows.iter().map(|(name, is_superuser, namespace)| {
        format!("{name},{DIGEST},salt,{is_superuser},{namespace}\n")
    });
    daemon.write("a.csv", &format!("{HEADER}\n{}", String::from_iter(rows)));
}

#[test]
fn users_of_each_hash_format_log_in_with_their_password_only() {
    let settings = "bans.failed_logins = 0\n";
    let mut first = Daemon::with(settings);
    let hashes = EmqxHash::all();
    for (
        number,
        EmqxHash {
            algorithm,
            salt,
            hash,
        },
    ) in hashes.iter().enumerate()
    {
        let options = algorithm.iter().map(|(key, value)| match *key {
            "name" => format!(" --hash-algorithm={value}"),
            _ => format!(" --{}={value}", key.replace('_', "-")),
        });
        let options = String::from_iter(options);
        let entry = json!({ "user_id": format!("json-{number}"), "password_hash": hash, "salt": salt, "is_superuser": false });
        for text in [
            format!("{HEADER}\r\ncsv-{number},{hash},{salt},FALSE,\r\n"),
            format!("\u{FEFF}{:#}", json!([entry])),
        ] {
            first.write("users", &text);
            users(&first, &format!("import users{options}"));
        }
    }
    first.crash();
    first.start_again();
    let second = Daemon::with(settings);
    second.write("all.csv", &users(&first, "export"));
    users(&second, "import all.csv");
    for (daemon, format) in [(&first, "csv"), (&second, "json")] {
        let names = Vec::from_iter((0..hashes.len()).map(|number| format!("{format}-{number}")));
        let mut guesses = Vec::new();
        for (name, hash) in names.iter().zip(&hashes) {
            assert!(is_accepted(daemon, name, "secret"), "{:?}", hash.algorithm);
            for wrong in hash.wrong_passwords() {
                guesses.push(connect(name, wrong));
            }
        }
        for (guess, reason) in guesses.iter().zip(daemon.ask_all(&guesses)) {
            assert_eq!(reason, ReasonCode::BadUserNameOrPassword, "{guess:?}");
        }
    }
}

fn connect<'a>(name: &'a str, password: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt5,
        client_id: "c",
        username: Some(name),
        password: Some(password.as_bytes()),
        ..Connect::default()
    }
}

#[test]
fn the_algorithm_is_never_guessed() {
    let daemon = Daemon::with("");
    write_users(&daemon, &[("ada", "false", "")]);
    for (options, error) in [
        ("", "the length suggests sha256 with --salt-position"),
        (" --hash-algorithm sha256", "add --salt-position"),
        (
            " --hash-algorithm md5 --salt-position prefix",
            "expected 32 hexadecimal digits, but found 64",
        ),
        (" --hash-algorithm bcrypt", "not a bcrypt hash"),
        (
            " --hash-algorithm plain --salt-position prefix",
            "not a password with its salt",
        ),
        (
            " --hash-algorithm pbkdf2 --mac-fun sha --iterations 9",
            "--dk-length",
        ),
        (
            " --hash-algorithm pbkdf2 --mac-fun sha256 --iterations 2000001",
            "1 to 2000000",
        ),
    ] {
        expect_errors(
            &daemon,
            &format!("import a.csv{options}"),
            &["line 2, column 2", error],
        );
    }
    expect_errors(
        &daemon,
        "import a.csv --hash-algorithm pbkdf2",
        &["--iterations"],
    );
    expect_errors(
        &daemon,
        &format!("{IMPORT} --iterations 9"),
        &["need --hash-algorithm pbkdf2"],
    );

    let check = |import: &str| {
        let arguments = format!("{import} --check-password ada --password-stdin");
        let output = command(&daemon, &arguments)
            .stdin(input("secret\n"))
            .output();
        String::from_utf8(output.expect("it runs").stderr).expect("text")
    };
    let error = check(&IMPORT.replace("prefix", "suffix"));
    assert!(error.contains("doesn't match"), "{error}");
    assert_eq!(get(&daemon, "access")["version"], 0);
    assert_eq!(check(IMPORT), "The password of \"ada\" matches.\n");
    assert!(is_accepted(&daemon, "ada", "secret"));

    daemon.write("a.csv", &format!("user_id,password_hash\nbob,{DIGEST}"));
    expect_errors(&daemon, IMPORT, &["has no column `salt`"]);
}

#[test]
fn superusers_get_all_topics_of_their_tenant_and_change_nothing_for_others() {
    let daemon = Daemon::with("tenants = [{ name = \"north\" }]\n");
    succeed(&daemon, "POST", "users", &user("ada"));
    write_users(
        &daemon,
        &[
            ("root", "true", ""),
            ("boss", "WAHR", "north"),
            ("pump", "0", ""),
        ],
    );
    let done = users(&daemon, IMPORT);
    assert!(done.contains("get no rules"), "{done}");
    assert_eq!(get(&daemon, "access")["rules"], 0);

    succeed(
        &daemon,
        "POST",
        "acl?confirm=true",
        &rule("ada", "readwrite", "t"),
    );
    let done = users(&daemon, IMPORT);
    assert!(done.contains("Superusers (2, such as"), "{done}");
    assert!(users(&daemon, IMPORT).contains("Nothing was changed"));
    assert_eq!(get(&daemon, "access")["rules"], 5);
    let [mut root, mut boss, mut pump] = ["root", "boss@north", "pump"].map(|name| {
        let (mut client, reason) = log_in_with(&daemon, name, "secret");
        assert_eq!(reason, ReasonCode::Success, "{name}");
        client.subscribe("#", Qos::AtMostOnce);
        client
    });
    log_in(&daemon, "ada").publish("t", b"outside", Qos::AtLeastOnce);
    root.expect_message("t", b"outside");
    boss.publish("any", b"inside", Qos::AtMostOnce);
    boss.expect_message("any", b"inside");
    root.publish("any", b"last", Qos::AtMostOnce);
    root.expect_message("any", b"last");
    succeed(&daemon, "POST", "acl", &rule("pump", "read", "own"));
    root.publish("own", b"first", Qos::AtMostOnce);
    pump.expect_message("own", b"first");
}

#[test]
fn a_former_superuser_gets_a_warning_until_its_rules_are_deleted() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    succeed(
        &daemon,
        "POST",
        "acl?confirm=true",
        &rule("ada", "readwrite", "t"),
    );
    let import = |rows: &[_]| {
        write_users(&daemon, rows);
        users(&daemon, IMPORT)
    };
    let warning = "is not a superuser in this import";
    let done = import(&[
        ("root", "true", ""),
        ("boss", "true", ""),
        ("chief", "true", ""),
    ]);
    assert!(!done.contains(warning), "{done}");

    // The first import creates a user, and the second changes nothing.
    let rows = [
        ("root", "false", ""),
        ("boss", "true", ""),
        ("pump", "false", ""),
    ];
    let outputs = [import(&rows), import(&rows)];
    for done in &outputs {
        assert_eq!(done.matches(warning).count(), 1, "{done}");
        assert!(done.contains(&format!("\"root\" {warning}")), "{done}");
    }
    for advice in outputs[0].split("`dunlin acl delete ").skip(1) {
        let (id, _) = advice.split_once('`').expect("the end of the command");
        succeed(&daemon, "DELETE", &format!("acl/{id}"), &json!(null));
    }
    assert_eq!(get(&daemon, "access")["rules"], 5);
    assert!(!import(&rows).contains(warning));
}

#[test]
fn the_admin_of_a_tenant_cannot_import_superusers() {
    let daemon = Daemon::with(
        "tenants = [{ name = \"north\" }]\n\
         admin.tokens = [{ name = \"tom\", token = \"fedcba9876543210\", role = \"admin\", tenant = \"north\" }]\n\
         admin.token = \"0123456789abcdef\"\n\
         admin.address = \"127.0.0.1:0\"\n",
    );
    write_users(&daemon, &[("ada", "false", "")]);
    users(&daemon, &format!("{IMPORT} --admin-token 0123456789abcdef"));
    write_users(&daemon, &[("boss", "true", "north")]);
    let import = format!("{IMPORT} --admin-token fedcba9876543210");
    expect_errors(
        &daemon,
        &import,
        &["only the broker's operator can import superusers"],
    );
    write_users(&daemon, &[("boss", "false", "north")]);
    users(&daemon, &import);
}

#[test]
fn devices_in_namespaces_keep_their_user_names() {
    let daemon = Daemon::start(&format!(
        "tenants = [{{ name = \"north\", users = [\"pump\"] }}, {{ name = \"south\" }}, {{ name = \"east\" }}]\
         {LISTENER}{LISTENER}tenant = \"south\"\n"
    ));
    for (rows, error) in [
        (&[("ada", "", "west")][..], "no such tenant"),
        (
            &[("pump", "", ""), ("pump", "", "north")],
            "in the `users` of a tenant",
        ),
        (
            &[("pi@south", "", ""), ("ada", "", "north")],
            "would join that tenant",
        ),
    ] {
        write_users(&daemon, rows);
        expect_errors(&daemon, IMPORT, &["line 2", error]);
    }
    let import = |rows: &[_]| {
        write_users(&daemon, rows);
        Program::start(&mut command(&daemon, IMPORT))
            .succeed()
            .concat()
    };
    let output = import(&[("pump", "", "north"), ("pump", "", "south")]);
    assert!(!output.contains("needs a listener"), "{output}");
    let output = import(&[("pump", "", "south"), ("pump", "", "east")]);
    for part in ["namespaces (1)", "needs a listener with tenant = \"east\""] {
        assert!(output.contains(part), "{output}");
    }
    let _clients = [0, 1].map(|listener| {
        let connect = connect("pump", "secret");
        let (client, frame) = Client::request_over(dial(daemon.listener(listener)), &connect);
        assert_eq!(frame.connack().reason, ReasonCode::Success);
        client
    });
    for tenant in ["north", "south"] {
        get(&daemon, &format!("clients/%24tenant%2F{tenant}%2Fc"));
    }
}

//! `dunlin import-mosquitto` and `dunlin check` with Mosquitto's files.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use dunlin_auth::set_password;
use dunlin_config::load::load_mosquitto_conf;
use dunlin_config::print;
use dunlin_testkit::binary;
use tempfile::TempDir;

/// Creates a directory with a mosquitto.conf.
fn file(text: &str) -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("m.conf");
    fs::write(&path, text).expect("write file");
    (directory, path)
}

/// `dunlin import-mosquitto` also works if the directories in the mosquitto.conf do not exist.
#[test]
fn persistence_settings_are_printed() {
    let (_directory, path) = file(
        "persistence true\npersistence_location /no/such/place\nautosave_interval 10\n\
         queue_qos0_messages true\nmax_queued_messages 50\nmax_queued_bytes 4096\n\
         persistent_client_expiration 1w\n",
    );
    let output = Command::new(binary())
        .arg("import-mosquitto")
        .arg(&path)
        .output()
        .expect("start process");
    assert!(output.status.success());
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    let printed = String::from_utf8(output.stdout).expect("UTF-8 text");
    for line in [
        "data_dir = \"/no/such/place/dunlin-data\"",
        "queued_messages = 50",
        "queued_bytes = \"4 KiB\"",
        "queue_qos0 = true",
        "session_expiry_max = \"7d\"",
    ] {
        assert!(printed.lines().any(|one| one == line), "{line}: {printed}");
    }
    // The printed TOML omits `store = "disk"`, because it is the default.
    assert!(!printed.contains("store ="), "{printed}");
    let (_directory, path) = file("persistence false");
    let memory = print::to_toml(
        &load_mosquitto_conf(path)
            .expect("valid configuration")
            .config,
    );
    assert!(memory.contains("store = \"memory\""), "{memory}");
}

/// `dunlin import-mosquitto` warns about settings that the operator must add, and about those that depend on this
/// machine.
#[test]
fn imported_bridges_cause_warnings() {
    let bridge = "address far\ntopic #\nremote_username u\nremote_password p\n";
    let (_directory, path) = file(&format!(
        "connection a\n{bridge}connection b\n{bridge}remote_clientid id\n"
    ));
    let output = Command::new(binary())
        .arg("import-mosquitto")
        .arg(&path)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(
        warnings.lines().collect::<Vec<_>>(),
        [
            "warning: bridge a: remote_clientid contains the host name of this machine; check that it is correct",
            "warning: bridge a: remote_password is not exported; add it manually",
            "warning: bridge b: remote_password is not exported; add it manually",
        ]
    );
}

#[test]
fn names_in_imported_files_are_escaped() {
    let security = r##"{ "defaultACLAccess": {}, "clients": [
        { "username": "eve\nwarning: forged\u202e", "roles": [] } ], "groups": [], "roles": [] }"##;
    let directory = tempfile::tempdir().expect("temporary directory");
    fs::write(directory.path().join("security.json"), security).expect("write file");
    let output = Command::new(binary())
        .args(["import-mosquitto", "security.json"])
        .current_dir(&directory)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(warnings.lines().count(), 1, "{warnings}");
    assert!(
        warnings.contains(r"eve\nwarning: forged\u{202e}"),
        "{warnings}"
    );
}

#[test]
fn check_warns_about_users_without_patterns() {
    let (directory, path) = file("listener 1883\npassword_file users\nacl_file acl\n");
    for user in ["ann", "a/b"] {
        set_password(&directory.path().join("users"), user, b"secret").expect("add user");
    }
    fs::write(
        directory.path().join("acl"),
        "pattern readwrite users/%u/#\n",
    )
    .expect("write file");
    let output = Command::new(binary())
        .args(["check", "--mosquitto-conf"])
        .arg(&path)
        .current_dir(&directory)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    let expected = "patterns with %u do not apply";
    assert!(
        warnings.contains(expected) && warnings.contains("user=\"a/b\" users=1"),
        "{warnings}"
    );
}

#[test]
fn an_sqlite_store_is_refused_with_advice() {
    let directory = tempfile::tempdir().expect("temporary directory");
    for name in ["mosquitto.sqlite3", "mosquitto.db"] {
        let header = b"SQLite format 3\0\x10\0\x02\x02\0";
        fs::write(directory.path().join(name), header).expect("write file");
        let output = Command::new(binary())
            .args(["import-mosquitto", name])
            .current_dir(&directory)
            .output()
            .expect("start process");
        assert!(!output.status.success());
        let error = String::from_utf8(output.stderr).expect("UTF-8 text");
        let cause = format!("{name} is an SQLite database");
        assert!(error.contains(&cause), "{error}");
        assert!(error.contains("mosquitto.md#versions"), "{error}");
    }
}

//! Configuration files mean the same in all encodings and with all line endings that editors use.

use std::fs;
use std::path::Path;
use std::process::Command;

use dunlin_auth::{PasswordFile, set_password};
use dunlin_testkit::binary;

/// Returns the text in each supported form.
fn variants(text: &str) -> Vec<Vec<u8>> {
    let mut variants = Vec::new();
    for line_break in ["\n", "\r\n", "\r"] {
        let text = text.replace('\n', line_break);
        let marked = format!("\u{FEFF}{text}");
        variants.extend([
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars()
                .map(|it| u8::try_from(it).expect("Latin-1"))
                .collect(),
            marked.into_bytes(),
            text.into_bytes(),
        ]);
    }
    variants
}

/// Runs `dunlin` in the directory. Returns whether it succeeded, and its output.
fn dunlin(directory: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(binary());
    let output = command.args(arguments).current_dir(directory).output();
    let output = output.expect("start process");
    let text = String::from_utf8([output.stderr, output.stdout].concat());
    (output.status.success(), text.expect("UTF-8 text"))
}

#[test]
fn mosquitto_conf_and_included_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    fs::create_dir(directory.join("conf.d")).expect("a directory");
    let main = variants("# Küche\nlistener 1883\ninclude_dir conf.d\n");
    let included = variants("# Büro\nlistener 1884\nmount_point büro/\n");
    for (main, included) in main.iter().zip(included) {
        fs::write(directory.join("m.conf"), main).expect("a file");
        fs::write(directory.join("conf.d/a.conf"), &included).expect("a file");
        let (is_valid, output) = dunlin(directory, &["import-mosquitto", "m.conf"]);
        let listeners = "[[listeners]]\naddress = \"[::]:1883\"\n\n\
                         [[listeners]]\naddress = \"[::]:1884\"\nmount_point = \"büro/\"\n";
        assert!(is_valid && output.contains(listeners), "{output}");
        let is_latin_1 = included.starts_with(b"# B\xFC");
        assert_eq!(
            output.contains("a.conf:3: is not UTF-8"),
            is_latin_1,
            "{output}"
        );
        assert!(!output.contains("m.conf:1"), "{output}");
    }
}

#[test]
fn toml_and_acl_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let toml = variants("# Küche\naccess.acl_file = \"küche\"\n");
    for (toml, acl) in toml
        .iter()
        .zip(variants("# Regeln\nuser jörg\ntopic büro/#/x\n"))
    {
        fs::write(directory.join("d.toml"), toml).expect("a file");
        fs::write(directory.join("küche"), acl).expect("a file");
        let (is_valid, output) = dunlin(directory, &["check", "--config", "d.toml"]);
        assert!(
            !is_valid && output.contains("küche:3:") && output.contains("büro/#/x"),
            "{output}"
        );
    }
}

#[test]
fn toml_in_latin_1_causes_a_warning() {
    let directory = tempfile::tempdir().expect("a directory");
    let text = b"# K\xFCche\raccess.auto_id_prefix = \"k\xFCche\"\r";
    fs::write(directory.path().join("d.toml"), text).expect("a file");
    let (is_valid, output) = dunlin(directory.path(), &["check", "--config", "d.toml"]);
    assert!(
        is_valid && output.contains("d.toml:2: is not UTF-8"),
        "{output}"
    );
    assert!(output.contains("auto_id_prefix = \"küche\""), "{output}");
}

#[test]
fn password_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    set_password(&file, "jörg", b"secret").expect("a user");
    let text = format!("# Users\n{}", fs::read_to_string(&file).expect("a file"));
    for variant in variants(&text) {
        fs::write(&file, variant).expect("a file");
        let users = PasswordFile::load(&file).expect("a valid file");
        assert_eq!(users.users().collect::<Vec<_>>(), ["jörg"]);
        assert_eq!(users.verify("jörg", b"secret"), Ok(true));
    }
}

#[test]
fn dynamic_security_files() {
    let text = r#"{
        "clients": [{ "username": "jörg", "roles": [{ "rolename": "r" }] }],
        "roles": [{ "rolename": "r", "acls": [{ "acltype": "publishClientSend", "topic": "büro", "allow": true }] }]
    }"#;
    for variant in variants(text) {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        fs::write(directory.join("security"), &variant).expect("a file");
        let (is_valid, output) = dunlin(directory, &["import-mosquitto", "security"]);
        assert!(is_valid, "{output}");
        let is_latin_1 = variant.starts_with(b"{") && str::from_utf8(&variant).is_err();
        assert_eq!(output.contains("security:2: is not UTF-8"), is_latin_1);
        let acl = fs::read_to_string(directory.join("acl")).expect("a file");
        assert_eq!(acl, "\nuser jörg\ntopic write büro\n");
    }
}

#[test]
fn empty_and_invalid_dynamic_security_files_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    for (name, text, part) in [
        ("s.json", "", "is empty"),
        ("s", "\u{FEFF}\r\n", "is empty"),
        ("s", "// users\n{}", "is not valid JSON"),
        ("s", "# users\n{}", "line 1 column 1"),
        ("s.json", "listener 1883", "is not valid JSON"),
        ("s", "{\u{A0}}", "invisible character U+00A0"),
        ("s", "{ \"clients\": [", "is not valid JSON"),
        ("s", "{ \"clients\": [{}] }", "missing field `username`"),
        ("s", "{ \"name\": \"app\" }", "has no \"clients\""),
    ] {
        fs::write(directory.join(name), text).expect("a file");
        let (is_valid, output) = dunlin(directory, &["import-mosquitto", name]);
        assert!(!is_valid && output.contains(part), "{text}: {output}");
        assert!(!directory.join("users").exists());
    }
}

#[test]
fn invisible_characters_are_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let space = "has the invisible character U+00A0 (no-break space); replace it";
    let zero_width = "has the invisible character U+200B (zero-width space); delete it";
    fs::write(directory.join("acl"), "# a\u{A0}b\ntopic deny\u{A0}a\n").expect("a file");
    fs::write(directory.join("bad-acl"), "user\u{A0}ada\n").expect("a file");
    set_password(&directory.join("users"), "ada", b"secret").expect("a user");
    let users = fs::read_to_string(directory.join("users")).expect("a file");
    fs::write(directory.join("users"), format!("\u{200B}{users}")).expect("a file");
    let (toml, conf) = ("--config", "--mosquitto-conf");
    for (option, text, is_valid, place, hint) in [
        (toml, "\nstore =\u{A0}\"disk\"", false, "column 8", space),
        (
            toml,
            "store\u{200B} = \"disk\"",
            false,
            "column 6",
            zero_width,
        ),
        (
            toml,
            "store = \"disk\u{200B}\"",
            false,
            "column 14",
            zero_width,
        ),
        (
            toml,
            "access.auto_id_prefix = \"\u{200B}\"",
            true,
            "main:1: column 26",
            zero_width,
        ),
        (
            toml,
            "access.acl_file = \"acl\"",
            true,
            "acl:2: column 11",
            space,
        ),
        (
            toml,
            "access.acl_file = \"bad-acl\"",
            false,
            "bad-acl:1: column 5",
            space,
        ),
        (
            toml,
            "access.password_file = \"users\"",
            true,
            "users:1: column 1",
            zero_width,
        ),
        (
            conf,
            "remote_password\u{A0}hunter2",
            false,
            "column 16",
            space,
        ),
    ] {
        fs::write(directory.join("main"), text).expect("a file");
        let (is_success, output) = dunlin(directory, &["check", option, "main"]);
        assert_eq!(is_success, is_valid, "{text}: {output}");
        assert!(
            output.contains(&format!("{place} {hint}")) && !output.contains("hunter2"),
            "{text}: {output}"
        );
    }
}

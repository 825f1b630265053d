//! Text files mean the same in all forms of Unicode and with all line endings that editors use. Other files are refused.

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
            marked.into_bytes(),
            text.into_bytes(),
        ]);
    }
    variants
}

/// Returns a text in forms that are refused, each with the start of its error and the command that converts it. The
/// errors expect the first letter outside ASCII in line 2.
fn refused_variants(text: &str) -> [(Vec<u8>, &'static str, &'static str); 3] {
    let to_latin_1 = |letter| u8::try_from(letter).expect("Latin-1");
    let latin_1 = text.chars().map(to_latin_1).collect();
    let little_endian = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big_endian = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    [
        (latin_1, "line 2 is not UTF-8", "iconv -f WINDOWS-1252"),
        (little_endian, "line 1 has a NUL", "iconv -f UTF-16"),
        (big_endian, "line 1 has a NUL", "iconv -f UTF-16"),
    ]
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
fn toml_values_keep_their_letters() {
    let directory = tempfile::tempdir().expect("a directory");
    for variant in variants("# Küche\n\naccess.auto_id_prefix = \"küche\"\n") {
        fs::write(directory.path().join("d.toml"), variant).expect("a file");
        let (is_valid, output) = dunlin(directory.path(), &["check", "--config", "d.toml"]);
        assert!(
            is_valid && output.contains("auto_id_prefix = \"küche\""),
            "{output}"
        );
    }
}

#[test]
fn check_says_how_to_convert_each_kind_of_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    fs::create_dir(directory.join("conf.d")).expect("a directory");
    let toml = "--config";
    let conf = "--mosquitto-conf";
    let plugin = "[[plugins]]\nname = 'a'\npath = 'builtin:auth-jwt'";
    let oidc = "[admin.oidc]\nissuer = 'https://id.test'\nclient_id = 'a'\nauthorities = ['old']";
    let tls =
        "[[listeners]]\naddress = '127.0.0.1:8883'\ntls = { certificate = 'old', key = 'old' }";
    let secret = format!("{plugin}\nconfig.a = {{ from_file = 'old' }}");
    let mut cases = vec![
        (toml, "", "main"),
        (conf, "", "main"),
        (conf, "include_dir conf.d", "conf.d/old.conf"),
        (toml, "access.acl_file = 'old'", "old"),
        (toml, "access.password_file = 'old'", "old"),
        (toml, tls, "old"),
        (toml, oidc, "old"),
    ];
    if cfg!(feature = "plugins") {
        cases.push((toml, secret.as_str(), "old"));
    }
    for (option, main, file) in cases {
        // Even a comment counts.
        for (bytes, problem, command) in refused_variants("#\n# Küche\n") {
            fs::write(directory.join("main"), main).expect("a file");
            fs::write(directory.join(file), bytes).expect("a file");
            let (is_valid, output) = dunlin(directory, &["check", option, "main"]);
            assert!(!is_valid, "{main}: {output}");
            let name = file.trim_start_matches("conf.d/");
            for part in [name, problem, "as UTF-8", command] {
                assert!(output.contains(part), "{main}: {output}");
            }
        }
    }
}

#[test]
fn passwords_from_standard_input() {
    let directory = tempfile::tempdir().expect("a directory");
    let input = directory.path().join("input");
    let users = directory.path().join("users");
    let passwd = |bytes: Vec<u8>| {
        fs::write(&input, bytes).expect("a file");
        let mut command = Command::new(binary());
        command
            .args(["passwd", "--password-stdin"])
            .arg(&users)
            .arg("ada");
        command.stdin(fs::File::open(&input).expect("a file"));
        command.output().expect("start process").status.success()
    };
    for variant in variants("grüße\nignored\n") {
        assert!(passwd(variant));
        let users = PasswordFile::load(&users).expect("a valid file");
        assert_eq!(users.verify("ada", "grüße".as_bytes()), Ok(true));
    }
    for (bytes, ..) in refused_variants("grüße\n") {
        assert!(!passwd(bytes));
    }
}

#[test]
fn users_import_takes_an_encoding() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    // The warning about the last column shows the decoded text, before the command needs a broker.
    let text = "Users\nname;password;Büro\nada;secret;1\n";
    let import = |options: &[&str]| {
        let command = ["users", "import", "u.csv", "--check-password", "nobody"];
        dunlin(directory, &[&command[..], options].concat()).1
    };
    let labels = ["latin1", "UTF-16LE", "utf-16be"];
    for ((bytes, problem, _), label) in refused_variants(text).into_iter().zip(labels) {
        fs::write(directory.join("u.csv"), bytes).expect("a file");
        let output = import(&[]);
        assert!(output.contains(&format!("u.csv: {problem}")), "{output}");
        assert!(output.contains("--encoding"), "{output}");
        let output = import(&["--encoding", label]);
        assert!(output.contains("column 3 (\"Büro\")"), "{output}");
    }
    let output = import(&["--encoding", "klingon"]);
    assert!(output.contains("unknown encoding"), "{output}");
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

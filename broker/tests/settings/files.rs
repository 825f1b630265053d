//! Errors in files that a configuration refers to, as reported by `dunlin check` and at startup.

use std::path::Path;
use std::process::Command;

use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Daemon, binary};
use tempfile::TempDir;

/// Settings that refer to invalid files: lines of a mosquitto.conf, the equivalent TOML keys, and the expected error.
/// `{dir}` stands for the directory of the files.
const INVALID_FILES: &[(&str, &str, &str)] = &[
    (
        "certfile {dir}/text\nkeyfile {dir}/key",
        "tls = { certificate = \"{dir}/text\", key = \"{dir}/key\" }",
        "tls.certificate: {dir}/text: contains no certificate in PEM format",
    ),
    (
        "certfile {dir}/certificate\nkeyfile {dir}/another",
        "tls = { certificate = \"{dir}/certificate\", key = \"{dir}/another\" }",
        "tls.key: {dir}/another: is not the key of {dir}/certificate",
    ),
    (
        "password_file {dir}/text",
        "access.password_file = \"{dir}/text\"",
        "{dir}/text:1: ",
    ),
    (
        "acl_file {dir}/text",
        "access.acl_file = \"{dir}/text\"",
        "{dir}/text:1: ",
    ),
];

/// Runs `dunlin check` with an invalid configuration, and returns its errors.
fn check_errors(option: &str, file: &Path) -> String {
    let mut check = Command::new(binary());
    let output = check.args(["check", option]).arg(file).output();
    let output = output.expect("start process");
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).expect("UTF-8 text")
}

#[test]
fn check_and_startup_report_the_same_errors() {
    let directory = TempDir::new().expect("temporary directory");
    let path = directory.path().to_str().expect("UTF-8 path");
    let Identity { certificate, key } = Identity::self_signed("localhost");
    for (name, text) in [
        ("text", "neither a certificate nor users".to_owned()),
        ("certificate", certificate),
        ("key", key),
        ("another", Identity::self_signed("localhost").key),
    ] {
        std::fs::write(directory.path().join(name), text).expect("write file");
    }
    for (lines, keys, expected) in INVALID_FILES {
        let [lines, keys, expected] = [lines, keys, expected].map(|t| t.replace("{dir}", path));
        let file = directory.path().join("file");
        let conf = format!("listener 0 {path}/socket\n{lines}\n");
        std::fs::write(&file, conf).expect("write file");
        let output = check_errors("--mosquitto-conf", &file);
        assert!(output.contains(&expected), "{output}");

        let toml = format!(
            "store = \"memory\"\n[[listeners]]\naddress = \"unix:{path}/socket\"\n{keys}\n"
        );
        std::fs::write(&file, &toml).expect("write file");
        assert_eq!(check_errors("--config", &file), output);

        let serve = Command::new(binary());
        let (code, log) =
            Daemon::refused(serve, TempDir::new().expect("temporary directory"), &toml);
        assert_ne!(code, Some(0));
        assert!(
            log.trim_end().ends_with(output.trim_end()),
            "{log}\n{output}"
        );
    }
}

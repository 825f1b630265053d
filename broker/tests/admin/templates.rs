//! `dunlin template test`, which needs no broker.

use std::fs::{self, File};
use std::process::Command;

use dunlin_testkit::binary;

use super::sparkplug::BIRTH;

const CONFIG: &str = r#"
[[webhooks]]
name = "alerts"
url = "http://127.0.0.1:9/api"
topics = ["rooms/#"]
headers = { Authorization = { from_file = "absent" } }
path_template = "/{topic}"
header_templates = { X-Site = "{property.site}" }
body_template = '{"t": {payload.t}}'

[[connectors]]
name = "kafka"
path = "absent.wasm"
topics = ["rooms/#"]
config = { password = "{hunter2", headers = { room = "{topic.2}" }, value = '[{topic}, {payload.t}]' }
"#;

/// Runs the command with arguments that are separated by spaces. Returns its output and warnings, or its error.
fn test(arguments: &str) -> Result<String, String> {
    let directory = tempfile::tempdir().expect("a directory");
    let template = "\u{feff}[\"°\",\r\n{payload}]\r\n".encode_utf16();
    let template: Vec<_> = template.flat_map(u16::to_le_bytes).collect();
    for (name, content) in [
        ("a.toml", CONFIG.as_bytes()),
        ("birth", BIRTH),
        ("utf16", &template),
    ] {
        fs::write(directory.path().join(name), content).expect("a file");
    }
    let output = Command::new(binary())
        .args(["template", "test"])
        .args(arguments.split(' '))
        .current_dir(&directory)
        .stdin(File::open(directory.path().join("birth")).expect("a file"))
        .output()
        .expect("a process");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

#[test]
fn the_result_is_escaped_for_its_kind() {
    for (arguments, expected) in [
        ("[{topic},{payload|add:1}] -t a/b -m -5", "[\"a/b\",-4]\n"),
        ("[{topic}] -t a/b --as text", "[a/b]\n"),
        ("/{topic} -t a/b --as url", "/a%2Fb\n"),
        ("x/{1} -t a/b --filter a/+ --as topic", "x/b\n"),
        (
            "{qos}{retain}{client_id}{username} -q 2 -r -i c -u u",
            "2truecu\n",
        ),
        (
            "{property.a},{timestamp} --property a=b=c --timestamp 5",
            "b=c,5\n",
        ),
        ("--template-file utf16 -m 1", "[\"°\",\n1]\n"),
        ("{sparkplug.values.Levels} -f birth", "[0,0]\n"),
        (
            "{index}:{item.alias} --split {sparkplug.metrics} -s",
            "0:7\n1:8\n",
        ),
    ] {
        assert_eq!(test(arguments).as_deref(), Ok(expected));
    }
}

#[test]
fn errors_name_their_cause_and_position() {
    for (arguments, expected) in [
        ("a{topik}", "at column 3:\n  a{topik}\n    ^\n"),
        ("[{topic},]", "invalid JSON at column 10"),
        ("{payload.t} -m {}", "{payload.t}: the value is missing"),
        ("{payload} -m + --as topic", "must not contain wildcards"),
        ("{item} --split {payload} -m 1", "is not an array"),
        ("{topic} -t a/#", "--topic: "),
        ("{payload} -f absent", "absent: "),
        ("-c a.toml --webhook other", "choose one of: alerts"),
        (
            "-c a.toml --connector kafka -t a/b",
            "config.value: {payload.t}: ",
        ),
    ] {
        let error = test(arguments).expect_err(arguments);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
#[cfg(feature = "plugins")]
fn a_webhook_shows_its_request_without_needing_its_secrets() {
    let output =
        test(r#"-c a.toml --webhook alerts -t rooms/a -m {"t":1} --property site=7"#).unwrap();
    assert!(
        output.starts_with("POST http://127.0.0.1:9/api/rooms%2Fa\n"),
        "{output}"
    );
    assert!(output.ends_with("x-site: 7\n\n[{\"t\": 1}]\n"), "{output}");
}

#[test]
fn a_connector_shows_each_template_and_no_other_setting() {
    let output = test(r#"-c a.toml --connector kafka -t a/b -m {"t":1}"#).unwrap();
    let expected =
        "config.headers.room: b\nconfig.value: [\"a/b\", 1]\nwarning: the topic matches no filter";
    assert!(output.starts_with(expected), "{output}");
    assert!(!output.contains("hunter2"), "{output}");
}

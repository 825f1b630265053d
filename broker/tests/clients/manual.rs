//! Tests the commands and files in the README and the manual. `broker/docs/internals/testing.md` has the rules for
//! examples.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_testkit::{Program, binary, free_port, plugin_code, script};

use crate::broker::{Broker, dunlin_command, temp_dir};
use crate::mosquitto::{publish, received_messages, subscribe};

const README: &str = include_str!("../../../README.md");

/// Pages whose commands are for developers, or are run by other tests, or need a compiler.
const OTHER_PAGES: [&str; 3] = ["internals/", "start/cluster.md", "guides/write-a-"];

/// Marks of shell blocks that need privileges, a terminal, other tools, or a file that the reader brings.
const OTHER_BLOCKS: [&str; 10] = [
    "sudo ",
    "getpass",
    "cargo ",
    "docker ",
    "helm ",
    "kubectl ",
    ".github/",
    "ca.pem",
    "benches/",
    "emqx eval ",
];

/// Ports in the examples, which are replaced with free ones.
const PORTS: [&str; 7] = ["1883", "1884", "8080", "8443", "8883", "9883", "14567"];

/// Beginnings of lines that the examples of a page must print.
const OUTPUT: [(&str, &str); 17] = [
    ("start/first-steps.md", "hello"),
    (
        "start/first-steps.md",
        concat!("dunlin version ", env!("CARGO_PKG_VERSION")),
    ),
    ("guides/shared-subscriptions.md", "first"),
    ("guides/shared-subscriptions.md", "second"),
    ("guides/queues.md", "job 1"),
    ("guides/queues.md", "job 2"),
    ("guides/queues.md", "job 3"),
    ("guides/rules.md", r#"{"room": "hall", "fahrenheit": 88.7}"#),
    ("guides/schemas.md", "refused"),
    ("guides/sparkplug.md", "birth"),
    ("guides/streams.md", "sensors/kitchen 21.5"),
    ("operate/storage.md", "dunlin-data: all checksums"),
    ("operate/storage.md", "retained  1,"),
    ("operate/storage.md", "{\"kind\":\"retained\""),
    ("operate/backup.md", "The backup is intact"),
    ("operate/monitoring.md", "dunlin_build_info"),
    ("reference/sys-topics.md", "$SYS/broker/uptime"),
];

/// Fenced code block in a Markdown text.
struct Block<'a> {
    /// Text between the previous block and this one.
    introduction: &'a str,
    language: &'a str,
    code: &'a str,
}

fn blocks(text: &str) -> Vec<Block<'_>> {
    let parts: Vec<_> = text.split("\n```").collect();
    let blocks = parts.as_chunks().0.iter().map(|&[introduction, block]| {
        let (language, code) = block.split_once('\n').expect("a block with code");
        Block {
            introduction,
            language,
            code,
        }
    });
    blocks.collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the path below `broker/docs` and the text of each page of the manual.
fn pages() -> Vec<(String, String)> {
    let manual = root().join("broker/docs");
    let (mut folders, mut pages) = (vec![manual.clone()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let name = path.strip_prefix(&manual).expect("a page").display();
                pages.push((name.to_string(), fs::read_to_string(&path).expect("a page")));
            }
        }
    }
    pages
}

/// Returns whether the binary has the Cargo features for the configuration in this text.
fn is_supported(text: &str) -> bool {
    let tables = [
        "[[plugins]]",
        "[[webhooks]]",
        "[[connectors]]",
        "plugin deploy",
    ];
    let needs_plugins = tables.iter().any(|table| text.contains(table));
    (cfg!(feature = "plugins") || !needs_plugins)
        && (cfg!(feature = "cluster") || !text.contains("[cluster]"))
}

/// Returns a script that saves the files of a page and runs its commands, or `None` if no command can run.
fn examples(page: &str) -> Option<String> {
    let (mut script, mut has_commands) = (String::new(), false);
    for block in blocks(page) {
        let code = block.code;
        let name = code.lines().next().and_then(|line| line.strip_prefix("# "));
        let introduction = block.introduction.to_lowercase();
        if introduction.contains("stop the broker") {
            script += "stop_broker\n";
        }
        match (block.language, name) {
            ("toml" | "conf", Some(name)) => {
                script += &format!("cat >'{name}' <<'FILE'\n{code}\nFILE\n");
            }
            ("sh", _) if !OTHER_BLOCKS.iter().any(|mark| code.contains(mark)) => {
                script += &format!("{code}\n");
                has_commands = true;
            }
            _ => {}
        }
    }
    has_commands.then_some(script)
}

/// Moves all listeners and clients of a script to free ports of the loopback interface.
fn with_free_ports(script: &str) -> String {
    let ports = HashMap::from(PORTS.map(|port| (port, free_port().to_string())));
    let is_no_digit = |character: char| !character.is_ascii_digit();
    let mut result = String::new();
    // Only whole numbers are replaced, because a free port can contain the digits of another port.
    for piece in script.split_inclusive(is_no_digit) {
        let number = piece.trim_end_matches(is_no_digit);
        result += ports.get(number).map_or(number, String::as_str);
        result += &piece[number.len()..];
    }
    result.replace("[::]", "127.0.0.1")
}

#[test]
fn the_examples_of_each_page_work_on_their_own() {
    let reader = fs::read_to_string(script("manual.sh")).expect("a script");
    let mut outputs = HashMap::new();
    for (name, page) in pages() {
        let is_ours = !OTHER_PAGES.iter().any(|start| name.starts_with(start));
        let Some(examples) = examples(&page).filter(|text| is_ours && is_supported(text)) else {
            continue;
        };
        let directory = temp_dir();
        if examples.contains("builtin:") {
            plugin_code::provide(&directory.path().join("dunlin-data/plugins"));
        }
        let mut shell = Command::new("bash");
        shell
            .args([
                "-c",
                &with_free_ports(&format!("{reader}{examples}")),
                &name,
            ])
            .env("DUNLIN", binary())
            .current_dir(&directory);
        outputs.insert(name, Program::start(&mut shell).succeed());
    }
    assert!(outputs.len() >= 18, "only {:?} ran", outputs.keys());
    for (page, start) in OUTPUT {
        let output = &outputs[page];
        let found = output.iter().any(|line| line.starts_with(start));
        assert!(found, "{page}: no `{start}` in {output:#?}");
    }
}

/// Returns the broker configuration in a block: all of it, or a here-document of a shell block.
fn configuration<'a>(block: &Block<'a>) -> Option<&'a str> {
    match block.language {
        "toml" if block.code.contains("dependencies]") => None,
        // Only `dunlin config apply` takes managed rules.
        "toml" if block.code.contains("[[acl]]") => None,
        "toml" => Some(block.code),
        "sh" => block
            .code
            .split_once("<<'TOML'\n")?
            .1
            .split("\nTOML")
            .next(),
        _ => None,
    }
}

#[test]
fn all_configurations_are_valid() {
    // With an empty awaited directory, `dunlin check` checks only keys and values, so the named files needn't exist.
    let (directory, empty) = (temp_dir(), temp_dir());
    let mut count = 0;
    for (name, page) in pages() {
        let blocks = blocks(&page);
        let configurations = blocks.iter().filter_map(configuration);
        for text in configurations.filter(|text| is_supported(text)) {
            // The file is named after the page, so that errors name the page.
            let file = format!("{}.toml", name.replace('/', "-"));
            fs::write(directory.path().join(&file), text).expect("a file");
            let mut check = dunlin_command();
            check
                .args(["check", "--config", &file])
                .env("DUNLIN_CHECK_AWAITED_DIRS", empty.path())
                .current_dir(&directory);
            Program::start(&mut check).succeed();
            count += 1;
        }
    }
    assert!(count >= 12, "only {count} configurations");
}

#[test]
fn the_readme_names_the_scripts_of_this_repository() {
    let commands: Vec<_> = blocks(README).iter().map(|block| block.code).collect();
    assert_eq!(commands.first(), Some(&"cargo start"));
    assert_eq!(commands.last(), Some(&"cargo test"));
    for script in [".ci/setup", ".ci/test", ".ci/run"] {
        let syntax = Command::new("bash")
            .arg("-n")
            .arg(root().join(script))
            .status();
        assert!(syntax.is_ok_and(|status| status.success()), "{script}");
    }
}

#[test]
fn the_readme_leads_to_a_first_message() {
    let reader = fs::read_to_string(script("manual.sh")).expect("a script");
    let commands = blocks(README)[1].code.replace("target/release/", "");
    let script = with_free_ports(&format!("{reader}{commands}\n"));
    let directory = temp_dir();
    let mut shell = Command::new("bash");
    shell
        .args(["-c", &script, "README.md"])
        .env("DUNLIN", binary())
        .current_dir(&directory);
    let output = Program::start(&mut shell).succeed();
    assert!(output.iter().any(|line| line == "hello"), "{output:#?}");
}

#[test]
fn reload_and_shutdown() {
    let directory = temp_dir();
    let file = directory.path().join("dunlin.toml");
    let good = "[[listeners]]\naddress = \"127.0.0.1:0\"\n";
    fs::write(&file, good).expect("a file");
    let mut broker = Broker::serve(directory, &["--config", "dunlin.toml"], 1);
    let port = &broker.port(0);
    let subscriber = subscribe(port, &["-t", "still/here", "-C", "1"]);

    fs::write(&file, format!("worker = 1\n{good}")).expect("a file");
    broker.program().line_with("reload refused");
    fs::write(&file, format!("sys.interval = \"60s\"\n{good}")).expect("a file");
    broker.program().line_with("configuration reloaded");
    broker.program().signal("HUP");
    broker.program().line_with("configuration reloaded");
    publish(port, &["-t", "still/here", "-m", "yes"]);
    assert_eq!(received_messages(subscriber), ["still/here 0 0 yes"]);

    broker.program().signal("TERM");
    broker.program().line_with("stopped");
}

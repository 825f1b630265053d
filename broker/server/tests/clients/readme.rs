//! Tests the commands and files in the README and the guide.

use std::path::Path;
use std::process::Command;

use dunlin_testkit::{Program, input};

use crate::broker::{Broker, dunlin_command, temp_dir};
use crate::mosquitto::{publish, received_messages, subscribe};

const README: &str = include_str!("../../../../README.md");
const GUIDE: &str = include_str!("../../README.md");

/// Returns the language and content of each fenced code block in a Markdown text.
fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let fenced = text.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n'))
}

fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let start = page.split(&format!("\n## {heading}\n")).nth(1);
    let body = start.unwrap_or_else(|| panic!("there is no section {heading}"));
    body.split("\n## ").next().unwrap_or_default()
}

fn commands(text: &str) -> Vec<String> {
    let shell = blocks(text).filter(|(kind, _)| *kind == "sh");
    shell
        .flat_map(|(_, block)| block.lines().map(str::to_owned))
        .collect()
}

#[test]
fn the_readme_names_the_scripts_of_this_repository() {
    assert_eq!(
        commands(section(README, "Quick start")),
        ["cargo start", ".ci/test"]
    );
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for script in [".ci/setup", ".ci/test", ".ci/run"] {
        let syntax = Command::new("bash")
            .arg("-n")
            .arg(root.join(script))
            .status();
        assert!(syntax.is_ok_and(|status| status.success()), "{script}");
    }
}

#[test]
fn first_steps() {
    let broker = Broker::start();
    let mut output = Vec::new();
    for command in commands(section(README, "First steps")) {
        let command = command.replace("dunlin ", "\"$DUNLIN\" ");
        let command = format!("{command} -h 127.0.0.1 -p {}", broker.port(0));
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &command])
            .env("DUNLIN", dunlin_command().get_program());
        output.extend(Program::start(&mut shell).succeed());
    }
    let version = concat!("dunlin version ", env!("CARGO_PKG_VERSION"));
    let [hello, told] = &output[..] else {
        panic!("not two lines: {output:?}");
    };
    assert_eq!(hello, "hello");
    assert!(told.starts_with(version), "{told}");
}

/// Writes the files shown in the README and in the guide, and runs those of their commands that need no running broker,
/// in order. Commands that start a broker on fixed ports are replaced with `dunlin check`.
#[test]
fn files_and_commands() {
    for (page, least) in [(README, 8), (GUIDE, 8)] {
        let directory = temp_dir();
        let plugins = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../plugins");
        std::os::unix::fs::symlink(plugins, directory.path().join("plugins")).expect("a link");
        let mut count = 0;
        for (kind, block) in blocks(page) {
            if ["toml", "conf"].contains(&kind) {
                let name = block
                    .lines()
                    .next()
                    .and_then(|line| line.strip_prefix("# "));
                let name = name.expect("a name in the first line");
                std::fs::write(directory.path().join(name), block).expect("a file");
            }
            for command in block.lines().filter(|_| kind == "sh") {
                count += usize::from(run_command(command, directory.path()));
            }
        }
        assert!(count > least, "{count} commands");
    }
}

/// Runs a command from the README or the guide, and returns `true`. Returns `false` for commands that are skipped, for
/// example because they need a running node.
fn run_command(command: &str, directory: &Path) -> bool {
    let ours = ["dunlin ", "DUNLIN__", "openssl "];
    let elsewhere = [
        " store ",
        " cluster status",
        " ready ",
        " pub ",
        " sub ",
        " dashboard",
        " clients",
    ];
    let is_ours = ours.iter().any(|start| command.starts_with(start));
    if !is_ours || elsewhere.iter().any(|part| command.contains(part)) {
        return false;
    }
    // Commands for plugins and webhooks need the Cargo feature `plugins`.
    let needs_plugins = ["plugin", "webhook"]
        .iter()
        .any(|part| command.contains(part));
    if needs_plugins && !cfg!(feature = "plugins") {
        return false;
    }
    let asks = command.contains(" passwd ") && !command.contains("--delete");
    let more = if asks { " --password-stdin" } else { "" };
    let command = command
        .trim_end_matches(" &")
        .replace("dunlin ", "\"$DUNLIN\" ")
        .replace("\" serve ", "\" check ");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &(command + more)])
        .env("DUNLIN", dunlin_command().get_program());
    Program::start(shell.current_dir(directory).stdin(input("secret\n"))).succeed();
    true
}

/// Runs the guide's commands that inspect and copy the store of a stopped broker, and checks that the copy is valid.
#[test]
fn store_commands() {
    let broker = Broker::start();
    let message = ["-t", "kept", "-m", "hello", "-q", "1", "-r"];
    publish(&broker.port(0), &message);
    let directory = broker.stop();
    let mut commands = commands(section(GUIDE, "Storage and backup"));
    commands.push("dunlin store check backup".into());
    let binary = dunlin_command().get_program().to_owned();
    let mut output = Vec::new();
    for command in commands {
        let command = command.replace("dunlin store", "\"$DUNLIN\" store");
        let mut shell = Command::new("sh");
        shell.args(["-c", &command]).env("DUNLIN", &binary);
        output.extend(Program::start(shell.current_dir(&directory)).succeed());
    }
    for start in [
        "dunlin-data: all checksums",
        "retained  1,",
        "{\"kind\":\"retained\"",
        "backup: all checksums",
    ] {
        let found = output.iter().any(|line| line.starts_with(start));
        assert!(found, "{start}: {output:#?}");
    }
}

#[test]
fn reload_and_shutdown() {
    let directory = temp_dir();
    let file = directory.path().join("dunlin.toml");
    let good = "[[listeners]]\naddress = \"127.0.0.1:0\"\n";
    std::fs::write(&file, good).expect("a file");
    let mut broker = Broker::serve(directory, &["--config", "dunlin.toml"], 1);
    let port = &broker.port(0);
    let subscriber = subscribe(port, &["-t", "still/here", "-C", "1"]);

    std::fs::write(&file, format!("worker = 1\n{good}")).expect("a file");
    broker.program().line_with("reload refused");
    std::fs::write(&file, format!("sys.interval = \"60s\"\n{good}")).expect("a file");
    broker.program().line_with("configuration reloaded");
    broker.program().signal("HUP");
    broker.program().line_with("configuration reloaded");
    publish(port, &["-t", "still/here", "-m", "yes"]);
    assert_eq!(received_messages(subscriber), ["still/here 0 0 yes"]);

    broker.program().signal("TERM");
    broker.program().line_with("stopped");
}

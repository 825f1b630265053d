//! `dunlin config reference` prints a table for scripts, and text for people.

use std::process::{Command, Output};

use dunlin_testkit::binary;

const TABLE: &str = "| Key | Value | Default | Reload | Meaning |\n";
const LIMITS: &str = "\nValues of \"auto\" limits on this machine:\n";

fn run(arguments: &[&str]) -> Output {
    let mut command = Command::new(binary());
    command.args(["config", "reference"]).args(arguments);
    command.output().expect("start process")
}

fn printed(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn a_pipe_gets_the_table_unless_there_is_a_word_or_a_format() {
    let all = printed(run(&[]));
    assert!(all.starts_with(TABLE) && all.contains(LIMITS), "{all}");
    assert!(printed(run(&["--format", "text"])).starts_with("workers\n"));
    let one = printed(run(&["PID_FILE"]));
    assert!(
        one.starts_with("pid_file\n") && !one.contains(LIMITS),
        "{one}"
    );
    let row = printed(run(&["pid_file", "--format", "markdown"]));
    assert!(row.starts_with(TABLE) && row.lines().count() == 3, "{row}");
    assert!(printed(run(&["limits.memory"])).contains(LIMITS));
}

#[test]
fn a_terminal_gets_text_of_its_width() {
    // `script` runs a command in a terminal of its own.
    let command = format!("stty cols 60 rows 24; '{}' config reference", binary());
    let mut script = Command::new("script");
    script.args(["-qec", &command, "/dev/null"]);
    let text = printed(script.output().expect("`script` of util-linux"));
    assert!(text.lines().any(|line| line == "drain_timeout"), "{text}");
    let widest = text.lines().map(|line| line.chars().count()).max();
    assert_eq!(widest, Some(60), "{text}");
}

#[test]
fn a_word_without_a_match_is_an_error() {
    let output = run(&["mountpoint"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("did you mean \"mount_point\"?"), "{error}");
}

//! The commands that the texts of alarms name.

use std::fs;
use std::path::Path;

use clap::Parser;
use dunlin_cli::arguments::Cli;

/// Files and folders with the texts of alarms, relative to the repository.
const SOURCES: [&str; 7] = [
    "broker/assembly/admin/src/overview",
    "broker/assembly/admin/src/bridge_state.rs",
    "broker/assembly/admin/src/damage.rs",
    "broker/routing/router/src/queues/remedy.rs",
    "broker/settings/api/src/alarm_kind.rs",
    "cluster/node/src/problems",
    "cluster/node/src/problems.rs",
];

/// Returns the commands in backticks outside of comments and tests, without the name of the program.
fn commands_in(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("a folder");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        return paths.flat_map(|path| commands_in(&path)).collect();
    }
    let source = fs::read_to_string(path).expect("a source file");
    let lines = source.lines().map(str::trim);
    let code = lines.take_while(|line| *line != "#[cfg(test)]");
    let code = code.filter(|line| !line.starts_with("//"));
    let text = String::from_iter(code.map(|line| line.trim_end_matches('\\')));
    let starts = text.split("`dunlin ").skip(1);
    let commands = starts.map(|rest| rest.split_once('`').expect("a closing backtick").0);
    commands.map(String::from).collect()
}

#[test]
fn the_commands_in_the_texts_of_alarms_are_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let commands = SOURCES.map(|path| commands_in(&root.join(path))).concat();
    assert!(commands.len() > 20, "{commands:?}");
    for command in commands {
        // Other placeholders pass as names.
        for kind in ["queue", "stream"] {
            let line = format!("dunlin {}", command.replace("{word}", kind));
            if let Err(error) = Cli::try_parse_from(line.split_whitespace()) {
                panic!("{line}: {error}");
            }
        }
    }
}

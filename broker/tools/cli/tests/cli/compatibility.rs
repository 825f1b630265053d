//! Compatibility with earlier releases: no command or option may disappear.

use std::collections::BTreeSet;

use clap::CommandFactory;
use dunlin_cli::arguments::Cli;
use dunlin_testkit::released::expect_all;

/// Adds the options and subcommands of a command to `found`, with their full names, such as `store dump --payloads`.
fn add_commands(command: &clap::Command, path: &str, found: &mut BTreeSet<String>) {
    let below = |name: &str| format!("{path} {name}").trim_start().to_owned();
    let options = command.get_arguments().filter_map(clap::Arg::get_long);
    found.extend(options.map(|option| below(&format!("--{option}"))));
    for subcommand in command.get_subcommands() {
        let path = below(subcommand.get_name());
        add_commands(subcommand, &path, found);
        found.insert(path);
    }
}

#[test]
fn commands_and_options_are_compatible() {
    let mut found = BTreeSet::new();
    add_commands(&Cli::command(), "", &mut found);
    expect_all("command", &found);
}

//! Help grouped by task, shell completions and the manual page.

use std::fmt::Write as _;
use std::io;

use clap::{CommandFactory, FromArgMatches};

use crate::arguments::{Cli, Shell};
use crate::commands::output::print;
use crate::error::Result;

/// Commands of `dunlin`, grouped by task.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Run a broker",
        &[
            "serve",
            "service",
            "check",
            "config",
            "passwd",
            "import-mosquitto",
            "store",
            "backup",
            "restore",
        ],
    ),
    (
        "Monitor",
        &[
            "status",
            "ready",
            "dashboard",
            "top",
            "alarms",
            "history",
            "audit",
            "clients",
            "client",
            "topics",
            "topic",
            "retained",
        ],
    ),
    (
        "Diagnose",
        &["explain", "drops", "trace", "bridges", "template", "report"],
    ),
    (
        "Manage",
        &[
            "users",
            "acl",
            "bans",
            "tokens",
            "sign-ins",
            "tenants",
            "queues",
            "streams",
            "request",
            "disconnect",
            "purge",
            "reload",
            "drain",
            "cluster",
            "plugin",
        ],
    ),
    ("MQTT clients", &["pub", "sub", "bench"]),
    ("Shell integration", &["completions", "man"]),
];

/// Parses the command line. If the user requested help or made a mistake, prints help or an error
/// and exits.
pub fn parse_arguments() -> Cli {
    let mut command = command();
    let matches = command.get_matches_mut();
    Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
}

/// Returns the command line definition, with grouped commands in its help.
fn command() -> clap::Command {
    let command = Cli::command();
    let mut text = String::from("{about}\n\nUsage: dunlin [COMMAND] [OPTIONS]\n");
    for (group, names) in GROUPS {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "\n{group}:");
        for subcommand in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
        {
            let about = subcommand.get_about().map(ToString::to_string);
            let about = about.unwrap_or_default();
            let _ = writeln!(text, "  {:<17} {about}", subcommand.get_name());
        }
    }
    text.push_str("\nOptions of serve:\n{options}{after-help}");
    command.help_template(text)
}

/// Prints a shell completion script.
///
/// # Errors
/// The script cannot be written.
pub fn completions(shell: Shell) -> Result<()> {
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "dunlin", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Prints the manual page in roff format. It describes each command with its options, but not the
/// subcommands of commands such as `dunlin cluster`.
///
/// # Errors
/// The page cannot be written.
pub fn manual() -> Result<()> {
    let mut page = Vec::new();
    let mut command = Cli::command();
    command.build();
    render(&command, &mut page)?;
    print(&String::from_utf8_lossy(&page))
}

fn render(command: &clap::Command, page: &mut Vec<u8>) -> io::Result<()> {
    let manual = clap_mangen::Man::new(command.clone());
    manual.render_title(page)?;
    manual.render_name_section(page)?;
    manual.render_synopsis_section(page)?;
    manual.render_description_section(page)?;
    manual.render_options_section(page)?;
    for subcommand in command
        .get_subcommands()
        .filter(|command| command.get_name() != "help")
    {
        let name = subcommand.get_bin_name().unwrap_or(subcommand.get_name());
        page.extend_from_slice(format!(".SH \"{}\"\n", name.to_uppercase()).as_bytes());
        let manual = clap_mangen::Man::new(subcommand.clone());
        let mut section = Vec::new();
        manual.render_description_section(&mut section)?;
        manual.render_options_section(&mut section)?;
        page.extend(as_subsections(&section));
    }
    Ok(())
}

/// Moves all headings of a manual page section one level down.
fn as_subsections(section: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(section)
        .replace(".SH ", ".SS ")
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let command = Cli::command();
        for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
            let name = subcommand.get_name();
            let groups = GROUPS.iter().filter(|(_, names)| names.contains(&name));
            assert_eq!(groups.count(), 1, "{name}");
        }
    }

    #[test]
    fn unknown_commands_have_suggestions() {
        let error = command()
            .try_get_matches_from(["dunlin", "subb"])
            .expect_err("unknown");
        assert!(error.to_string().contains("'sub'"), "{error}");
    }
}

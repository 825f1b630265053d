//! `dunlin plugin`: tools to develop and deploy plugins.

mod build;
mod deploy;
mod image;
mod new;
mod next_steps;
mod package;
mod pod;
mod shadows;

use std::fmt::Display;

use dunlin_plugin_loader::plugins;

use super::output;
use super::table::format_table;
use crate::arguments::PluginCommand;
use crate::error::{Error, Result};

/// Runs `dunlin plugin`, which creates, builds, checks and tests plugins.
///
/// # Errors
/// The cause, the affected file and a suggested fix.
pub fn plugin(command: &PluginCommand) -> Result<()> {
    match command {
        PluginCommand::Deploy(deployment) => deploy::deploy(deployment),
        PluginCommand::Rollback {
            name,
            force,
            options,
        } => deploy::roll_back(name, *force, options),
        PluginCommand::Shadows(options) => shadows::shadows(options),
        PluginCommand::List => output::print(&format_table(
            ["PATH", "CLASS", "PURPOSE"],
            &plugins::tool::list()?,
        )),
        PluginCommand::New {
            kind,
            directory,
            language,
        } => {
            new::create(*kind, *language, directory)?;
            let steps = next_steps::after_new(*language, directory);
            let shown = directory.display();
            output::print(&format!("created {shown}; next steps: {steps}\n"))
        }
        PluginCommand::Build { directory } => {
            let built = build::build(directory)?;
            let size = built.size_bytes.div_ceil(1024);
            output::print(&format!("built {}, {size} KiB\n", built.path.display()))?;
            if let Some(grants) = &built.grants {
                let command = next_steps::deploy_command(&built.path, grants);
                output::print(&format!("deploy it with: {command}\n"))?;
            }
            Ok(())
        }
        PluginCommand::Check { file } => run_check(|print| plugins::tool::check(file, print)),
        PluginCommand::Test {
            file,
            cases,
            config,
            settings,
        } => run_check(|print| {
            plugins::tool::test(file, cases, config.as_deref(), settings.as_deref(), print)
        }),
        PluginCommand::Package(options) => package::package(options),
        PluginCommand::Pod(step) => pod::run(step),
    }
}

/// Runs a check to its end and prints its lines, so that its result doesn't depend on the reader of the output.
fn run_check<E: Display>(
    check: impl FnOnce(&mut dyn FnMut(String)) -> Result<(), E>,
) -> Result<()> {
    let mut printed = Ok(());
    let checked = check(&mut |line| {
        if printed.is_ok() {
            printed = output::print_and_continue(&format!("{line}\n"));
        }
    });
    checked.map_err(Error::new).and(printed)
}

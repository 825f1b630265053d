//! `dunlin plugin`: tools to develop and deploy plugins.

mod build;
mod deploy;
mod new;
mod shadows;

use dunlin_subsystems::plugins;

use super::output;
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
            confirmation,
            options,
        } => deploy::roll_back(name, *confirmation, options),
        PluginCommand::Shadows(options) => shadows::shadows(options),
        PluginCommand::List => output::print(&plugins::tool::list()?),
        PluginCommand::New { kind, directory } => {
            new::create(*kind, directory)?;
            let shown = directory.display();
            println!("created {shown}; next steps: cd {shown}, cargo test, dunlin plugin build");
            Ok(())
        }
        PluginCommand::Build { directory } => {
            let component = build::build(directory)?;
            let bytes = component.metadata().map_or(0, |found| found.len());
            println!(
                "built {}, {} KiB",
                component.display(),
                bytes.div_ceil(1024)
            );
            Ok(())
        }
        PluginCommand::Check { file } => plugins::tool::check(file).map_err(Error::new),
        PluginCommand::Test {
            file,
            cases,
            config,
            settings,
        } => plugins::tool::test(file, cases, config.as_deref(), settings.as_deref())
            .map_err(Error::new),
    }
}

//! Arguments of `dunlin service`, which exists only on Windows.

use clap::Subcommand;

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ServiceCommand {
    /// Install or update the service with this program, and start it. Needs an administrator
    Install,
    /// Stop and remove the service, and keep its files. Needs an administrator
    Uninstall,
    /// Runs the broker. Started by the service manager.
    #[command(hide = true)]
    Run,
}

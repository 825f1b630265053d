//! Commands for the people who are signed in.

use clap::Subcommand;

use super::api::ApiOptions;

/// Subcommands of `dunlin sign-ins`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum SignInsCommand {
    /// List the people who are signed in
    List(ApiOptions),
    /// Sign a person out on all nodes
    Delete {
        /// Name, as shown by `dunlin sign-ins list`
        name: String,
        #[command(flatten)]
        api: ApiOptions,
    },
}

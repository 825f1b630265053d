//! Commands for the tenants of a running broker.

use clap::Subcommand;

use super::api::ApiOptions;
use super::confirmation::Confirmation;

/// Subcommands of `dunlin tenants`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TenantsCommand {
    /// List the tenants with their usage and quotas
    List(ApiOptions),
    /// Delete the users, sessions and messages of a tenant on all nodes. Remove it from the configuration first
    Delete {
        /// Name of the tenant
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        api: ApiOptions,
    },
}

//! Commands for the tokens of the API.

use clap::Subcommand;
use dunlin_api::tokens::ROLES;

use super::api::ApiOptions;

/// Subcommands of `dunlin tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TokensCommand {
    /// List the tokens, without their secrets
    List(ApiOptions),
    /// Create a token for all nodes, and print it once
    Add {
        /// Name for lists, the log and the audit trail
        name: String,
        /// Permissions of the token
        #[arg(long, value_parser = ROLES)]
        role: String,
        /// Topic filter on which the role `publish` may publish, or for which the role `users` may grant access; can be
        /// repeated
        #[arg(long = "topic", value_name = "FILTER")]
        topics: Vec<String>,
        /// Tenant to which the token is limited [default: that of your own token]
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// End of the token: a duration such as 90d, 2030-01-01 or 2030-01-01T12:00:00Z [default: that of your own token]
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Revoke a token on all nodes, and end its open requests
    Delete {
        /// Name, as shown by `dunlin tokens list`
        name: String,
        #[command(flatten)]
        api: ApiOptions,
    },
}

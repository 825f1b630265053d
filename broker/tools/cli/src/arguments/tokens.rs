//! Commands for the tokens of the API.

use std::time::SystemTime;

use clap::Subcommand;
use dunlin_api::tokens::ROLES;
use dunlin_config::Timestamp;
use dunlin_text::durations;
use dunlin_text::timestamps::unix_millis;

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
        /// End of the token: a duration such as 90d, a date, or an RFC 3339 time [default: that of your own token]
        #[arg(long = "expires", value_name = "TIME", value_parser = parse_expiry)]
        expires_at: Option<u64>,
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

/// Returns milliseconds since 1970.
fn parse_expiry(text: &str) -> Result<u64, &'static str> {
    let later = durations::parse(text).and_then(|duration| SystemTime::now().checked_add(duration));
    let end = later.map(unix_millis);
    end.or_else(|| Timestamp::parse(text).map(|end| end.0)).ok_or(
        "expected a duration such as 90d, or a date or time such as 2027-01-31 or 2027-01-31T12:00:00Z",
    )
}

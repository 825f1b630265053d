//! Options of `dunlin audit`.

use std::time::SystemTime;

use clap::Args;
use dunlin_api::audit::KINDS;
use dunlin_queues::{Cursor, Start};
use dunlin_text::timestamps::unix_millis;

use super::api::ApiOptions;

/// Selection of the entries that `dunlin audit` lists.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct AuditOptions {
    /// Only entries with this text in their request, details, caller, address or node
    #[arg(value_name = "TEXT")]
    pub search: Option<String>,
    /// Only entries of this kind
    #[arg(long, value_parser = KINDS)]
    pub kind: Option<String>,
    /// Only this token or person
    #[arg(long, value_name = "NAME")]
    pub caller: Option<String>,
    /// Only callers that are limited to this tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    /// Earliest time, such as 12h (ago), 2026-01-01 or 2026-01-01T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<u64>,
    /// Latest time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<u64>,
    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub limit: u16,
    /// Continue after an earlier page, which has printed this value
    #[arg(long, value_name = "CURSOR")]
    pub before: Option<String>,
    /// Print all matching entries as JSON Lines
    #[arg(long, conflicts_with = "limit")]
    pub export: bool,
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Returns milliseconds since 1970.
fn parse_time(text: &str) -> Result<u64, &'static str> {
    let now = unix_millis(SystemTime::now());
    match text.parse::<Start>().map(|start| start.cursor(now)) {
        Ok(Cursor::Time(at)) => Ok(at),
        _ => Err(
            "expected a time ago such as 12h, or a date or time such as 2026-01-01 or 2026-01-01T12:00:00Z",
        ),
    }
}

//! `settings`: shows and changes the managed settings, and with them queues, streams and access rules.
//!
//! ```text
//!  edits ─▶ change ─▶ check on all reachable nodes ─▶ commit ─▶ status of each node
//! ```

mod change;
pub mod check;
pub mod edits;
pub mod listing;
mod objects;
mod parsed_edit;
mod plugin_warnings;
pub mod rule_text;
pub mod status;
mod tenant_warnings;
pub mod tokens;
pub mod uploads;

use dunlin_config::managed::ManagedSettings;

use crate::http::request_body::BodyLimits;

/// Limits of a request with settings. Its bytes leave room for the largest file with the escapes of JSON.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: 2 * ManagedSettings::MAX_FILE_BYTES,
    values: ManagedSettings::MAX_VALUES,
    objects: ManagedSettings::MAX_TABLES,
    ..BodyLimits::LARGE
};

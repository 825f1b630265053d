//! Content and IDs of audit entries.

use std::net::SocketAddr;
use std::time::SystemTime;

use dunlin_api::audit::{AuditEntry, KINDS};
use dunlin_config::AdminRole;
use dunlin_text::printable::printable;
use dunlin_text::timestamps::unix_millis;
use http::StatusCode;

pub const CHANGE: &str = KINDS[0];
pub const EXPORT: &str = KINDS[1];
pub const REFUSED: &str = KINDS[2];
pub const SIGN_IN: &str = KINDS[3];

/// Maximum length of the details of a successful change.
const MAX_CHANGE_BYTES: usize = 4096;
/// Maximum length of any other text.
pub const MAX_TEXT_BYTES: usize = 400;

/// What the trail records about the sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// Name of the person or token; `None` if a node asks for itself.
    pub name: Option<&'a str>,
    pub role: AdminRole,
    pub tenant: Option<&'a str>,
    pub address: Option<SocketAddr>,
}

/// Creates an entry with the current time. The trail adds its ID and node.
pub fn new(
    kind: &str,
    caller: Option<Caller<'_>>,
    request: &str,
    status: StatusCode,
    details: &str,
) -> AuditEntry {
    let is_change = kind == CHANGE && !status.is_client_error();
    let max_details_bytes = if is_change {
        MAX_CHANGE_BYTES
    } else {
        MAX_TEXT_BYTES
    };
    let name = caller.and_then(|caller| caller.name);
    AuditEntry {
        at: unix_millis(SystemTime::now()),
        kind: kind.into(),
        caller: name.map(|name| shorten(name, MAX_TEXT_BYTES)),
        role: caller.map(|caller| caller.role.as_str().into()),
        tenant: caller.and_then(|caller| caller.tenant).map(str::to_owned),
        address: caller.and_then(|caller| caller.address).map(format_address),
        request: shorten(&request.replacen(" /api/v1/", " ", 1), MAX_TEXT_BYTES),
        status: status.as_u16(),
        details: (!details.is_empty()).then(|| shorten(details, max_details_bytes)),
        count: 1,
        ..AuditEntry::default()
    }
}

/// Formats an address without its port, which differs between repeats of a request.
pub fn format_address(address: SocketAddr) -> String {
    address.ip().to_canonical().to_string()
}

/// Returns the ID of an entry of the process `origin`. The IDs of one origin sort in the order of their creation.
pub fn format_id(origin: u64, sequence: u64) -> String {
    format!("{origin:016x}-{sequence:010}")
}

/// Returns the origin and the sequence number in an ID.
pub fn parse_id(id: &str) -> Option<(&str, u64)> {
    let (origin, sequence) = id.split_once('-')?;
    Some((origin, sequence.parse().ok()?))
}

/// Escapes control characters, and replaces everything after `max_bytes` with `...`.
pub fn shorten(text: &str, max_bytes: usize) -> String {
    let start = &text[..text.floor_char_boundary(max_bytes)];
    let escaped = printable(start);
    if text.len().max(escaped.len()) <= max_bytes {
        return escaped.into_owned();
    }
    format!("{}...", &escaped[..escaped.floor_char_boundary(max_bytes)])
}

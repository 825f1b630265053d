//! Form of a ban in the API and in `bans.json`.

use dunlin_api::bans::Ban as BanRecord;
use dunlin_connection::{Ban, BanTarget};
use dunlin_time::WallTime;

/// Returns a ban as it is stored in `bans.json` and returned by the API.
pub fn to_record(who: &BanTarget, ban: &Ban) -> BanRecord {
    BanRecord {
        kind: who.kind().into(),
        value: who.to_string(),
        until_at: ban.until.map(|until| until.0),
        reason: ban.reason.clone(),
        by: ban.operator.clone(),
        tenant: ban.tenant.clone(),
        since_at: ban.updated_at.0,
        version: (ban.version != ban.updated_at.0).then_some(ban.version),
        warning: None,
        can_change: None,
    }
}

/// Converts a record into a ban. Returns `None` if its target is invalid, for example because a later release of the
/// broker wrote a kind of ban that this release doesn't know.
pub fn from_record(record: BanRecord) -> Option<(BanTarget, Ban)> {
    let who = BanTarget::parse(&record.kind, &record.value).ok()?;
    let ban = Ban {
        until: record.until_at.map(WallTime),
        reason: record.reason,
        operator: record.by,
        tenant: record.tenant,
        updated_at: WallTime(record.since_at),
        // `since_at` is optional, and a ban with version 0 would never be imported.
        version: record.version.unwrap_or(record.since_at).max(1),
    };
    Some((who, ban))
}

//! Output of `dunlin store check`.

use std::io::{self, Write};
use std::path::Path;

use dunlin_log::EndState;
use dunlin_store::StoreContents;
use dunlin_time::WallTime;

/// Prints a summary of a valid store.
pub fn write(
    out: &mut impl Write,
    path: &Path,
    contents: &StoreContents,
    end: EndState,
    now: WallTime,
) -> io::Result<()> {
    let found = &contents.found;
    let totals = contents.totals(now);
    let (first, last) = found.segments;
    let segments = if last == 0 { 0 } else { last - first + 1 };
    writeln!(out, "{}: all checksums are valid.", path.display())?;
    writeln!(out, "segments  {segments}")?;
    writeln!(out, "records   {}", found.records)?;
    writeln!(out, "bytes     {}, {} live", found.bytes, totals.live_bytes)?;
    let (sessions, over) = (totals.sessions, totals.expired_sessions);
    writeln!(out, "sessions  {sessions}, {over} expired")?;
    let (queued, expired) = (totals.queued, totals.queued_expired);
    writeln!(out, "queued    {queued}, {expired} expired")?;
    let (retained, expired) = (totals.retained, totals.retained_expired);
    writeln!(out, "retained  {retained}, {expired} expired")?;
    writeln!(out, "messages  {}, each counted once", totals.messages)?;
    if let Some(torn) = &found.torn_write {
        let cause = if end == EndState::Complete {
            "harmless, an incomplete and unacknowledged write before a crash"
        } else {
            "an incomplete write before a power failure, or else a damaged one whose changes may be lost"
        };
        writeln!(
            out,
            "torn      {} bytes at byte {} of {}: {cause}; removed at the next start",
            torn.bytes, torn.offset, torn.file
        )?;
    }
    for file in &found.leftovers {
        writeln!(out, "leftover  {file}: harmless, removed at the next start")?;
    }
    Ok(())
}

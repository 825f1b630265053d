//! Decodes the state of a session that the source of a move has sent.

use dunlin_journal::{Change, RecordReader, SessionRecord};
use dunlin_meta::DecodeError;
use dunlin_time::WallTime;

use crate::frames::moves::FrozenSessionState;

/// Decodes the state of a session, and converts its times to the clock of this node.
pub(super) fn read_record(
    session: &FrozenSessionState,
    now: WallTime,
) -> Result<SessionRecord, DecodeError> {
    let (mut reader, mut record) = (RecordReader(&session.record), None);
    while !reader.0.is_empty() {
        match (Change::read(&mut reader, &mut Vec::new()), &mut record) {
            (Ok(Change::SessionSnapshot { record: it, .. }), None) => {
                record = Some(it.into_owned())
            }
            (Ok(Change::Identified { identity, .. }), Some(record)) => {
                record.identity = Some(identity.into())
            }
            (Ok(Change::PacketIdsLost { .. }), Some(record)) => record.has_lost_packet_ids = true,
            (Ok(Change::Progressed { change, .. }), Some(record)) => drop(record.advance(change)),
            _ => return Err(DecodeError("invalid session")),
        }
    }
    let mut record = record.ok_or(DecodeError("invalid session"))?;
    let convert =
        |at: WallTime| WallTime(now.0.saturating_sub(session.now_ms.saturating_sub(at.0)));
    record.set_disconnected_at(record.disconnected_at().map(convert));
    if let Some(arrivals) = record.arrivals_mut() {
        arrivals.move_to(now, now.ms_since(WallTime(session.now_ms)));
    }
    Ok(record)
}

//! Encodes and decodes changes to the progress of consumers.

use dunlin_session::SessionId;
use dunlin_time::WallTime;

use super::backlog::{put_ids, read_ids};
use super::kind;
use super::number::{RecordError, RecordReader, put_bytes, put_number};
use super::parts::read_message_id;
use crate::arrivals::{AcceptanceRange, Arrivals, MAX_TIME_RANGES_PER_SESSION, Span};
use crate::gaps::{Gap, Gaps};
use crate::{Cursor, ProgressChange, StreamPosition};

impl ProgressChange {
    /// Appends the encoded change.
    pub(super) fn write(&self, session: SessionId, out: &mut Vec<u8>) {
        let kind = match self {
            ProgressChange::Numbered { .. } => kind::NUMBERED,
            ProgressChange::GapsSet(_) => kind::GAPS_SET,
            ProgressChange::ArrivalsSet(_) => kind::ARRIVALS_SET,
            ProgressChange::Positioned {
                partition: None, ..
            } => kind::POSITIONED,
            ProgressChange::Positioned { .. } => kind::POSITIONED_IN_PARTITION,
            ProgressChange::Failed { .. } => kind::FAILED,
            ProgressChange::Consumed(_) => kind::CONSUMED,
        };
        out.push(kind);
        put_number(out, session.get());
        match self {
            ProgressChange::Numbered { epoch, first } => {
                put_number(out, *epoch);
                put_number(out, *first);
            }
            ProgressChange::GapsSet(Gaps(gaps)) => {
                put_number(out, gaps.len() as u64);
                for gap in gaps {
                    put_number(out, gap.number);
                    put_number(out, gap.offset);
                }
            }
            ProgressChange::ArrivalsSet(arrivals) => put_arrivals(out, arrivals),
            ProgressChange::Positioned {
                filter,
                partition,
                position,
            } => {
                if let Some(index) = *partition {
                    put_number(out, index.into());
                }
                put_bytes(out, filter.as_bytes());
                put_bytes(out, position.start.as_bytes());
                let (tag, epoch, value) = position.cursor.to_numbers();
                out.push(tag);
                put_number(out, epoch);
                put_number(out, value);
            }
            ProgressChange::Failed { message, failures } => {
                put_number(out, message.get());
                put_number(out, (*failures).into());
            }
            ProgressChange::Consumed(messages) => put_ids(out, messages),
        }
    }

    /// Reads the fields that follow the session ID in a progress change.
    pub(super) fn read(kind: u8, reader: &mut RecordReader<'_>) -> Result<Self, RecordError> {
        Ok(match kind {
            kind::NUMBERED => ProgressChange::Numbered {
                epoch: reader.number()?,
                first: reader.number()?,
            },
            kind::GAPS_SET => ProgressChange::GapsSet(read_gaps(reader)?),
            kind::ARRIVALS_SET => ProgressChange::ArrivalsSet(read_arrivals(reader)?.into()),
            kind::POSITIONED | kind::POSITIONED_IN_PARTITION => {
                let partition = if kind == kind::POSITIONED {
                    None
                } else {
                    Some(reader.number_as()?)
                };
                let filter = reader.text()?.into();
                let start = reader.text()?.into();
                let tag = reader.byte()?;
                let epoch = reader.number()?;
                let value = reader.number()?;
                let cursor = Cursor::from_numbers(tag, epoch, value)
                    .ok_or(RecordError("invalid position in a stream"))?;
                let position = StreamPosition { start, cursor };
                ProgressChange::Positioned {
                    filter,
                    partition,
                    position,
                }
            }
            kind::FAILED => ProgressChange::Failed {
                message: read_message_id(reader)?,
                failures: reader.number_as()?,
            },
            _ => ProgressChange::Consumed(read_ids(reader)?),
        })
    }
}

fn read_gaps(reader: &mut RecordReader<'_>) -> Result<Gaps, RecordError> {
    let mut gaps = Vec::new();
    for _ in 0..reader.number()? {
        let number = reader.number()?;
        let offset = reader.number()?;
        gaps.push(Gap { number, offset });
    }
    if !gaps.is_sorted_by(|gap, next| gap.number < next.number && gap.offset < next.offset) {
        return Err(RecordError("invalid gaps in a stream"));
    }
    Ok(Gaps(gaps))
}

fn put_arrivals(out: &mut Vec<u8>, arrivals: &Arrivals) {
    put_number(out, arrivals.since.0);
    put_number(out, arrivals.read_at.0);
    put_number(out, arrivals.recent.len() as u64);
    for accepted in &arrivals.recent {
        put_acceptance_time_range(out, *accepted);
    }
    put_number(out, arrivals.spans.len() as u64);
    for span in &arrivals.spans {
        put_acceptance_time_range(out, span.accepted);
        put_number(out, span.shift_ms.cast_unsigned());
        put_number(out, span.until.0);
    }
}

fn read_arrivals(reader: &mut RecordReader<'_>) -> Result<Arrivals, RecordError> {
    let mut arrivals = Arrivals {
        since: WallTime(reader.number()?),
        read_at: WallTime(reader.number()?),
        ..Arrivals::default()
    };
    for _ in 0..reader.number()? {
        arrivals.recent.push(read_acceptance_time_range(reader)?);
    }
    for _ in 0..reader.number()? {
        arrivals.spans.push(Span {
            accepted: read_acceptance_time_range(reader)?,
            shift_ms: reader.number()?.cast_signed(),
            until: WallTime(reader.number()?),
        });
    }
    if arrivals.recent.len().max(arrivals.spans.len()) > MAX_TIME_RANGES_PER_SESSION {
        return Err(RecordError("too many ranges of acceptance times"));
    }
    Ok(arrivals)
}

fn put_acceptance_time_range(out: &mut Vec<u8>, accepted: AcceptanceRange) {
    put_number(out, accepted.first_ms);
    put_number(out, accepted.last_ms);
}

fn read_acceptance_time_range(
    reader: &mut RecordReader<'_>,
) -> Result<AcceptanceRange, RecordError> {
    let first_ms = reader.number()?;
    let last_ms = reader.number()?;
    if first_ms > last_ms {
        return Err(RecordError("invalid range of acceptance times"));
    }
    Ok(AcceptanceRange { first_ms, last_ms })
}

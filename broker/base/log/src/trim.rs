//! Makes a replica usable again whose catch-up was interrupted.

use crate::attachment::kind_of;
use crate::disk::{Disk, SyncPoint};
use crate::end::LogEnd;
use crate::error::{OpenError, read_error};
use crate::format::{SegmentKind, file_name};
use crate::outdated::OutdatedMark;
use crate::recovery::{list_segments, open};
use crate::segment::{ENDS_EARLY, Segment, SegmentEnd};

/// Removes the segments that follow the newest complete log on a disk. Returns whether there is a complete log. If
/// there is none, removes all segments. Reads all segments except older attachments, and sets the [`OutdatedMark`].
///
/// If the owner of a log drops segments that an outdated replica still lacks, the replica gets the newer ones after a
/// gap. They form a log of their own only once the replica has caught up. Until then, the segments before the gap are
/// the newest complete log.
///
/// # Errors
/// The disk failed, or a segment is damaged. Nothing is removed because of damage.
pub fn trim_replica(disk: &dyn Disk) -> Result<bool, OpenError> {
    let numbers = list_segments(disk)?;
    let (mut first, mut complete_until) = (0, 0);
    let mut previous = None::<(u64, SegmentEnd)>;
    for &number in &numbers {
        let file = open(disk, number)?;
        let has = |number| numbers.binary_search(&number).is_ok();
        let kind = kind_of(number, &*file).map_err(|error| read_error(number, error))?;
        if kind != Some(SegmentKind::Records) && !has(number - 1) && !has(number + 1) {
            continue;
        }
        let Some(mut segment) = Segment::open(number, &*file)? else {
            continue;
        };
        let follows = previous.is_some_and(|(before, end)| {
            // A damaged segment doesn't count as a gap. Its damage is reported when the log is opened.
            let is_damaged = end.invalid.is_some_and(|reason| reason != ENDS_EARLY);
            let is_whole = end.invalid.is_none() && end.position + 1 == segment.header.first;
            before + 1 == number && (is_whole || is_damaged)
        });
        if !follows {
            first = number;
        }
        let end = segment.walk(&mut |_, _, _| Ok(()))?;
        if end.oldest >= first {
            complete_until = number;
        }
        previous = Some((number, end));
    }
    for &number in numbers.iter().rev().take_while(|it| **it > complete_until) {
        let name = file_name(number);
        let removed = disk
            .remove(&name)
            .and_then(|()| disk.sync_names(SyncPoint::Created));
        removed.map_err(OpenError::during(&format!("removing {name}")))?;
    }
    let marked = OutdatedMark(disk)
        .set()
        .and_then(|()| LogEnd::declare_current_end_complete(disk));
    marked.map_err(OpenError::during("marking the replica as outdated"))?;
    Ok(complete_until > 0)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Log, MemoryDisk, Options, Urgency, inspect};

    fn records(disk: &MemoryDisk) -> u64 {
        let report = inspect(disk, &mut |_, _| Ok(()), &mut |_| ());
        report.expect("a complete log").records
    }

    #[test]
    fn the_newest_complete_log_remains_at_each_step_of_a_catch_up() {
        // The first segment that the owner keeps directly follows the incomplete last one of the replica, or doesn't.
        for kept_from in [3, 5] {
            let own = MemoryDisk::default();
            let options = Options {
                segment_bytes: 4096,
                low_space_bytes: 0,
                ..Options::default()
            };
            let log = Log::open(
                Arc::new(own.clone()),
                options,
                &mut |_, _| Ok(()),
                &mut |_| (),
            );
            let log = log.expect("a new log");
            let append = |count| {
                for _ in 0..count {
                    log.append(&[7; 1000], Urgency::Now);
                    log.commit().expect("it is written");
                }
            };
            append(4);
            let (replica, fresh) = (own.copy(), MemoryDisk::default());
            append(16);
            log.drop_before(kept_from).expect("older segments");
            let mut missing = own.files();
            missing.retain(|(name, _)| crate::is_segment(name));
            for (place, (name, bytes)) in missing.iter().enumerate() {
                let is_caught_up = place + 1 == missing.len();
                replica.put(name, bytes.clone());
                fresh.put(name, bytes.clone());
                let trimmed = replica.copy();
                assert!(trim_replica(&trimmed).expect("no damage"));
                assert_eq!(
                    records(&trimmed),
                    if is_caught_up { records(&own) } else { 4 }
                );
                assert_eq!(
                    trim_replica(&fresh.copy()).expect("no damage"),
                    is_caught_up
                );
            }
        }
    }
}

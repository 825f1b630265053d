//! Encodes and decodes the prefix `GROUPS`, which names the shared subscriptions of the entries in a change.

use std::num::NonZeroU32;

use super::kind;
use super::number::{RecordError, RecordReader, put_number};
use crate::{Change, QueuedDelivery};

/// Writes the prefix, unless there are no shared subscriptions.
pub(super) fn put_groups(out: &mut Vec<u8>, groups: impl Iterator<Item = NonZeroU32> + Clone) {
    let count = groups.clone().count();
    if count == 0 {
        return;
    }
    out.push(kind::GROUPS);
    put_number(out, count as u64);
    for group in groups {
        put_number(out, group.get().into());
    }
}

/// Returns the shared subscriptions of the deliveries that don't go into backlogs.
pub(super) fn groups_outside_backlogs(
    queued: &[QueuedDelivery],
) -> impl Iterator<Item = NonZeroU32> + Clone {
    let direct = queued.iter().filter(|delivery| !delivery.goes_to_backlog());
    direct.filter_map(|delivery| delivery.entry.group)
}

impl<'a> Change<'a> {
    /// Reads the fields of a `GROUPS` prefix, and the change that follows it.
    pub(super) fn read_with_groups(
        reader: &mut RecordReader<'a>,
        scratch: &mut Vec<u8>,
    ) -> Result<Self, RecordError> {
        let mut groups = Vec::new();
        for _ in 0..reader.number()? {
            let group = NonZeroU32::new(reader.number_as()?);
            groups.push(group.ok_or(RecordError("invalid shared subscription"))?);
        }
        // This check bounds the recursion.
        if reader.0.first() == Some(&kind::GROUPS) {
            return Err(RecordError("repeated list of shared subscriptions"));
        }
        let mut change = Change::read(reader, scratch)?;
        let fields = change.groups_mut();
        if fields.len() != groups.len() {
            return Err(RecordError("wrong number of shared subscriptions"));
        }
        for (field, group) in fields.into_iter().zip(groups) {
            *field = group;
        }
        Ok(change)
    }

    /// Returns the shared subscriptions in a decoded change, in the order of their entries.
    fn groups_mut(&mut self) -> Vec<&mut NonZeroU32> {
        match self {
            Change::Published { queued, .. } | Change::Enqueued { queued, .. } => {
                let queued = queued.to_mut().iter_mut();
                queued
                    .filter_map(|delivery| delivery.entry.group.as_mut())
                    .collect()
            }
            Change::PageLoaded { entries, .. } => entries
                .iter_mut()
                .filter_map(|entry| entry.group.as_mut())
                .collect(),
            Change::SessionSnapshot { record, .. } => {
                let entries = record.to_mut().queue.iter_mut();
                entries.filter_map(|entry| entry.group.as_mut()).collect()
            }
            Change::Sent { entry, .. } | Change::Dequeued { entry, .. } => {
                entry.group.iter_mut().collect()
            }
            _ => Vec::new(),
        }
    }
}

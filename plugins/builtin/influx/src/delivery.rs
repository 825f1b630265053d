//! Requests for a batch, and the search for the points that the server refuses.
//!
//! A refused request is divided into parts, which are sent again. Points that were already written
//! overwrite themselves. A point is only rejected if the server names its line, or has refused all
//! points of a request.

use std::{borrow::Cow, collections::BTreeSet, ops::Range, time::Duration};

use dunlin_sdk::{clock, connector::Outcome, log, metrics};

use crate::{
    endpoint::Endpoint,
    line,
    point::Mapping,
    response::{Conflict, Failure, RefusedLine, RefusedPoints},
};

/// Maximum number of different fields whose renaming is logged.
const MAX_LOGGED_FIELDS: usize = 100;

/// Maximum number of fields that are renamed in one point. Each renaming needs another HTTP
/// request, and all requests must finish within one call of `deliver`.
const MAX_RENAMED_FIELDS: u8 = 10;

/// Message in InfluxDB's line protocol.
struct Point<'a> {
    /// Position in the batch.
    index: usize,
    line: Cow<'a, [u8]>,
    renamed_fields: u8,
}

type Points<'a> = Vec<Point<'a>>;

/// One attempt to deliver a batch.
pub struct Delivery<'a> {
    pub endpoint: &'a mut Endpoint,
    pub mapping: &'a Mapping,
    /// New names of the fields whose renaming has been logged.
    pub logged_fields: &'a mut BTreeSet<String>,
    pub outcomes: Vec<Outcome>,
    pub stop_at: Duration,
    /// Reason for retrying all remaining points.
    pub unavailable: Option<String>,
}

impl Delivery<'_> {
    /// Writes points and records their outcomes. Each element of `points` is the index of a message
    /// in the batch and the byte range of its line in `lines`.
    pub fn send(&mut self, lines: &[u8], points: &[(usize, Range<usize>)]) {
        let points = points.iter().map(|(index, range)| Point {
            index: *index,
            line: lines[range.clone()].into(),
            renamed_fields: 0,
        });
        // Stack of pending requests. A refused request is replaced by its two parts.
        let mut requests = vec![Vec::from_iter(points)];
        while let Some(points) = requests.pop() {
            match self.write(&points) {
                Ok(()) => {}
                Err(Failure::Refused(reason, culprits)) => {
                    let (earlier, later) = self.split_refused_request(points, &reason, culprits);
                    requests.extend([later, earlier]);
                }
                Err(Failure::Unavailable(reason)) => {
                    for point in points {
                        self.outcomes[point.index] = Outcome::Retry(reason.clone());
                    }
                    self.unavailable = Some(reason);
                }
            }
        }
    }

    fn write(&mut self, points: &[Point<'_>]) -> Result<(), Failure> {
        match &self.unavailable {
            _ if points.is_empty() => Ok(()),
            Some(reason) => Err(Failure::Unavailable(reason.clone())),
            None if clock::monotonic() >= self.stop_at => Err(Failure::Unavailable(
                "the server is too slow to finish the batch in one attempt".into(),
            )),
            None => self.endpoint.write(points.iter().map(|point| &*point.line)),
        }
    }

    /// Returns the two requests that replace a refused one. Each is smaller, or has renamed fields.
    fn split_refused_request<'p>(
        &mut self,
        mut points: Points<'p>,
        reason: &str,
        culprits: RefusedPoints,
    ) -> (Points<'p>, Points<'p>) {
        let count = points.len();
        let (dropped, conflict) = match culprits {
            RefusedPoints::Lines(refused, has_written_others)
                if refused.iter().all(|line| line.position < count) =>
            {
                let rest = self.handle_refused_lines(points, refused, has_written_others);
                return (rest, Vec::new());
            }
            RefusedPoints::Conflict(dropped, conflict) => {
                let (suspects, others): (Vec<_>, Vec<_>) = points
                    .into_iter()
                    .partition(|point| key_end(&point.line, &conflict).is_some());
                match (suspects.is_empty(), others.is_empty()) {
                    // Sends the points with the conflicting field again, separately. Field types
                    // are per shard, so the server may accept some of them.
                    (false, false) => return (suspects, others),
                    (false, true) => {
                        points = suspects;
                        (dropped, Some(conflict))
                    }
                    (true, _) => {
                        points = others;
                        (0, None)
                    }
                }
            }
            RefusedPoints::OutsideRetention(dropped) if (1..count).contains(&dropped) => {
                // The sort is stable, so points with the same time keep their order.
                points.sort_by_cached_key(|point| line::time(&point.line));
                let newer = points.split_off(dropped);
                return (points, newer);
            }
            RefusedPoints::OutsideRetention(dropped) => (dropped, None),
            RefusedPoints::Lines(..) | RefusedPoints::Unknown => (0, None),
        };
        if count == 1 || dropped >= count {
            let renamed = points
                .into_iter()
                .filter_map(|point| self.rename_or_reject(point, reason, conflict.as_ref()));
            return (renamed.collect(), Vec::new());
        }
        let later = points.split_off(count / 2);
        (points, later)
    }

    /// Handles the lines that InfluxDB has refused. If a field's type conflicts with the stored
    /// type, appends the type to the field's name so that the point can be written. Otherwise
    /// rejects the message. Returns the points to send again.
    fn handle_refused_lines<'p>(
        &mut self,
        points: Points<'p>,
        refused: Vec<RefusedLine>,
        has_written_others: bool,
    ) -> Points<'p> {
        let mut points = Vec::from_iter(points.into_iter().map(Some));
        let mut renamed = Vec::new();
        for line in refused {
            let conflict = line.conflict.as_ref();
            if let Some(point) = points[line.position].take() {
                renamed.extend(self.rename_or_reject(point, &line.reason, conflict));
            }
        }
        if !has_written_others {
            // The points whose conflicting field got a new name are sent in one request with the
            // points that are not written yet, because InfluxDB 3 answers writes only once a
            // second.
            renamed.extend(points.into_iter().flatten());
            renamed.sort_by_key(|point| point.index);
        }
        renamed
    }

    /// Adds the type to the name of a conflicting field. Rejects the message if that
    /// isn't possible.
    fn rename_or_reject<'p>(
        &mut self,
        point: Point<'p>,
        reason: &str,
        conflict: Option<&Conflict>,
    ) -> Option<Point<'p>> {
        let conflict = conflict.filter(|_| point.renamed_fields < MAX_RENAMED_FIELDS);
        let line =
            conflict.and_then(|conflict| self.append_type_to_field_name(&point.line, conflict));
        if line.is_none() {
            self.outcomes[point.index] = Outcome::Rejected(reason.to_owned());
        }
        let index = point.index;
        line.map(|line| Point {
            index,
            line: line.into(),
            renamed_fields: point.renamed_fields + 1,
        })
    }

    fn append_type_to_field_name(&mut self, line: &[u8], conflict: &Conflict) -> Option<Vec<u8>> {
        let at = key_end(line, conflict)?;
        let (field, suffix) = (&conflict.field, format!("_{}", conflict.kind));
        let name = format!("{field}{suffix}");
        if field.ends_with(&suffix)
            || self.mapping.is_configured_tag_or_field(field)
            || self.mapping.is_configured_tag_or_field(&name)
            || line::find_field_key_end_and_type(line, &name).is_some()
        {
            return None;
        }
        if self.logged_fields.len() < MAX_LOGGED_FIELDS && self.logged_fields.insert(name.clone()) {
            log::warn(format!(
                "field {field:?} exists with another type, writing its {} values to {name:?}",
                conflict.kind
            ));
        }
        metrics::add("renamed_fields", 1);
        Some([&line[..at], suffix.as_bytes(), &line[at..]].concat())
    }
}

/// Returns the offset after the key of the conflicting field, if a line has it with the refused type.
fn key_end(line: &[u8], conflict: &Conflict) -> Option<usize> {
    let (end, kind) = line::find_field_key_end_and_type(line, &conflict.field)?;
    let measurement = conflict.measurement.as_deref();
    let matches =
        kind == conflict.kind && measurement.is_none_or(|it| line::has_measurement(line, it));
    matches.then_some(end)
}

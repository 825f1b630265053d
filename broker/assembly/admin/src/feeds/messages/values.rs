//! `streams/{name}/values`: the numbers in stored messages, reduced for a chart.

use dunlin_api::feeds::StreamMessage;
use dunlin_api::topics::{ChartPoint, StoredValues};
use dunlin_os::blocking::in_background;
use dunlin_session::{Message, Provenance};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::reduction::Reduction;
use super::{PAGE_READ_TIME_LIMIT, next_page, open, read_own};
use crate::call::Call;
use crate::feeds::request::{failure, feed_id_from_path};
use crate::feeds::stored;
use crate::http::reply::Answer;
use crate::messages::numbers::{self, MAX_FIELDS};
use crate::messages::sparkplug::Decoder;

/// Maximum number of messages that are handled before other requests get their turn.
const MAX_BATCH: usize = 1000;
/// Maximum length of [`StoredValues::latest`].
const MAX_LATEST: usize = 100;

/// Allows only one batch to be parsed at a time, so that all charts together take at most one core.
static PARSING: Semaphore = Semaphore::const_new(1);

pub async fn values(call: &Call) -> Answer<StoredValues> {
    let id = feed_id_from_path(call)?;
    let mut reader = open(call, &id, false).await?;
    let mut reduction = Reduction::new(call.limit());
    let mut found = StoredValues {
        field: call.text("field").map(Into::into),
        ..StoredValues::default()
    };
    let deadline = Instant::now() + PAGE_READ_TIME_LIMIT;
    while !reader.has_ended() && Instant::now() < deadline {
        let batch = read_own(&call.caller, &mut reader, MAX_BATCH).await;
        let batch = batch.map_err(|error| failure(&id, error))?;
        found.messages += batch.len() as u64;
        let newest = batch.iter().rev().take(MAX_LATEST);
        let newest = newest.map(|(partition, item)| StreamMessage {
            offset: item.number,
            message: stored::preview(&call.caller, &item.message),
            partition: *partition,
        });
        let earlier = std::mem::take(&mut found.latest);
        found.latest = newest.chain(earlier).take(MAX_LATEST).collect();
        // The thread keeps the permit, because it continues if the caller disconnects.
        let permit = PARSING.acquire().await;
        (found, reduction) = in_background(move || {
            for (_, item) in &batch {
                if let Some(point) = find_point(&item.message, &mut found) {
                    reduction.add(point);
                }
            }
            drop(permit);
            (found, reduction)
        })
        .await;
    }
    let mut decoder = Decoder::new(&call.admin.router);
    for StreamMessage { message, .. } in &mut found.latest {
        decoder.annotate(&message.topic, &mut message.content, message.bytes);
    }
    Ok(StoredValues {
        numbers: reduction.added(),
        points: reduction.finish(),
        complete: reader.has_ended(),
        position: next_page(&reader),
        ..found
    })
}

/// Returns the number that a message has in the field of `found`. Adds new fields to `found`, and chooses the first one
/// if the request names none.
fn find_point(message: &Message, found: &mut StoredValues) -> Option<ChartPoint> {
    let mut point = None;
    let at = Provenance::decode(message.provenance()).map_or(0, |origin| origin.accepted_ms);
    numbers::for_each(message.payload(), |field, value, text| {
        if found.fields.len() < MAX_FIELDS && !found.fields.iter().any(|known| known == field) {
            found.fields.push(field.into());
            found.field.get_or_insert_with(|| field.into());
        }
        if found.field.as_deref() == Some(field) {
            let text = text.to_owned();
            point = Some(ChartPoint { at, value, text });
        }
    });
    point
}

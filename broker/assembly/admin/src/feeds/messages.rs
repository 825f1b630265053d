//! `streams/{name}/messages`: stored messages of a stream, as pages or as JSON Lines.

mod reduction;
pub mod values;

use std::time::Duration;

use bytes::Bytes;
use dunlin_api::feeds::{StreamMessage, StreamMessages};
use dunlin_api::parameter::{AFTER, FILTER};
use dunlin_api::{Error, ErrorCode};
use dunlin_queues::{Consumer, Cursor, FeedId, HistoryReader, Item, ManageError, Start, Starts};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc::Sender;
use tokio::time::Instant;

use super::request::{failure, feed_id_from_path};
use super::stored;
use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer};
use crate::http::stream;
use crate::messages::sparkplug::Decoder;
use crate::tenant_scope;

/// Client ID under which API requests appear among the readers of a stream.
const READER: &str = "$admin";
/// Time after which a page ends, so that a filter that matches few messages doesn't delay the response.
const PAGE_READ_TIME_LIMIT: Duration = Duration::from_secs(3);

pub async fn messages(call: &Call) -> Answer<StreamMessages> {
    let id = feed_id_from_path(call)?;
    let is_export = call.text("format") == Some("jsonl");
    let has_summary = is_export && call.flag("summary") == Some(true);
    let mut reader = open(call, &id, has_summary).await?;
    if is_export {
        let limit = call.number("limit").unwrap_or(usize::MAX);
        let caller = call.caller.clone();
        return Err(stream::lines(move |output| {
            export(caller, id, reader, limit, has_summary, output)
        }));
    }
    let deadline = Instant::now() + PAGE_READ_TIME_LIMIT;
    let mut messages = Vec::new();
    // A full page reads on until the next message, to find out whether it is the last page.
    while !reader.has_ended()
        && (messages.len() < call.limit() || !reader.has_unread())
        && Instant::now() < deadline
    {
        let batch = read_own(&call.caller, &mut reader, call.limit() - messages.len()).await;
        for (partition, item) in batch.map_err(|error| failure(&id, error))? {
            messages.push(StreamMessage {
                offset: item.number,
                message: stored::preview(&call.caller, &item.message),
                partition,
            });
        }
    }
    let mut decoder = Decoder::new(&call.admin.router);
    for StreamMessage { message, .. } in &mut messages {
        decoder.annotate(&message.topic, &mut message.content, message.bytes);
    }
    let next = (!reader.has_ended()).then(|| next_page(&reader));
    Ok(StreamMessages { messages, next })
}

async fn export(
    caller: Caller,
    id: FeedId,
    mut reader: HistoryReader,
    limit: usize,
    mut has_summary: bool,
    output: Sender<Bytes>,
) {
    let mut remaining = limit;
    let mut expired = 0_u64;
    while remaining > 0 && !reader.has_ended() && !output.is_closed() {
        let mut lines = Vec::new();
        match read_own(&caller, &mut reader, remaining).await {
            Ok(batch) => {
                for (partition, item) in batch {
                    if item.is_expired {
                        expired += 1;
                        continue;
                    }
                    remaining -= 1;
                    let message = StreamMessage {
                        offset: item.number,
                        message: stored::with_full_payload(&caller, &item.message),
                        partition,
                    };
                    write_line(&mut lines, &message);
                }
            }
            Err(error) => {
                let error = format!("{id}: {error}");
                write_line(&mut lines, &Error::new(ErrorCode::Unavailable, error));
                remaining = 0;
                has_summary = false;
            }
        }
        if !lines.is_empty() && output.send(lines.into()).await.is_err() {
            return;
        }
    }
    if has_summary {
        let expired = reader.includes_expired().then_some(expired);
        let summary = json!({ "expired": expired, "messages": limit - remaining });
        // Sending fails if the caller has left.
        let _ = output.send(format!("{summary}\n").into()).await;
    }
}

/// Reads the next messages that the caller may see.
async fn read_own(
    caller: &Caller,
    reader: &mut HistoryReader,
    limit: usize,
) -> Result<Vec<(Option<u16>, Item)>, ManageError> {
    let mut batch = reader.next(limit).await?;
    batch.retain(|(_, item)| tenant_scope::owns(caller, item.message.topic()));
    Ok(batch)
}

async fn open(call: &Call, id: &FeedId, wants_expired: bool) -> Answer<HistoryReader> {
    // The route has checked the parameters.
    let parse = |name| call.text(name)?.parse::<Starts>().ok();
    let starts = parse("start").unwrap_or(Start::Earliest.into());
    let ends = parse("end").unwrap_or(Start::Latest.into());
    let after = call.text(AFTER.name).unwrap_or_default().split(',');
    let after = Vec::from_iter(after.flat_map(str::parse::<u64>));
    if let Some(partitioning) = call.admin.router.stored_partitioning(&id.client_id()) {
        for positions in [&starts, &ends] {
            positions
                .check(partitioning.count())
                .map_err(|error| reply::bad_request(error.0))?;
        }
    }
    let now_ms = call.admin.router.system_ms();
    let start = |partition: Option<u16>| match after.get(usize::from(partition.unwrap_or(0))) {
        Some(&offset) if starts.common == Start::LastValues => {
            Cursor::LastValues { epoch: 0, offset }
        }
        Some(&offset) => Cursor::Offset { epoch: 0, offset },
        None => starts.cursor(partition, now_ms),
    };
    let filter = call
        .text(FILTER.name)
        .map(|filter| tenant_scope::filter(&call.caller, filter));
    let filter = filter.transpose()?;
    let consumer = Consumer {
        client_id: READER.into(),
        // The operator may have given the stream other topics in the past.
        tenant: call.caller.tenant.clone().filter(|_| filter.is_none()),
        filter,
        wants_expired,
    };
    let range = |partition| (start(partition), ends.cursor(partition, now_ms));
    let reader = HistoryReader::open(&call.admin.feeds.feeds, id, consumer, range).await;
    let reader = reader.map_err(|error| failure(id, error))?;
    for (partition, position) in reader.positions() {
        if let Cursor::Offset { offset, .. } | Cursor::LastValues { offset, .. } = start(partition)
            && start(partition) != Cursor::LATEST
            && position < offset
        {
            return Err(reply::bad_request(&format!(
                "offset {offset} is beyond the end of the {id}; if the stream was declared again, start at `earliest`"
            )));
        }
    }
    Ok(reader)
}

/// Returns the value of `after` for the next page.
fn next_page(reader: &HistoryReader) -> String {
    let mut offsets = Vec::new();
    for (partition, offset) in reader.positions() {
        // An undeclared stream lacks its empty partitions.
        offsets.resize(partition.unwrap_or(0).into(), "0".into());
        offsets.push(offset.to_string());
    }
    offsets.join(",")
}

fn write_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("strings and numbers are valid JSON");
    lines.push(b'\n');
}

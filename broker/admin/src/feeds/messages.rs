//! `streams/{name}/messages`: stored messages of a stream, as pages or as JSON Lines.

use std::time::Duration;

use bytes::Bytes;
use dunlin_api::Error;
use dunlin_api::feeds::{StreamMessage, StreamMessages};
use dunlin_queues::{Consumer, Cursor, FeedId, FeedKind, HistoryReader, Item, ManageError, Start};
use dunlin_session::Provenance;
use serde::Serialize;
use tokio::sync::mpsc::Sender;
use tokio::time::Instant;

use super::request::{AFTER, failure, feed_id_from_path, page_start};
use super::stored;
use crate::call::Call;
use crate::http::parameter::{FILTER, LIMIT, Parameter, ParameterType};
use crate::http::reply::{self, Answer};
use crate::http::stream;
use crate::messages::sparkplug::Decoder;
use crate::route::Route;

/// Client ID under which API requests appear among the readers of a stream.
const READER: &str = "$admin";
/// Time after which a page ends, so that a filter that matches few messages doesn't delay the response.
const PAGE_READ_TIME_LIMIT: Duration = Duration::from_secs(3);

const PARAMETERS: &[Parameter] = &[
    FILTER,
    Parameter::new(
        "start",
        ParameterType::StreamPosition(true),
        "First message: `earliest` (default), `last` for the last one of each topic, a time ago such as `1h`, `offset:N`, a date, an RFC 3339 time, or microseconds since 1970",
    ),
    Parameter::new(
        "end",
        ParameterType::StreamPosition(false),
        "Only messages before a time ago such as `30m`, `offset:N`, a date, an RFC 3339 time, or microseconds since 1970",
    ),
    Parameter {
        about: "Maximum number of messages; default 100 for a page, and all for JSON Lines",
        ..LIMIT
    },
    AFTER,
    Parameter::new(
        "format",
        ParameterType::OneOf(&["json", "jsonl"]),
        "`jsonl` for JSON Lines: one message per line, with its whole payload. After a failure, the last line has only the field `error`",
    ),
];

pub fn routes() -> Vec<Route> {
    let about = "Stored messages of a stream, oldest first";
    let route = Route::get("streams/{name}/messages", about, messages);
    vec![
        route
            .with_parameters(PARAMETERS)
            .with_json_lines_response::<StreamMessage>(),
    ]
}

/// The requested messages of a stream.
struct Excerpt {
    id: FeedId,
    reader: HistoryReader,
    end: Cursor,
    has_ended: bool,
}

async fn messages(call: &Call) -> Answer<StreamMessages> {
    let mut excerpt = Excerpt::open(call).await?;
    if call.text("format") == Some("jsonl") {
        let limit = call.count("limit").unwrap_or(usize::MAX);
        return Err(stream::lines(move |output| export(excerpt, limit, output)));
    }
    let (deadline, mut messages) = (Instant::now() + PAGE_READ_TIME_LIMIT, Vec::new());
    let next = 'page: loop {
        let batch = excerpt.next().await;
        let Some(batch) = batch.map_err(|error| failure(&excerpt.id, error))? else {
            break None;
        };
        for Item {
            message, number, ..
        } in batch
        {
            if messages.len() == call.limit() {
                break 'page Some(number);
            }
            let (offset, message) = (number, stored::preview(&message));
            messages.push(StreamMessage { offset, message });
        }
        if Instant::now() >= deadline && !excerpt.has_ended {
            break Some(excerpt.reader.position());
        }
    };
    let mut decoder = Decoder::new(&call.admin.router);
    for StreamMessage { message, .. } in &mut messages {
        decoder.annotate(&message.topic, &mut message.content, message.bytes);
    }
    let next = next.map(|offset| offset.to_string());
    Ok(StreamMessages { messages, next })
}

async fn export(mut excerpt: Excerpt, mut remaining: usize, output: Sender<Bytes>) {
    while remaining > 0 && !output.is_closed() {
        let mut lines = Vec::new();
        match excerpt.next().await {
            Ok(None) => return,
            Ok(Some(batch)) => {
                for item in batch.iter().take(remaining) {
                    let (offset, message) = (item.number, stored::with_full_payload(&item.message));
                    write_line(&mut lines, &StreamMessage { offset, message });
                }
                remaining = remaining.saturating_sub(batch.len());
            }
            Err(error) => {
                let error = format!("{}: {error}", excerpt.id);
                write_line(&mut lines, &Error { error });
                remaining = 0;
            }
        }
        if !lines.is_empty() && output.send(lines.into()).await.is_err() {
            return;
        }
    }
}

impl Excerpt {
    async fn open(call: &Call) -> Answer<Self> {
        let (id, now_ms) = (
            feed_id_from_path(call, FeedKind::Stream)?,
            call.admin.router.system_ms(),
        );
        // The route has checked the parameters.
        let parse = |name| call.text(name).and_then(|text| text.parse::<Start>().ok());
        let start = match (parse("start").unwrap_or(Start::Earliest), page_start(call)) {
            (Start::LastValues, Some(offset)) => Cursor::LastValues { epoch: 0, offset },
            (_, Some(offset)) => Cursor::Offset { epoch: 0, offset },
            (start, None) => start.cursor(now_ms),
        };
        let end = parse("end").unwrap_or(Start::Latest).cursor(now_ms);
        let consumer = Consumer {
            client_id: READER.into(),
            filter: call.text(FILTER.name).map(Into::into),
            tenant: None,
        };
        let reader = call.admin.feeds.feeds.history(&id, consumer, start).await;
        let reader = reader.map_err(|error| failure(&id, error))?;
        if let Cursor::Offset { offset, .. } | Cursor::LastValues { offset, .. } = start
            && start != Cursor::LATEST
            && reader.position() < offset
        {
            return Err(reply::bad_request(&format!(
                "offset {offset} is beyond the end of the {id}; if the stream was declared again, start at `earliest`"
            )));
        }
        Ok(Excerpt {
            reader,
            id,
            end,
            has_ended: false,
        })
    }

    /// Returns the next messages, which may be none, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<Item>>, ManageError> {
        if self.has_ended {
            return Ok(None);
        }
        let mut batch = self.reader.next().await?;
        if let Some(batch) = &mut batch
            && let Some(end) = batch.iter().position(|item| self.is_beyond_end(item))
        {
            batch.truncate(end);
            self.has_ended = true;
        }
        Ok(batch)
    }

    fn is_beyond_end(&self, item: &Item) -> bool {
        match self.end {
            Cursor::Offset { offset, .. } | Cursor::LastValues { offset, .. } => {
                item.number >= offset
            }
            Cursor::Time(end_ms) => Provenance::decode(item.message.provenance())
                .is_some_and(|it| it.accepted_ms >= end_ms),
        }
    }
}

fn write_line(lines: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(&mut *lines, value).expect("strings and numbers are valid JSON");
    lines.push(b'\n');
}

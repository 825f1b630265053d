//! `dunlin streams`: declares, inspects, exports and deletes streams.

use std::io::BufRead;

use dunlin_api::ApiRequest;
use dunlin_api::feeds::{
    DECLARE_STREAM, DELETE_STREAM, MESSAGES, PATCH_STREAM, Reader, SHOW_STREAM, STREAMS, Stream,
    StreamDefinition, StreamMessages, Streams,
};

use super::common::{self, oldest_cell, size_cell};
use super::declare;
use crate::arguments::{FeedTarget, StreamSettings, StreamsCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, missing_nodes, name_cell, names, print, topic_cell};
use crate::commands::table::{Column, format_items_or};
use crate::error::{Result, format_err};

const KIND: &str = "stream";

const COLUMNS: [Column<Stream>; 8] = [
    ("NAME", |it| cell(&it.summary.name)),
    ("STATE", |it| cell(&it.summary.state)),
    ("NODE", |it| cell(&it.summary.node)),
    ("MESSAGES", |it| cell(it.summary.messages)),
    ("SIZE", |it| size_cell(&it.summary)),
    ("OLDEST", |it| oldest_cell(&it.summary)),
    ("READERS", |it| cell(it.readers.len())),
    ("TOPICS", |it| {
        topic_cell(it.definition.as_ref().map(|it| names(&it.topics)))
    }),
];

const READER_COLUMNS: [Column<Reader>; 3] = [
    ("READER", |it| name_cell(&it.client_id)),
    ("LAG", |it| cell(it.lag)),
    ("FILTER", |it| topic_cell(&it.filter)),
];

/// Runs `dunlin streams`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn streams(command: &StreamsCommand) -> Result<()> {
    match command {
        StreamsCommand::List(api) => call_and_show(api, STREAMS, stream_table),
        StreamsCommand::Show(stream) => {
            call_and_show(&stream.api, SHOW_STREAM.at(&stream.name), describe_stream)
        }
        StreamsCommand::Add {
            declaration,
            settings,
        } => {
            let definition = definition(&declaration.topics, settings);
            let name = &declaration.target.name;
            let usage = format!("Replay it with: dunlin sub --stream {name} --since 1h");
            declare::add(KIND, DECLARE_STREAM, declaration, &definition, &usage)
        }
        StreamsCommand::Set {
            modification,
            settings,
        } => {
            let definition = definition(&modification.topics, settings);
            declare::set(KIND, PATCH_STREAM, modification, &definition)
        }
        StreamsCommand::Delete(stream) => {
            common::delete(KIND, DELETE_STREAM, stream, fetch_message_count)
        }
        StreamsCommand::Export {
            stream,
            topic,
            since,
            until,
        } => {
            let request = MESSAGES
                .at(&stream.name)
                .with("format", "jsonl")
                .with_optional("filter", topic.as_ref())
                .with_optional("start", since.as_ref())
                .with_optional("end", until.as_ref());
            export(stream, request)
        }
    }
}

fn export(stream: &FeedTarget, request: ApiRequest<(), StreamMessages>) -> Result<()> {
    let mut lines = ApiClient::new(&stream.api)?.download(request)?;
    let incomplete = |why: String| format_err!("the export is incomplete: {why}");
    loop {
        let mut line = String::new();
        match lines.read_line(&mut line) {
            Ok(0) => return Ok(()),
            Ok(_) if !line.ends_with('\n') => {
                return Err(incomplete("the broker has closed the connection".into()));
            }
            Ok(_) => {}
            Err(error) => return Err(incomplete(error.to_string())),
        }
        if let Ok(ErrorLine { error }) = serde_json::from_str(&line) {
            return Err(incomplete(error));
        }
        print(&line)?;
    }
}

/// Last line of an export that has failed.
#[derive(serde::Deserialize)]
struct ErrorLine {
    error: String,
}

fn definition(topics: &[String], settings: &StreamSettings) -> StreamDefinition {
    StreamDefinition {
        topics: topics.into(),
        max_age: settings.max_age.clone(),
        max_bytes: settings.max_bytes.clone(),
        partitions: settings.partitions,
        key: settings.key.clone(),
    }
}

fn fetch_message_count(target: &FeedTarget) -> Result<String> {
    let stream = ApiClient::new(&target.api)?.call(SHOW_STREAM.at(&target.name))?;
    Ok(common::describe_message_count(KIND, &stream.summary, 0))
}

fn stream_table(
    Streams {
        streams, missing, ..
    }: Streams,
) -> String {
    let out = format_items_or(
        COLUMNS,
        &streams,
        "No streams. Declare one with: dunlin streams add NAME --topic FILTER",
    );
    out + &missing_nodes("response", &missing)
}

fn describe_stream(stream: Stream) -> String {
    let mut figures = vec![("skipped", cell(stream.skipped))];
    if stream.summary.partitions.is_none() {
        figures.push(("first offset", cell(stream.first_offset)));
        figures.push(("next offset", cell(stream.next_offset)));
    }
    let readers = format_items_or(READER_COLUMNS, &stream.readers, "No readers are connected.");
    let details = common::details(&stream.summary, &figures, &stream.definition);
    let missing = missing_nodes("response", &stream.summary.missing.unwrap_or_default());
    format!("{details}\n{readers}{missing}")
}

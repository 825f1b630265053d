//! `dunlin queues`: declares, inspects and deletes queues, and handles their dead letters.

use std::collections::BTreeSet;

use dunlin_api::feeds::{
    DEAD_LETTERS, DECLARE_QUEUE, DELETE_QUEUE, DISCARD, DeadLetter, DeadLetterSelection,
    DeadLetters, PATCH_QUEUE, PURGE_QUEUE, QUEUES, Queue, QueueDefinition, Queues, RETRY,
    SHOW_QUEUE, Worker,
};
use dunlin_api::operation::Operation;
use dunlin_text::timestamps::format_utc;
use serde::de::DeserializeOwned;

use super::common::{self, oldest_cell, size_cell};
use super::declare;
use crate::arguments::{DeadLetterChoice, Deletion, FeedTarget, QueueSettings, QueuesCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::operator;
use crate::commands::output::{
    cell, count, missing_nodes, name_cell, names, node_cell, topic_cell,
};
use crate::commands::table::{Column, format_items, format_items_or, shorten};
use crate::error::{Result, format_err};

const KIND: &str = "queue";

/// Maximum length of payloads in tables, in characters.
const PAYLOAD_WIDTH: usize = 60;

const COLUMNS: [Column<Queue>; 10] = [
    ("NAME", |it| cell(&it.summary.name)),
    ("STATE", state_cell),
    ("NODE", |it| node_cell(&it.summary.node)),
    ("MESSAGES", |it| cell(it.summary.messages)),
    ("SIZE", |it| size_cell(&it.summary)),
    ("OLDEST", |it| oldest_cell(&it.summary)),
    ("WORKERS", |it| cell(it.workers.len())),
    ("IN FLIGHT", |it| cell(it.inflight)),
    ("DEAD LETTERS", |it| cell(it.dead_letters)),
    ("TOPICS", |it| {
        topic_cell(it.definition.as_ref().map(|it| names(&it.topics)))
    }),
];

const WORKER_COLUMNS: [Column<Worker>; 4] = [
    ("WORKER", |it| name_cell(&it.client_id)),
    ("IN FLIGHT", |it| cell(it.inflight)),
    ("OVERDUE", |it| cell(it.overdue)),
    ("FILTER", |it| topic_cell(&it.filter)),
];

const DEAD_LETTER_COLUMNS: [Column<DeadLetter>; 7] = [
    ("ID", |it| cell(&it.id)),
    ("FAILED (UTC)", |it| format_utc(it.failed_at)),
    ("TOPIC", |it| topic_cell(&it.message.topic)),
    ("DELIVERIES", |it| cell(it.deliveries)),
    ("WORKER", |it| name_cell(&it.worker)),
    ("REASON", |it| {
        cell(it.explanation.as_ref().unwrap_or(&it.reason))
    }),
    ("PAYLOAD", payload_cell),
];

/// Runs `dunlin queues`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn queues(command: &QueuesCommand) -> Result<()> {
    match command {
        QueuesCommand::List(api) => call_and_show(api, QUEUES, queue_table),
        QueuesCommand::Show(queue) => {
            call_and_show(&queue.api, SHOW_QUEUE.at(&queue.name), describe_queue)
        }
        QueuesCommand::Add {
            declaration,
            settings,
        } => {
            let definition = definition(&declaration.topics, QueueSettings::clone(settings));
            let name = &declaration.target.name;
            let usage = format!("Workers subscribe to $queue/{name} with QoS 1.");
            declare::add(KIND, DECLARE_QUEUE, declaration, &definition, &usage)
        }
        QueuesCommand::Set {
            modification,
            settings,
        } => {
            let definition = definition(&modification.topics, QueueSettings::clone(settings));
            declare::set(KIND, PATCH_QUEUE, modification, &definition)
        }
        QueuesCommand::Delete(queue) => {
            common::delete(KIND, DELETE_QUEUE, queue, fetch_message_count)
        }
        QueuesCommand::Purge(Deletion {
            target: queue,
            confirmation,
        }) => {
            if confirmation.should_prompt_user() {
                let contents = fetch_message_count(queue)?;
                confirmation.ask(&format!("{contents} Delete the waiting messages?"))?;
            }
            operator::purge(&queue.api, PURGE_QUEUE.at(&queue.name))
        }
        QueuesCommand::DeadLetters { queue, limit } => {
            let api = ApiClient::new(&queue.api)?;
            let request = DEAD_LETTERS.at(&queue.name);
            let answer = api.pages(&request, "dead_letters", *limit as usize)?;
            answer.show(&queue.api, dead_letter_table)
        }
        QueuesCommand::Retry(choice) => {
            handle_dead_letters(RETRY, choice, "sent again", |it| it.retried)
        }
        QueuesCommand::Discard {
            choice,
            confirmation,
        } => {
            let letters = if choice.all {
                "all dead letters".into()
            } else {
                count(choice.ids.len(), "dead letter")
            };
            confirmation.ask(&format!("Delete {letters} of queue {}?", choice.queue.name))?;
            handle_dead_letters(DISCARD, choice, "deleted", |it| it.deleted)
        }
    }
}

fn definition(topics: &[String], settings: QueueSettings) -> QueueDefinition {
    QueueDefinition {
        topics: topics.into(),
        max_age: settings.max_age,
        max_bytes: settings.max_bytes,
        when_full: settings.when_full,
        key: settings.key,
        ack_timeout: settings.ack_timeout,
        max_deliveries: settings.max_deliveries,
        retry_delay: settings.retry_delay,
        max_retry_delay: settings.max_retry_delay,
        max_inflight: settings.max_inflight,
        partitions: settings.partitions,
    }
}

fn fetch_message_count(target: &FeedTarget) -> Result<String> {
    let queue = ApiClient::new(&target.api)?.call(SHOW_QUEUE.at(&target.name))?;
    Ok(common::describe_message_count(
        KIND,
        &queue.summary,
        queue.dead_letters,
    ))
}

/// Retries or deletes dead letters, and prints their `number` with the `outcome`.
fn handle_dead_letters<R: DeserializeOwned>(
    operation: Operation<DeadLetterSelection, R>,
    choice: &DeadLetterChoice,
    outcome: &str,
    number: fn(R) -> u64,
) -> Result<()> {
    let selection = DeadLetterSelection {
        ids: choice.ids.clone(),
        all: choice.all,
    };
    let request = operation.at(&choice.queue.name).body(&selection);
    let answer = ApiClient::new(&choice.queue.api)?.ask(request)?;
    let found = number(answer.parse()?) as usize;
    let text = format!("{} {outcome}.\n", count(found, "dead letter"));
    answer.show(&choice.queue.api, |_| text)?;
    require_all_ids_found(choice, found)
}

fn require_all_ids_found(choice: &DeadLetterChoice, found: usize) -> Result<()> {
    let wanted = BTreeSet::from_iter(&choice.ids).len();
    match wanted.saturating_sub(found) {
        0 => Ok(()),
        unknown => Err(format_err!(
            "{} not found; list them with `dunlin queues dead-letters {}`",
            count(unknown, "dead letter"),
            choice.queue.name
        )),
    }
}

fn queue_table(Queues { queues, missing }: Queues) -> String {
    let out = format_items_or(
        COLUMNS,
        &queues,
        "No queues. Declare one with: dunlin queues add NAME --topic FILTER",
    );
    out + &missing_nodes("response", &missing)
}

fn describe_queue(mut queue: Queue) -> String {
    queue.summary.state = state_cell(&queue);
    let figures = [
        ("acknowledged", queue.acknowledged),
        ("retried", queue.retried),
        ("dead lettered", queue.dead_lettered),
        ("expired", queue.expired),
        ("in flight", queue.inflight),
        ("retrying", queue.retrying),
        ("dead letters", queue.dead_letters),
    ];
    let figures = figures.map(|(name, number)| (name, cell(number)));
    let workers = format_items_or(WORKER_COLUMNS, &queue.workers, "No workers are connected.");
    let details = common::details(&queue.summary, &figures, &queue.definition);
    format!("{details}\n{workers}")
}

fn dead_letter_table(page: DeadLetters) -> String {
    if page.dead_letters.is_empty() {
        return "No dead letters.\n".into();
    }
    let more = page.next.map_or("", |_| "More follow; raise --limit.\n");
    format_items(DEAD_LETTER_COLUMNS, &page.dead_letters) + more
}

fn state_cell(queue: &Queue) -> String {
    match (queue.full, queue.blocked) {
        (true, true) => "full, blocked".into(),
        (true, false) => "full".into(),
        (false, true) => "blocked".into(),
        (false, false) => cell(&queue.summary.state),
    }
}

fn payload_cell(letter: &DeadLetter) -> String {
    match &letter.message.content.payload {
        Some(text) => shorten(cell(text), PAYLOAD_WIDTH),
        None => format!("({} of binary data)", count(letter.message.bytes, "byte")),
    }
}

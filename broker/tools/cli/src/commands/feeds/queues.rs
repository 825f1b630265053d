//! `dunlin queues`: declares, inspects and deletes queues, and handles their dead letters.

use std::collections::BTreeSet;

use dunlin_api::feeds::{
    DeadLetter, DeadLetterSelection, DeadLetters, Deleted, Queue, QueueDefinition, Queues, Retried,
    Worker,
};
use dunlin_text::timestamps::format_utc;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::common::{self, oldest_cell, path, size_cell};
use super::declare;
use crate::arguments::{DeadLetterChoice, Deletion, QueueSettings, QueuesCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::operator;
use crate::commands::output::{
    cell, count, missing_nodes, name_cell, names, node_cell, parse, show, topic_cell,
};
use crate::commands::table::{Column, format_items, shorten};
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
        QueuesCommand::List(api) => show(api, &ApiClient::new(api)?.get("queues")?, queue_table),
        QueuesCommand::Show(queue) => {
            let answer = ApiClient::new(&queue.api)?.get(&path(KIND, queue))?;
            show(&queue.api, &answer, describe_queue)
        }
        QueuesCommand::Add {
            declaration,
            settings,
        } => {
            let definition = definition(&declaration.topics, QueueSettings::clone(settings));
            let name = &declaration.target.name;
            let usage = format!("Workers subscribe to $queue/{name} with QoS 1.");
            declare::add(KIND, declaration, &definition, &usage)
        }
        QueuesCommand::Set {
            modification,
            settings,
        } => {
            let definition = definition(&modification.topics, QueueSettings::clone(settings));
            declare::set(KIND, modification, &definition)
        }
        QueuesCommand::Delete(queue) => common::delete(KIND, queue),
        QueuesCommand::Purge(Deletion {
            target: queue,
            confirmation,
        }) => {
            if confirmation.should_prompt_user() {
                let contents = common::fetch_and_describe_message_count(KIND, queue)?;
                confirmation.ask(&format!("{contents} Delete the waiting messages?"))?;
            }
            operator::purge(&queue.api, &format!("{}/purge", path(KIND, queue)))
        }
        QueuesCommand::DeadLetters { queue, limit } => {
            let (api, path) = (ApiClient::new(&queue.api)?, path(KIND, queue));
            let path = format!("{path}/dead-letters");
            let answer = api.pages(&path, &[], "dead_letters", *limit as usize)?;
            show(&queue.api, &answer, dead_letter_table)
        }
        QueuesCommand::Retry(choice) => {
            let answer = post_dead_letter_action("retry", choice)?;
            let found = show_count(choice, &answer, "sent again", |it: Retried| it.retried)?;
            require_all_ids_found(choice, found)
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
            let answer = post_dead_letter_action("delete", choice)?;
            let found = show_count(choice, &answer, "deleted", |it: Deleted| it.deleted)?;
            require_all_ids_found(choice, found)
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

fn post_dead_letter_action(action: &str, choice: &DeadLetterChoice) -> Result<Value> {
    let path = format!("{}/dead-letters/{action}", path(KIND, &choice.queue));
    let (ids, all) = (choice.ids.clone(), choice.all);
    let body = json!(DeadLetterSelection { ids, all });
    ApiClient::new(&choice.queue.api)?.request("POST", &path, Some(&body))
}

/// Prints the number of affected dead letters, and returns it.
fn show_count<T: DeserializeOwned>(
    choice: &DeadLetterChoice,
    answer: &Value,
    outcome: &str,
    number: fn(T) -> u64,
) -> Result<usize> {
    let found = number(parse(answer)?) as usize;
    let text = format!("{} {outcome}.\n", count(found, "dead letter"));
    show(&choice.queue.api, answer, |_: T| text).map(|()| found)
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
    let out = if queues.is_empty() {
        "No queues. Declare one with: dunlin queues add NAME --topic FILTER\n".to_owned()
    } else {
        format_items(COLUMNS, &queues)
    };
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
    let workers = if queue.workers.is_empty() {
        "No workers are connected.\n".to_owned()
    } else {
        format_items(WORKER_COLUMNS, &queue.workers)
    };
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

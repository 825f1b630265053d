//! `dunlin queues`: declares, inspects and deletes queues, and handles their dead letters.

use dunlin_api::feeds::{
    DEAD_LETTERS, DECLARE_QUEUE, DELETE_QUEUE, DISCARD, PATCH_QUEUE, PURGE_QUEUE, QUEUES, Queue,
    QueueDefinition, Queues, RETRY, SHOW_QUEUE, Worker,
};

use super::common::{self, oldest_cell, size_cell};
use super::declare;
use crate::arguments::{DeadLetterChoice, Deletion, FeedTarget, QueueSettings, QueuesCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::dead_letters::{self, Selected};
use crate::commands::operator;
use crate::commands::output::{cell, missing_nodes, name_cell, names, topic_cell};
use crate::commands::table::{Column, format_items_or};
use crate::error::Result;

const KIND: &str = "queue";

const COLUMNS: [Column<Queue>; 10] = [
    ("NAME", |it| cell(&it.summary.name)),
    ("STATE", state_cell),
    ("NODE", |it| cell(&it.summary.node)),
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
            dead_letters::list(&queue.api, DEAD_LETTERS, &queue.name, *limit)
        }
        QueuesCommand::Retry(choice) => selected(choice).retry(RETRY),
        QueuesCommand::Discard {
            choice,
            confirmation,
        } => selected(choice).discard(DISCARD, *confirmation),
    }
}

fn selected(choice: &DeadLetterChoice) -> Selected<'_> {
    Selected {
        api: &choice.queue.api,
        name: &choice.queue.name,
        ids: &choice.ids,
        all: choice.all,
        owner: format!("queue {}", choice.queue.name),
        list_command: "dunlin queues dead-letters",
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

fn queue_table(
    Queues {
        queues, missing, ..
    }: Queues,
) -> String {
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
    let missing = missing_nodes("response", &queue.summary.missing.unwrap_or_default());
    format!("{details}\n{workers}{missing}")
}

fn state_cell(queue: &Queue) -> String {
    match (queue.full, queue.blocked) {
        (true, true) => "full, blocked".into(),
        (true, false) => "full".into(),
        (false, true) => "blocked".into(),
        (false, false) => cell(&queue.summary.state),
    }
}

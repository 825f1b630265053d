//! Lists, retries and deletes the dead letters of queues, bridges, webhooks and connectors.

use std::collections::BTreeSet;

use dunlin_api::feeds::{DeadLetter, DeadLetterSelection, DeadLetters, Deleted, Retried};
use dunlin_api::operation::Operation;
use dunlin_text::timestamps::format_utc;
use serde::de::DeserializeOwned;

use crate::arguments::{ApiOptions, Confirmation};
use crate::commands::api_client::ApiClient;
use crate::commands::output::{cell, count, name_cell, topic_cell};
use crate::commands::table::{Column, format_items, shorten};
use crate::error::{Result, format_err};

/// Maximum length of payloads in tables, in characters.
const PAYLOAD_WIDTH: usize = 60;

const COLUMNS: [Column<DeadLetter>; 7] = [
    ("ID", |it| cell(&it.id)),
    ("FAILED (UTC)", |it| format_utc(it.failed_at)),
    ("TOPIC", |it| topic_cell(&it.message.topic)),
    ("DELIVERIES", |it| cell(it.deliveries)),
    ("WORKER", |it| name_cell(&it.worker)),
    ("REASON", reason_cell),
    ("PAYLOAD", payload_cell),
];

/// Dead letters that a command retries or deletes.
pub struct Selected<'a> {
    pub api: &'a ApiOptions,
    pub name: &'a str,
    pub ids: &'a [String],
    pub all: bool,
    /// Description of what `name` stands for, such as `queue jobs`.
    pub owner: String,
    /// Command that lists the dead letters if `name` follows it.
    pub list_command: &'static str,
}

/// Prints up to `limit` dead letters.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn list(
    api: &ApiOptions,
    operation: Operation<(), DeadLetters>,
    name: &str,
    limit: u32,
) -> Result<()> {
    let client = ApiClient::new(api)?;
    let request = operation.at(name);
    let answer = client.pages(&request, "dead_letters", limit as usize)?;
    answer.show(api, dead_letter_table)
}

impl Selected<'_> {
    /// Moves the dead letters back into their queue.
    ///
    /// # Errors
    /// The broker cannot be reached or returned an error, or an ID is unknown.
    pub fn retry(&self, operation: Operation<DeadLetterSelection, Retried>) -> Result<()> {
        self.handle(operation, "sent again", |it| it.retried)
    }

    /// Deletes the dead letters.
    ///
    /// # Errors
    /// The user declines, the broker cannot be reached or returned an error, or an ID is unknown.
    pub fn discard(
        &self,
        operation: Operation<DeadLetterSelection, Deleted>,
        confirmation: Confirmation,
    ) -> Result<()> {
        let letters = if self.all {
            "all dead letters".into()
        } else {
            count(self.ids.len(), "dead letter")
        };
        confirmation.ask(&format!("Delete {letters} of {}?", self.owner))?;
        self.handle(operation, "deleted", |it| it.deleted)
    }

    /// Retries or deletes the dead letters, and prints their `number` with the `outcome`.
    fn handle<R: DeserializeOwned>(
        &self,
        operation: Operation<DeadLetterSelection, R>,
        outcome: &str,
        number: fn(R) -> u64,
    ) -> Result<()> {
        let selection = DeadLetterSelection {
            ids: self.ids.to_vec(),
            all: self.all,
        };
        let request = operation.at(self.name).body(&selection);
        let answer = ApiClient::new(self.api)?.ask(request)?;
        let found = number(answer.parse()?) as usize;
        let text = format!("{} {outcome}.\n", count(found, "dead letter"));
        answer.show(self.api, |_| text)?;
        let wanted = BTreeSet::from_iter(self.ids).len();
        match wanted.saturating_sub(found) {
            0 => Ok(()),
            unknown => Err(format_err!(
                "{} not found; list them with `{} {}`",
                count(unknown, "dead letter"),
                self.list_command,
                self.name
            )),
        }
    }
}

fn dead_letter_table(page: DeadLetters) -> String {
    if page.dead_letters.is_empty() {
        return "No dead letters.\n".into();
    }
    let more = page.next.map_or("", |_| "More follow; raise --limit.\n");
    format_items(COLUMNS, &page.dead_letters) + more
}

fn reason_cell(letter: &DeadLetter) -> String {
    let reason = cell(letter.explanation.as_ref().unwrap_or(&letter.reason));
    if letter.incoming == Some(true) {
        return format!("incoming, can't be retried: {reason}");
    }
    reason
}

fn payload_cell(letter: &DeadLetter) -> String {
    match &letter.message.content.payload {
        Some(text) => shorten(cell(text), PAYLOAD_WIDTH),
        None => format!("({} of binary data)", count(letter.message.bytes, "byte")),
    }
}

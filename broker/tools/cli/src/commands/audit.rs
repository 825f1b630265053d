//! `dunlin audit`: lists and exports the audit trail.

use std::collections::BTreeSet;

use dunlin_api::audit::{AuditEntry, AuditPage, LIST};
use dunlin_text::timestamps::format_utc;

use super::api_client::ApiClient;
use super::api_client::calls::Answer;
use super::output::{cell, missing_nodes, name_cell, print, topic_cell};
use super::table::{Column, format_items_or};
use crate::arguments::AuditOptions;
use crate::error::Result;

/// Number of entries per request of an export.
const EXPORT_PAGE_SIZE: u16 = 1000;

const COLUMNS: [Column<AuditEntry>; 7] = [
    ("TIME (UTC)", |entry| format_utc(entry.at)),
    ("NODE", |entry| cell(&entry.node)),
    ("CALLER", describe_caller),
    ("ADDRESS", |entry| cell(&entry.address)),
    ("KIND", |entry| cell(&entry.kind)),
    ("STATUS", |entry| cell(entry.status)),
    ("REQUEST", describe_request),
];

/// Runs `dunlin audit`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn audit(options: &AuditOptions) -> Result<()> {
    let client = ApiClient::new(&options.api)?;
    if options.export {
        return export(&client, options);
    }
    let answer = fetch(&client, options, options.limit, options.before.as_deref())?;
    answer.show(&options.api, describe)
}

fn export(client: &ApiClient, options: &AuditOptions) -> Result<()> {
    let mut before = options.before.clone();
    let mut missing = BTreeSet::new();
    loop {
        let answer = fetch(client, options, EXPORT_PAGE_SIZE, before.as_deref())?;
        let page = answer.parse()?;
        // Print the entries as received, including unknown fields.
        for entry in answer.json["entries"].as_array().into_iter().flatten() {
            print(&format!("{entry}\n"))?;
        }
        missing.extend(page.missing);
        before = page.next;
        if before.is_none() {
            eprint!(
                "{}",
                missing_nodes("current data", &Vec::from_iter(missing))
            );
            return Ok(());
        }
    }
}

fn fetch(
    client: &ApiClient,
    options: &AuditOptions,
    limit: u16,
    before: Option<&str>,
) -> Result<Answer<AuditPage>> {
    let request = LIST
        .request()
        .with("limit", limit)
        .with_optional("before", before)
        .with_optional("since", options.since)
        .with_optional("until", options.until)
        .with_optional("caller", options.caller.as_ref())
        .with_optional("tenant", options.tenant.as_ref())
        .with_optional("kind", options.kind.as_ref())
        .with_optional("search", options.search.as_ref());
    client.ask(request)
}

fn describe(page: AuditPage) -> String {
    let mut text = format_items_or(COLUMNS, &page.entries, "No entries.");
    if let Some(next) = &page.next {
        text += &format!("For older entries, add --before {}\n", cell(next));
    }
    text + &missing_nodes("current data", &page.missing)
}

fn describe_caller(entry: &AuditEntry) -> String {
    let name = name_cell(&entry.caller);
    match &entry.tenant {
        Some(tenant) => format!("{name} ({})", cell(tenant)),
        None => name,
    }
}

fn describe_request(entry: &AuditEntry) -> String {
    let mut text = topic_cell(&entry.request);
    if entry.count > 1 {
        text += &format!(" ({} times)", entry.count);
    }
    if let Some(details) = &entry.details {
        text += &format!(": {}", topic_cell(details));
    }
    text
}

//! `add` and `set` of `dunlin queues` and `dunlin streams`. `kind` is `queue` or `stream`.

use dunlin_api::feeds::{ChangedSetting, Declared, Patch, Unconfirmed};
use dunlin_api::operation::Operation;
use dunlin_api::{ApiRequest, ErrorCode};
use dunlin_text::display::capitalize;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::common::describe_share;
use crate::arguments::{Confirmation, Declaration, FeedTarget, Modification};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::Answer;
use crate::commands::output::{cell, count, parse, pending_nodes};
use crate::error::{Result, bail};

/// Declares a queue or stream. `usage` tells the user how to get its messages.
pub fn add<D: Serialize>(
    kind: &str,
    operation: Operation<D, Declared>,
    declaration: &Declaration,
    definition: &D,
    usage: &str,
) -> Result<()> {
    let target = &declaration.target;
    let request = operation
        .at(&target.name)
        .with("replace", declaration.replace);
    let answer = send(request.body(definition), target, declaration.confirmation)?;
    answer.show(&target.api, |declared: Declared| {
        let outcome = match declared.kept {
            Some(Some(kept)) => format!(
                "declared again with {}",
                count(kept as usize, "stored message")
            ),
            Some(None) => "declared again with its stored messages".into(),
            None if declared.created => "created".into(),
            None if declaration.replace && !is_unchanged(&declared) => "changed".into(),
            None => "exists already with these settings".into(),
        };
        format!(
            "{} {} {outcome}. {usage}\n{}",
            capitalize(kind),
            target.name,
            describe_declaration(kind, declared)
        )
    })
}

/// Changes the settings that `modification` and `definition` name.
pub fn set<D: Serialize>(
    kind: &str,
    operation: Operation<Patch<D>, Declared>,
    modification: &Modification,
    definition: &D,
) -> Result<()> {
    let target = &modification.target;
    let mut settings: Map<String, Value> = parse(&json!(definition))?;
    if modification.topics.is_empty() {
        settings.remove("topics");
    }
    let unset = modification.unset.iter().map(|name| name.replace('-', "_"));
    let patch = Patch {
        settings,
        add_topics: modification.add_topics.clone(),
        remove_topics: modification.remove_topics.clone(),
        unset: unset.collect(),
        expect: Map::new(),
    };
    let lists = [&patch.add_topics, &patch.remove_topics, &patch.unset];
    if patch.settings.is_empty() && lists.into_iter().all(Vec::is_empty) {
        bail!("name a setting to change; see `dunlin {kind}s set --help`");
    }
    let request = operation.at(&target.name).untyped_body(json!(patch));
    let answer = send(request, target, modification.confirmation)?;
    answer.show(&target.api, |declared: Declared| {
        let outcome = if is_unchanged(&declared) {
            "has these settings already"
        } else {
            "changed"
        };
        format!(
            "{} {} {outcome}.\n{}",
            capitalize(kind),
            target.name,
            describe_declaration(kind, declared)
        )
    })
}

/// Sends a change. If it can delete stored messages, asks the user first.
fn send(
    request: ApiRequest<(), Declared>,
    target: &FeedTarget,
    confirmation: Confirmation,
) -> Result<Answer<Declared>> {
    let api = ApiClient::new(&target.api)?;
    let ask = confirmation.should_prompt_user().then_some("ask");
    let (status, answer) = api.attempt(request.clone().with_optional("confirm", ask))?;
    if status.as_u16() != ErrorCode::ConfirmationRequired.status() {
        return answer.unless_error();
    }
    let question: Unconfirmed = parse(&answer.json)?;
    let effect = cell(capitalize(&question.error));
    confirmation.ask(&format!(
        "{effect}:\n{}Continue?",
        format_changes(&question.changes)
    ))?;
    api.ask(request.with("confirm", question.confirm))
}

fn is_unchanged(declared: &Declared) -> bool {
    declared.changes.as_ref().is_some_and(Vec::is_empty)
}

fn describe_declaration(kind: &str, declared: Declared) -> String {
    let changes = declared.changes.unwrap_or_default();
    let mut out = format_changes(&changes);
    let may_lose_topics =
        |change: &ChangedSetting| change.name == "topics" && !change.new.contains(&change.old);
    if kind == "queue" && changes.iter().any(may_lose_topics) {
        out += "Workers need $queue/ instead of $share/ to get the stored messages of removed topics.\n";
    }
    out.extend(declared.partition_bytes.map(describe_share));
    if let Some(warning) = declared.warning {
        out += &format!("Warning: {}.\n", cell(warning));
    }
    out + &pending_nodes(&declared.missing)
}

fn format_changes(changes: &[ChangedSetting]) -> String {
    let mut out = String::new();
    for ChangedSetting { name, old, new } in changes {
        out += &format!("  {}: {} -> {}\n", cell(name), cell(old), cell(new));
    }
    out
}

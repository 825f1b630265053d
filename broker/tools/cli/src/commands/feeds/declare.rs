//! `add` and `set` of `dunlin queues` and `dunlin streams`. `kind` is `queue` or `stream`.

use dunlin_api::feeds::{ChangedSetting, Declared, Patch, Unconfirmed};
use dunlin_text::display::capitalize;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::common::{describe_share, path};
use crate::arguments::{Confirmation, Declaration, FeedTarget, Modification};
use crate::commands::api_client::{ApiClient, error_of, with_query};
use crate::commands::output::{cell, count, node_names, parse, show};
use crate::error::{Result, bail};

/// Declares a queue or stream. `usage` tells the user how to get its messages.
pub fn add(
    kind: &str,
    declaration: &Declaration,
    definition: &impl Serialize,
    usage: &str,
) -> Result<()> {
    let target = &declaration.target;
    let replace = declaration.replace.to_string();
    let request = Request {
        method: "PUT",
        replace: Some(&replace),
        body: json!(definition),
    };
    let answer = request.send(kind, target, declaration.confirmation)?;
    show(&target.api, &answer, |declared: Declared| {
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
pub fn set(kind: &str, modification: &Modification, definition: &impl Serialize) -> Result<()> {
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
    };
    let lists = [&patch.add_topics, &patch.remove_topics, &patch.unset];
    if patch.settings.is_empty() && lists.into_iter().all(Vec::is_empty) {
        bail!("name a setting to change; see `dunlin {kind}s set --help`");
    }
    let request = Request {
        method: "PATCH",
        replace: None,
        body: json!(patch),
    };
    let answer = request.send(kind, target, modification.confirmation)?;
    show(&target.api, &answer, |declared: Declared| {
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

/// Request that gives a queue or stream a new definition.
struct Request<'a> {
    method: &'static str,
    replace: Option<&'a str>,
    body: Value,
}

impl Request<'_> {
    /// Sends the request and returns the response. Asks for confirmation if the broker reports that the change can
    /// delete messages.
    fn send(&self, kind: &str, target: &FeedTarget, confirmation: Confirmation) -> Result<Value> {
        let api = ApiClient::new(&target.api)?;
        let url = |confirm: Option<&str>| {
            with_query(
                &path(kind, target),
                &[("replace", self.replace), ("confirm", confirm)],
            )
        };
        let ask = confirmation.should_prompt_user().then_some("ask");
        let (status, answer) = api.fetch(self.method, &url(ask), Some(&self.body))?;
        if !status.contains(" 428") {
            return error_of(&answer).map_or(Ok(answer), Err);
        }
        let question: Unconfirmed = parse(&answer)?;
        let effect = cell(capitalize(&question.error));
        confirmation.ask(&format!(
            "{effect}:\n{}Continue?",
            format_changes(&question.changes)
        ))?;
        api.request(self.method, &url(Some(&question.confirm)), Some(&self.body))
    }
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
    if !declared.missing.is_empty() {
        out += &format!("Not yet in effect on {}.\n", node_names(&declared.missing));
    }
    out
}

fn format_changes(changes: &[ChangedSetting]) -> String {
    let mut out = String::new();
    for ChangedSetting { name, old, new } in changes {
        out += &format!("  {}: {} -> {}\n", cell(name), cell(old), cell(new));
    }
    out
}

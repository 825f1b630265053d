//! `dunlin acl`, and the requests and output that `dunlin users` shares with it.

use dunlin_api::ApiRequest;
use dunlin_api::access::{
    AccessPage, CREATE_RULE, DELETE_RULE, RULES, Rule, RuleRecord, Rules, UserCreated,
};
use serde_json::Value;

use crate::arguments::{AclCommand, ChangeOptions};
use crate::commands::api_client::ApiClient;
use crate::commands::output::{cell, name_cell, names, parse, print, topic_cell};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin acl`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn acl(command: &AclCommand) -> Result<()> {
    match command {
        AclCommand::List(options) => {
            let request = RULES
                .request()
                .with_optional("search", options.search.as_ref());
            let api = ApiClient::new(&options.api)?;
            let answer = api.pages(&request, "rules", options.max_entries())?;
            answer.show(&options.api, rule_table)
        }
        AclCommand::Add {
            access,
            topic,
            clients,
            yes,
            change,
        } => {
            let kind = match &clients.user {
                Some(_) => "user",
                None if clients.anonymous => "anonymous",
                None => "all",
            };
            let rule = RuleRecord {
                clients: kind.into(),
                user: clients.user.clone(),
                access: access.clone(),
                topic: topic.clone(),
            };
            let request = if_version(change, CREATE_RULE.request()).with_flag("confirm", *yes);
            let answer = ApiClient::new(&change.api)?.ask(request.body(&rule))?;
            let done = format!("Rule {} created", answer.parse()?.id);
            report(change, answer.json, &done)
        }
        AclCommand::Delete { id, yes, change } => {
            let request = if_version(change, DELETE_RULE.at(id)).with_flag("confirm", *yes);
            let answer = ApiClient::new(&change.api)?.ask(request)?;
            report(change, answer.json, &format!("Rule {id} deleted"))
        }
    }
}

/// Applies `--if-version` to a change of users or rules, which then fails if someone else has made a change.
pub fn if_version<B, R>(options: &ChangeOptions, request: ApiRequest<B, R>) -> ApiRequest<B, R> {
    request.with_optional("version", options.if_version)
}

/// Prints the result of a change.
pub fn report(options: &ChangeOptions, answer: Value, done: &str) -> Result<()> {
    print(&describe_change(options, answer, done)?)
}

/// Formats the result of a change.
pub fn describe_change(options: &ChangeOptions, mut answer: Value, done: &str) -> Result<String> {
    // Release 0.5.0 answers the first user with its admin token, and the output may be logged.
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("admin_token");
    }
    if options.api.json {
        return Ok(format!("{answer}\n"));
    }
    // The response to any change parses as `UserCreated`, because its fields are a subset of that type's.
    let answer: UserCreated = parse(&answer)?;
    let mut lines = vec![format!("{done} (version {}).", answer.change.version)];
    lines.extend(answer.effects.iter().map(cell));
    let warnings = answer.warnings.iter().flatten();
    lines.extend(warnings.map(|it| format!("Warning: {}", cell(it))));
    if !answer.change.missing.is_empty() {
        lines.push(format!(
            "Not yet in effect on {}. Nodes apply missed changes before they accept clients again.",
            names(&answer.change.missing)
        ));
    }
    Ok(lines.join("\n") + "\n")
}

/// Returns the footer of a list of users or access rules.
pub fn footer(shown: usize, page: &AccessPage) -> String {
    let total = page.total;
    let more = page.next.as_ref().map(|_| {
        format!("{shown} of {total} shown; use --limit to show more or --search to filter\n")
    });
    format!("{}Version {}\n", more.unwrap_or_default(), page.version)
}

fn rule_table(Rules { rules, page }: Rules) -> String {
    let row = |rule: Rule| {
        let clients = match rule.user {
            None => cell(rule.clients),
            user => format!("user {}", name_cell(user)),
        };
        let source = match rule.file {
            None => "managed".into(),
            file => format!("{}:{} (read-only)", cell(file), cell(rule.line)),
        };
        let (access, topic) = (cell(rule.access), topic_cell(rule.topic));
        [cell(rule.id), clients, access, topic, source]
    };
    let rows: Vec<_> = rules.into_iter().map(row).collect();
    format_table(["ID", "CLIENTS", "ACCESS", "TOPIC", "SOURCE"], &rows) + &footer(rows.len(), &page)
}

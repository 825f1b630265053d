//! `dunlin acl`, and the requests and output that `dunlin users` shares with it.

use dunlin_api::access::{AccessPage, Rule, RuleCreated, RuleRecord, Rules, UserCreated};
use serde_json::{Value, json};

use crate::arguments::{AclCommand, ChangeOptions};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::output::{cell, name_cell, node_names, parse, print, show, topic_cell};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin acl`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn acl(command: &AclCommand) -> Result<()> {
    match command {
        AclCommand::List(options) => {
            let search = [("search", options.search.as_deref())];
            let api = ApiClient::new(&options.api)?;
            let answer = api.pages("acl", &search, "rules", options.limit as usize)?;
            show(&options.api, &answer, rule_table)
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
            let body = json!(RuleRecord {
                clients: kind.into(),
                user: clients.user.clone(),
                access: access.clone(),
                topic: topic.clone()
            });
            let answer = send(change, "POST", "acl", *yes, Some(body))?;
            let done = format!("Rule {} created", parse::<RuleCreated>(&answer)?.id);
            report(change, answer, &done)
        }
        AclCommand::Delete { id, yes, change } => {
            let answer = send(change, "DELETE", &format!("acl/{id}"), *yes, None)?;
            report(change, answer, &format!("Rule {id} deleted"))
        }
    }
}

/// Sends a request that changes users or access rules.
pub fn send(
    options: &ChangeOptions,
    method: &str,
    path: &str,
    is_confirmed: bool,
    body: Option<Value>,
) -> Result<Value> {
    let path = url_path_for_access_change(options, path, is_confirmed.then_some("confirm"));
    ApiClient::new(&options.api)?.request(method, &path, body.as_ref())
}

/// Returns the URL path for an API request that changes users or rules. Adds the query parameter `version` from
/// `--if-version`, which makes the request fail if someone else has made a change, and the parameter named `flag` with
/// the value `true`.
pub fn url_path_for_access_change(
    options: &ChangeOptions,
    path: &str,
    flag: Option<&str>,
) -> String {
    let version = options.if_version.map(|version| version.to_string());
    let mut parameters = vec![("version", version.as_deref())];
    parameters.extend(flag.map(|name| (name, Some("true"))));
    with_query(path, &parameters)
}

/// Prints the result of a change.
pub fn report(options: &ChangeOptions, answer: Value, done: &str) -> Result<()> {
    print(&describe_change(options, answer, done)?)
}

/// Formats the result of a change.
pub fn describe_change(options: &ChangeOptions, mut answer: Value, done: &str) -> Result<String> {
    // Hides the admin token, because the output may be logged. Commands find the token without the user's help.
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
            node_names(&answer.change.missing)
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

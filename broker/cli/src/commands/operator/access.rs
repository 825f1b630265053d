//! `dunlin users` and `dunlin acl`: manage the users and access rules of a running broker.

use dunlin_text::percent::encode;
use dunlin_text::printable::printable;
use serde_json::{Value, json};

use crate::arguments::{AclCommand, ChangeOptions, ListOptions, PasswordOptions, UsersCommand};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::output::{cell, name_cell, print, topic_cell};
use crate::commands::passwd::{prompt_for_password, read_password};
use crate::commands::table::format_table;

/// Maximum number of entries on a page of the API.
const PAGE_SIZE: usize = 1000;

/// Runs `dunlin users`.
///
/// # Errors
/// The password cannot be read, or the broker cannot be reached or returned an error.
pub fn users(command: &UsersCommand) -> Result<(), String> {
    match command {
        UsersCommand::List(options) => list(options, "users", "users", user_table),
        UsersCommand::Add(options) => {
            let mut body = credentials(options)?;
            body["name"] = options.name.as_str().into();
            let answer = send(&options.change, "POST", "users", false, Some(body))?;
            let done = format!("User {} created", printable(&options.name));
            report(&options.change, answer, &done)
        }
        UsersCommand::Passwd(options) => {
            let body = credentials(options)?;
            let path = format!("users/{}", encode(&options.name));
            let answer = send(&options.change, "POST", &path, false, Some(body))?;
            let done = format!("Password of {} changed", printable(&options.name));
            report(&options.change, answer, &done)
        }
        UsersCommand::Delete { name, change } => {
            let path = format!("users/{}", encode(name));
            let answer = send(change, "DELETE", &path, false, None)?;
            let rules = match answer["deleted_rules"].as_array().map_or(0, Vec::len) {
                0 => String::new(),
                1 => " with its rule".into(),
                count => format!(" with its {count} rules"),
            };
            report(
                change,
                answer,
                &format!("User {} deleted{rules}", printable(name)),
            )
        }
    }
}

/// Runs `dunlin acl`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn acl(command: &AclCommand) -> Result<(), String> {
    match command {
        AclCommand::List(options) => list(options, "acl", "rules", rule_table),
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
            let body =
                json!({ "clients": kind, "user": clients.user, "access": access, "topic": topic });
            let answer = send(change, "POST", "acl", *yes, Some(body))?;
            let done = format!("Rule {} created", answer["id"]);
            report(change, answer, &done)
        }
        AclCommand::Delete { id, yes, change } => {
            let answer = send(change, "DELETE", &format!("acl/{id}"), *yes, None)?;
            report(change, answer, &format!("Rule {id} deleted"))
        }
    }
}

fn credentials(options: &PasswordOptions) -> Result<Value, String> {
    Ok(if options.hash_stdin {
        json!({ "password_hash": read_password()?.trim_start_matches('\u{feff}').trim() })
    } else if options.password_stdin {
        json!({ "password": read_password()? })
    } else {
        json!({ "password": prompt_for_password(&options.name)? })
    })
}

fn send(
    options: &ChangeOptions,
    method: &str,
    path: &str,
    is_confirmed: bool,
    body: Option<Value>,
) -> Result<Value, String> {
    let version = options.if_version.map(|version| version.to_string());
    let parameters = [
        ("version", version.as_deref()),
        ("confirm", is_confirmed.then_some("true")),
    ];
    ApiClient::new(&options.api)?.request(method, &with_query(path, &parameters), body.as_ref())
}

/// Prints the result of a change.
fn report(options: &ChangeOptions, mut answer: Value, done: &str) -> Result<(), String> {
    // Commands find this token themselves, and their output may be logged.
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("admin_token");
    }
    if options.api.json {
        return print(&format!("{answer}\n"));
    }
    let texts = |name: &str| -> Vec<_> {
        let values = answer[name].as_array().into_iter().flatten();
        values.map(cell).collect()
    };
    let mut lines = vec![format!("{done} (version {}).", answer["version"])];
    lines.extend(texts("effects"));
    lines.extend(texts("warnings").iter().map(|it| format!("Warning: {it}")));
    let missing = texts("missing");
    if !missing.is_empty() {
        lines.push(format!(
            "Not yet in effect on {}. Nodes apply missed changes before they accept clients again.",
            missing.join(", ")
        ));
    }
    print(&(lines.join("\n") + "\n"))
}

/// Prints the list `field` of the API path `path`. Requests pages until the limit is reached.
fn list(
    options: &ListOptions,
    path: &str,
    field: &str,
    table: fn(&[Value]) -> String,
) -> Result<(), String> {
    let (api, limit) = (ApiClient::new(&options.api)?, options.limit as usize);
    let (mut entries, mut after, mut first_version) = (Vec::new(), None, None);
    let mut last = loop {
        let count = (limit - entries.len()).min(PAGE_SIZE).to_string();
        let parameters = [
            ("search", options.search.as_deref()),
            ("limit", Some(count.as_str())),
            ("after", after.as_deref()),
        ];
        let page = api.get(&with_query(path, &parameters))?;
        entries.extend(page[field].as_array().cloned().unwrap_or_default());
        after = page["next"].as_str().map(str::to_owned);
        first_version.get_or_insert_with(|| page["version"].clone());
        if after.is_none() || entries.len() >= limit {
            break page;
        }
    };
    // With the version of the first page, `--if-version` also detects changes between two pages.
    last["version"] = first_version.unwrap_or_default();
    if options.api.json {
        last[field] = entries.into();
        return print(&format!("{last}\n"));
    }
    let mut out = table(&entries);
    if after.is_some() {
        let (shown, total) = (entries.len(), &last["total"]);
        out +=
            &format!("{shown} of {total} shown; use --limit to show more or --search to filter\n");
    }
    print(&format!("{out}Version {}\n", last["version"]))
}

fn user_table(users: &[Value]) -> String {
    let row = |user: &Value| {
        let source = match (&user["file"], &user["overridden_by"]) {
            (Value::Null, Value::Null) => "managed".into(),
            (Value::Null, file) => format!("managed, overridden by {}", cell(file)),
            (file, _) => format!("{} (read-only)", cell(file)),
        };
        [name_cell(&user["name"]), source]
    };
    let rows: Vec<_> = users.iter().map(row).collect();
    format_table(["USER", "SOURCE"], &rows)
}

fn rule_table(rules: &[Value]) -> String {
    let row = |rule: &Value| {
        let clients = match &rule["user"] {
            Value::Null => cell(&rule["clients"]),
            user => format!("user {}", name_cell(user)),
        };
        let source = match &rule["file"] {
            Value::Null => "managed".into(),
            file => format!("{}:{} (read-only)", cell(file), rule["line"]),
        };
        let (access, topic) = (cell(&rule["access"]), topic_cell(&rule["topic"]));
        [cell(&rule["id"]), clients, access, topic, source]
    };
    let rows: Vec<_> = rules.iter().map(row).collect();
    format_table(["ID", "CLIENTS", "ACCESS", "TOPIC", "SOURCE"], &rows)
}

//! `dunlin users` and `dunlin acl`: manage the users and access rules of a running broker.

use dunlin_api::access::{
    AccessPage, NewPassword, NewUser, Rule, RuleCreated, RuleRecord, Rules, User, UserCreated,
    UserDeleted, Users,
};
use dunlin_text::percent::encode;
use dunlin_text::printable::printable;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::arguments::{AclCommand, ChangeOptions, ListOptions, PasswordOptions, UsersCommand};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::output::{cell, name_cell, names, parse, show, topic_cell};
use crate::commands::passwd::{prompt_for_password, read_password};
use crate::commands::table::format_table;

/// Runs `dunlin users`.
///
/// # Errors
/// The password cannot be read, or the broker cannot be reached or returned an error.
pub fn users(command: &UsersCommand) -> Result<(), String> {
    match command {
        UsersCommand::List(options) => list(options, "users", "users", user_table),
        UsersCommand::Add(options) => {
            let secret = credentials(options)?;
            let body = json!(NewUser {
                name: options.name.clone(),
                password: secret.password,
                password_hash: secret.password_hash
            });
            let answer = send(&options.change, "POST", "users", false, Some(body))?;
            let done = format!("User {} created", printable(&options.name));
            report(&options.change, answer, &done)
        }
        UsersCommand::Passwd(options) => {
            let body = json!(credentials(options)?);
            let path = format!("users/{}", encode(&options.name));
            let answer = send(&options.change, "POST", &path, false, Some(body))?;
            let done = format!("Password of {} changed", printable(&options.name));
            report(&options.change, answer, &done)
        }
        UsersCommand::Delete { name, change } => {
            let path = format!("users/{}", encode(name));
            let answer = send(change, "DELETE", &path, false, None)?;
            let rules = match parse::<UserDeleted>(&answer)?.deleted_rules.len() {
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

fn credentials(options: &PasswordOptions) -> Result<NewPassword, String> {
    let (password, password_hash) = if options.hash_stdin {
        let text = read_password()?;
        (
            None,
            Some(text.trim_start_matches('\u{feff}').trim().into()),
        )
    } else if options.password_stdin {
        (Some(read_password()?.into()), None)
    } else {
        (Some(prompt_for_password(&options.name)?.into()), None)
    };
    Ok(NewPassword {
        password,
        password_hash,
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
    // The responses to the other changes have some of the fields of this one.
    show(&options.api, &answer, |answer: UserCreated| {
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
        lines.join("\n") + "\n"
    })
}

/// Prints the list `field` of the API path `path`.
fn list<T: DeserializeOwned>(
    options: &ListOptions,
    path: &str,
    field: &str,
    table: fn(T) -> String,
) -> Result<(), String> {
    let (search, limit) = (options.search.as_deref(), options.limit as usize);
    let answer = ApiClient::new(&options.api)?.pages(path, &[("search", search)], field, limit)?;
    show(&options.api, &answer, table)
}

fn footer(shown: usize, page: &AccessPage) -> String {
    let total = page.total;
    let more = page.next.as_ref().map(|_| {
        format!("{shown} of {total} shown; use --limit to show more or --search to filter\n")
    });
    format!("{}Version {}\n", more.unwrap_or_default(), page.version)
}

fn user_table(Users { users, page }: Users) -> String {
    let row = |user: User| {
        let source = match (user.file, user.overridden_by) {
            (None, None) => "managed".into(),
            (None, file) => format!("managed, overridden by {}", cell(file)),
            (file, _) => format!("{} (read-only)", cell(file)),
        };
        [name_cell(user.name), source]
    };
    let rows: Vec<_> = users.into_iter().map(row).collect();
    format_table(["USER", "SOURCE"], &rows) + &footer(rows.len(), &page)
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

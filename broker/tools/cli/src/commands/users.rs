//! `dunlin users`: manages the users of a running broker.

mod batches;
mod csv;
mod export;
mod import;
mod parts;
mod problems;
mod secrets;
mod sheet;

use dunlin_api::access::{NewPassword, NewUser, User, UserDeleted, Users};
use dunlin_auth::generate_password;
use dunlin_text::percent::encode;
use dunlin_text::printable::printable;
use serde_json::{Value, json};

use self::parts::{for_each_part, table_piece};
use self::secrets::SecretOutput;
pub use self::sheet::parse_users;
use crate::arguments::{ListOptions, PasswordOptions, UsersCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::{
    describe_change, footer, report, send, url_path_for_access_change,
};
use crate::commands::output::{cell, name_cell, parse, print};
use crate::commands::passwd::{prompt_for_password, read_password};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin users`.
///
/// # Errors
/// A password or file cannot be read or written, or the broker cannot be reached or returned an error.
pub fn users(command: &UsersCommand) -> Result<()> {
    match command {
        UsersCommand::List(options) => list(options),
        UsersCommand::Add(options) => {
            let done = format!("User {} created", printable(&options.name));
            set_password(options, "users", &done, |secret| {
                json!(NewUser {
                    name: options.name.clone(),
                    password: secret.password,
                    password_hash: secret.password_hash
                })
            })
        }
        UsersCommand::Passwd(options) => {
            let path = format!("users/{}", encode(&options.name));
            let done = format!("Password of {} changed", printable(&options.name));
            set_password(options, &path, &done, |secret| json!(secret))
        }
        UsersCommand::Import(options) => import::import(options),
        UsersCommand::Export(options) => export::export(options),
        UsersCommand::Delete {
            name,
            confirmation,
            change,
        } => {
            confirmation.ask(&format!(
                "Delete user {} with its sessions and their queued messages?",
                printable(name)
            ))?;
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

/// Reads or generates a password, and posts the `body` with it to `path`.
fn set_password(
    options: &PasswordOptions,
    path: &str,
    done: &str,
    body: impl Fn(NewPassword) -> Value,
) -> Result<()> {
    let change = &options.change;
    if !options.generation.generate {
        let body = body(credentials(options)?);
        return report(change, send(change, "POST", path, false, Some(body))?, done);
    }
    let output = SecretOutput::new(options.generation.secrets_file.as_deref())?;
    let api = ApiClient::new(&change.api)?;
    // This request detects a wrong address or token before the generated password is written.
    api.get("access")?;
    let generated = generate_password()?;
    let body = body(NewPassword {
        password: None,
        password_hash: Some(generated.hash.into()),
    });
    let commit = || api.change(&url_path_for_access_change(change, path, None), &body);
    let answer =
        output.save_passwords_then_apply_change(&format!("{}\n", generated.password), commit)?;
    output.report(&describe_change(change, answer, done)?)
}

fn credentials(options: &PasswordOptions) -> Result<NewPassword> {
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

/// Prints the users while it fetches them.
fn list(options: &ListOptions) -> Result<()> {
    let api = ApiClient::new(&options.api)?;
    let search = [("search", options.search.as_deref())];
    for_each_part(
        options.limit as usize,
        |after, size| api.pages_after("users", &search, "users", size, after),
        |part| {
            if options.api.json {
                return print(&part.json());
            }
            let Users { users, page } = parse(&part.answer)?;
            print(table_piece(&user_table(users), part.is_first))?;
            if part.is_last {
                print(&footer(part.end(), &page))?;
            }
            Ok(())
        },
    )?;
    Ok(())
}

fn user_table(users: Vec<User>) -> String {
    let row = |user: User| {
        let source = match (user.file, user.overridden_by) {
            (None, None) => "managed".into(),
            (None, file) => format!("managed, overridden by {}", cell(file)),
            (file, _) => format!("{} (read-only)", cell(file)),
        };
        [name_cell(user.name), source]
    };
    let rows: Vec<_> = users.into_iter().map(row).collect();
    format_table(["USER", "SOURCE"], &rows)
}

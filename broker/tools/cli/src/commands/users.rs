//! `dunlin users`: manages the users of a running broker.

mod batches;
mod csv;
mod export;
mod import;
mod parts;
mod problems;
mod secrets;
mod sheet;

use dunlin_api::ApiRequest;
use dunlin_api::access::{
    CREATE_USER, DELETE_USER, NewPassword, NewUser, SET_PASSWORD, STATUS, USERS, User, Users,
};
use dunlin_auth::generate_password;
use dunlin_text::printable::printable;

use self::parts::{for_each_part, table_piece};
use self::secrets::SecretOutput;
pub use self::sheet::parse_users;
use crate::arguments::{ListOptions, PasswordOptions, UsersCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::{describe_change, footer, if_version, report};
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
            set_password(options, &done, |secret| {
                CREATE_USER.request().body(&NewUser {
                    name: options.name.clone(),
                    password: secret.password,
                    password_hash: secret.password_hash,
                })
            })
        }
        UsersCommand::Passwd(options) => {
            let done = format!("Password of {} changed", printable(&options.name));
            set_password(options, &done, |secret| {
                SET_PASSWORD.at(&options.name).body(&secret)
            })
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
            let request = if_version(change, DELETE_USER.at(name));
            let answer = ApiClient::new(&change.api)?.ask(request)?;
            let rules = match answer.parse()?.deleted_rules.len() {
                0 => String::new(),
                1 => " with its rule".into(),
                count => format!(" with its {count} rules"),
            };
            report(
                change,
                answer.json,
                &format!("User {} deleted{rules}", printable(name)),
            )
        }
    }
}

/// Reads or generates a password, and sends the `request` for it.
fn set_password<R>(
    options: &PasswordOptions,
    done: &str,
    request: impl Fn(NewPassword) -> ApiRequest<(), R>,
) -> Result<()> {
    let change = &options.change;
    if !options.generation.generate {
        let request = if_version(change, request(credentials(options)?));
        let answer = ApiClient::new(&change.api)?.ask(request)?;
        return report(change, answer.json, done);
    }
    let output = SecretOutput::new(options.generation.secrets_file.as_deref())?;
    let api = ApiClient::new(&change.api)?;
    // This request detects a wrong address or token before the generated password is written.
    api.ask(STATUS)?;
    let generated = generate_password()?;
    let request = request(NewPassword {
        password: None,
        password_hash: Some(generated.hash.into()),
    });
    let commit = || api.change(if_version(change, request));
    let answer =
        output.save_passwords_then_apply_change(&format!("{}\n", generated.password), commit)?;
    output.report(&describe_change(change, answer.json, done)?)
}

fn credentials(options: &PasswordOptions) -> Result<NewPassword> {
    let (password, password_hash) = if options.hash_stdin {
        (None, Some(read_password()?.trim().into()))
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
    let request = USERS
        .request()
        .with_optional("search", options.search.as_ref());
    for_each_part(
        options.limit as usize,
        |after, size| Ok(api.pages_after(&request, "users", size, after)?.json),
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

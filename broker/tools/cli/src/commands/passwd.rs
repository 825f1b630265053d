//! `dunlin passwd`: manages users in a password file.

use std::io::{self, BufRead, Read};

use dunlin_auth::{PasswordFileChange, delete_user, set_password};
use dunlin_text::decode::decode;

use crate::arguments::PasswdOptions;
use crate::commands::output::print;
use crate::error::{Context, Result, bail, format_err};

/// Maximum length of a password in CONNECT, in bytes.
const PASSWORD_MAX: u64 = 65_535;

/// Runs `dunlin passwd`.
///
/// # Errors
/// The file cannot be read or written, the password is empty or was not repeated correctly, or the user to delete does
/// not exist.
pub fn passwd(options: &PasswdOptions) -> Result<()> {
    let (file, user) = (&options.file, options.user.as_str());
    let edit = if options.delete {
        delete_user(file, user)
    } else {
        let password = if options.password_stdin {
            read_password()?
        } else {
            prompt_for_password(user)?
        };
        set_password(file, user, password.as_bytes())
    };
    let shown = file.display();
    match edit? {
        PasswordFileChange::Added => print(&format!("{shown}: user {user} added\n"))?,
        PasswordFileChange::Replaced => print(&format!("{shown}: password of {user} changed\n"))?,
        PasswordFileChange::Deleted => print(&format!("{shown}: user {user} deleted\n"))?,
        PasswordFileChange::Absent => bail!("{shown}: user {user} not found"),
    }
    Ok(())
}

/// Reads a password from the first line of standard input.
pub(super) fn read_password() -> Result<String> {
    let bytes = read_first_line().context("standard input")?;
    let text = decode(&bytes).context("standard input")?;
    let password = text.lines().next().unwrap_or_default();
    if password.is_empty() {
        bail!("standard input: the password in the first line is empty");
    }
    Ok(password.to_owned())
}

/// Reads at least the first line of standard input, which may stay open after it.
fn read_first_line() -> io::Result<Vec<u8>> {
    // UTF-16 takes two bytes for each letter, the byte order mark, and CR and LF.
    let mut input = io::stdin().lock().take(2 * (PASSWORD_MAX + 3));
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    // In UTF-16, the byte of a line feed is only half of a character.
    if str::from_utf8(&bytes).is_err() {
        input.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Asks twice for a password on the terminal.
pub(super) fn prompt_for_password(user: &str) -> Result<String> {
    let ask = |prompt: &str| {
        rpassword::prompt_password(prompt).map_err(|error| {
            format_err!("cannot read from the terminal: {error}; use --password-stdin instead")
        })
    };
    let password = ask(&format!("Password for {user}: "))?;
    if password.is_empty() {
        bail!("the password is empty");
    }
    if ask("Again: ")? == password {
        Ok(password)
    } else {
        Err(format_err!("the two passwords differ; nothing was changed"))
    }
}

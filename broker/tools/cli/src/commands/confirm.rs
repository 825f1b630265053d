//! Asks the user before a command deletes messages.

use std::io::{self, IsTerminal, Write};

use crate::arguments::Confirmation;
use crate::error::{Result, format_err};

impl Confirmation {
    /// Returns whether to ask for confirmation: the command runs on a terminal, and without `--yes`.
    pub(crate) fn should_prompt_user(self) -> bool {
        let is_visible = io::stderr().is_terminal() || io::stdout().is_terminal();
        !self.yes && io::stdin().is_terminal() && is_visible
    }

    /// Asks the user to confirm `question`, if confirmation [is needed](Self::should_prompt_user).
    ///
    /// # Errors
    /// The user has not answered with yes.
    pub(crate) fn ask(self, question: &str) -> Result<()> {
        if !self.should_prompt_user() {
            return Ok(());
        }
        let answer = if io::stderr().is_terminal() {
            prompt(io::stderr(), question)
        } else {
            prompt(io::stdout(), question)
        };
        let answer = answer
            .map_err(|error| format_err!("cannot ask on the terminal: {error}; add --yes"))?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(format_err!(
                "cancelled, nothing was changed; to continue, answer y or add --yes"
            )),
        }
    }
}

fn prompt(mut terminal: impl Write, question: &str) -> io::Result<String> {
    write!(terminal, "{question} [y/N] ")?;
    terminal.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer)
}

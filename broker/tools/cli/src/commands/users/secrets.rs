//! Output of generated passwords and exported hashes.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use dunlin_os::{directory, private};

use crate::commands::api_client::ChangeError;
use crate::commands::output::print;
use crate::error::{Context, Error, Result, bail, format_err};

/// New file that only its owner can read, or standard output.
pub struct SecretOutput<'a> {
    pub file: Option<&'a Path>,
    /// The file, after the first write has created it.
    created: RefCell<Option<File>>,
}

impl<'a> SecretOutput<'a> {
    /// Selects a file, or standard output for `None` and `-`.
    ///
    /// # Errors
    /// The file exists, and may have the only copy of other passwords. Or its directory doesn't exist.
    pub fn new(file: Option<&'a Path>) -> Result<Self> {
        let file = file.filter(|path| *path != Path::new("-"));
        if let Some(path) = file {
            fs::metadata(directory::parent(path)).context(path.display())?;
            if path.symlink_metadata().is_ok() {
                bail!(
                    "{}: exists already and is not overwritten; choose another name",
                    path.display()
                );
            }
        }
        Ok(SecretOutput {
            file,
            created: RefCell::default(),
        })
    }

    /// Appends the text, and waits until it is on disk if the output is a file.
    ///
    /// # Errors
    /// The text was not written completely. Unlike for other output, a closed pipe is an error.
    pub fn write(&self, text: &str) -> Result<()> {
        let Some(path) = self.file else {
            let output = dunlin_os::file::standard_output();
            let written = output.and_then(|output| write_durably(&output, text));
            return written.context("standard output");
        };
        if let Some(file) = self.created.borrow().as_ref() {
            return write_durably(file, text).context(path.display());
        }
        let file = private::create_new(path).context(path.display())?;
        let written = write_durably(&file, text);
        self.created.replace(Some(file));
        written
            .and_then(|()| directory::sync_parent(path))
            .inspect_err(|_| self.discard())
            .context(path.display())
    }

    /// Writes generated passwords, and then makes the `change` that sets them. In this order, no user can get a password that
    /// was not saved.
    ///
    /// # Errors
    /// Writing or the change has failed. The error says whether the passwords may be valid.
    pub fn save_passwords_then_apply_change<T>(
        &self,
        passwords: &str,
        change: impl FnOnce() -> Result<T, ChangeError>,
    ) -> Result<T> {
        self.write(passwords)
            .map_err(|error| format_err!("{error}; nothing was changed"))?;
        change().map_err(|error| self.handle_failure(error))
    }

    /// Makes the `change` that sets one generated password. A file gets the password first, and is removed after a refusal.
    /// Standard output can't be taken back, so it only gets a password that is valid or may be.
    ///
    /// # Errors
    /// Writing or the change has failed. The error says whether the password may be valid.
    pub fn set_one_password<T>(
        &self,
        password: &str,
        change: impl FnOnce() -> Result<T, ChangeError>,
    ) -> Result<T> {
        if self.file.is_some() {
            return self.save_passwords_then_apply_change(password, change);
        }
        let outcome = change();
        if !matches!(outcome, Err(ChangeError::Refused(_))) {
            self.write(password).map_err(|error| {
                format_err!("{error}\nThe user may have the password that was lost. Set another with `dunlin users passwd`.")
            })?;
        }
        outcome.map_err(|error| self.handle_failure(error))
    }

    /// Removes the file of a refused change. Returns an error that says whether the passwords may be valid.
    fn handle_failure(&self, error: ChangeError) -> Error {
        match error {
            ChangeError::Refused(error) => {
                self.discard();
                format_err!("{error}\nNo generated password was set.")
            }
            ChangeError::Unconfirmed(error) => format_err!(
                "{error}\nKeep the generated passwords, because the broker may have set them. Try to log in with one."
            ),
        }
    }

    /// Prints the result of a command, on standard error if the secrets are on standard output.
    ///
    /// # Errors
    /// The text cannot be written.
    pub fn report(&self, text: &str) -> Result<()> {
        if self.file.is_some() {
            return print(text);
        }
        eprint!("{text}");
        Ok(())
    }

    /// Removes the file, if it was created.
    pub fn discard(&self) {
        let was_created = self.created.take().is_some();
        if let Some(path) = self.file.filter(|_| was_created)
            && let Err(error) = fs::remove_file(path)
        {
            eprintln!("cannot remove the unused file {}: {error}", path.display());
        }
    }
}

fn write_durably(mut file: &File, text: &str) -> io::Result<()> {
    file.write_all(text.as_bytes())?;
    if dunlin_os::file::is_regular(file) {
        file.sync_all()?;
    }
    Ok(())
}

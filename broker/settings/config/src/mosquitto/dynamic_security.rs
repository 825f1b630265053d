//! Converts `dynamic-security.json`, the file of Mosquitto's dynamic security plugin with users and
//! roles. Each permission that the result grants or denies differently gets a note.
//!
//! `document` reads the file, `section` converts the rules of one user, and `rights` turns rules of
//! which the first match decides into lines of an ACL file, where deny rules take precedence.

mod document;
mod rights;
mod section;

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use dunlin_auth::{PasswordFile, PasswordHash};

use self::document::{Client, Document};
use crate::schema::text_file::describe_json_error;

/// Reason why a dynamic-security.json cannot be translated. The message does not contain the file's name.
#[derive(Debug, thiserror::Error)]
pub enum TranslateError {
    #[error("is not valid JSON, which allows no comments or trailing commas: {0}")]
    Syntax(String),
    #[error("is not a dynamic-security.json of Mosquitto: {0}")]
    Structure(serde_json::Error),
    #[error("has no \"clients\"; is it the dynamic-security.json of Mosquitto?")]
    NoClients,
}

/// Password and ACL file that replace a `dynamic-security.json`.
#[derive(Debug, Default)]
pub struct AccessFiles {
    /// Text of the password file.
    pub users: String,
    /// Text of the ACL file.
    pub acl: String,
    /// Whether the original has a group for clients without a user name.
    pub has_anonymous_group: bool,
    /// Differences from the original users and permissions, each with the names of the affected
    /// users.
    pub notes: BTreeMap<String, Vec<String>>,
}

/// Converts the text of a `dynamic-security.json` to a password file and an ACL file.
///
/// # Errors
/// The text does not have the format of Mosquitto's dynamic security plugin.
pub fn translate(text: &str) -> Result<AccessFiles, TranslateError> {
    let document: Document = serde_json::from_str(text).map_err(|error| {
        if error.is_data() {
            TranslateError::Structure(error)
        } else {
            TranslateError::Syntax(describe_json_error(text, &error))
        }
    })?;
    if document.clients.is_empty() && document.anonymous_group.is_none() {
        return Err(TranslateError::NoClients);
    }
    let mut files = AccessFiles {
        has_anonymous_group: document.anonymous_group.is_some(),
        ..AccessFiles::default()
    };
    let (index, is_from_version_2_1) = (document.index(), document.is_from_version_2_1());
    let mut names = HashSet::new();
    for client in [None].into_iter().chain(document.clients.iter().map(Some)) {
        let user = client.map_or("clients without a user name", |client| &client.username);
        if client.is_some() && !names.insert(user) {
            files.note("is listed twice; the second entry was skipped", user);
            continue;
        }
        if client.is_some_and(|client| !files.add_user(client)) {
            continue;
        }
        let (lines, notes) = section::convert(&section::Subject {
            client,
            roles: &index.roles_of(client),
            defaults: &document.default_access,
            is_from_version_2_1,
        });
        for note in notes {
            files.note(note, user);
        }
        if client.is_some() && !lines.is_empty() {
            files.acl.push_str(&format!("\nuser {user}\n"));
        }
        files.acl.push_str(&lines);
    }
    Ok(files)
}

impl AccessFiles {
    fn note(&mut self, what: impl Into<String>, user: &str) {
        self.notes.entry(what.into()).or_default().push(user.into());
    }

    /// Adds a user to the password file if its password can be converted. Returns whether the user
    /// can log in, now or after getting a password.
    fn add_user(&mut self, client: &Client) -> bool {
        const UNSUPPORTED_NAME: &str = "was skipped: password files do not support this name";
        let name = &client.username;
        if client.disabled {
            self.note("is disabled and was skipped", name);
            return false;
        }
        // A line break in the name would add lines to the ACL file.
        if name.is_empty() || !section::fits_into_line(name) {
            self.note(UNSUPPORTED_NAME, name);
            return false;
        }
        if client.fixed_client_id().is_some() {
            let note = "may now connect with any client ID instead of a single one";
            self.note(note, name);
        }
        let Some(hash) = client.hash() else {
            self.note("has no password; set one with `dunlin passwd`", name);
            return true;
        };
        if let Err(why) = PasswordHash::parse(&hash) {
            self.note(format!("cannot log in: {why}"), name);
            return true;
        }
        let line = format!("{name}:{hash}\n");
        if !PasswordFile::parse(Path::new(""), &line).users().eq([name]) {
            self.note(UNSUPPORTED_NAME, name);
            return false;
        }
        self.users.push_str(&line);
        true
    }
}

#[cfg(test)]
mod tests;

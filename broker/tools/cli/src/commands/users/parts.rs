//! Fetches a long list of users in parts, so that commands can write each part before they fetch the next.

use dunlin_catalog::edit::MAX_USERS_PER_IMPORT;
use serde_json::{Value, json};

use crate::error::Result;

/// Part of a list of users.
pub struct Part {
    /// Response with the fields `users` and `next`.
    pub answer: Value,
    /// Number of users in the earlier parts.
    earlier: usize,
    pub is_first: bool,
    pub is_last: bool,
}

impl Part {
    /// Returns the number of users in this part and the earlier ones.
    pub fn end(&self) -> usize {
        self.earlier + self.users().len()
    }

    /// Returns this part's piece of a JSON object with the users of all parts, and the other fields of the last.
    pub fn json(&self) -> String {
        let mut text = String::from(if self.is_first { r#"{"users":["# } else { "" });
        for (index, user) in (self.earlier..).zip(self.users()) {
            let separator = if index == 0 { "" } else { "," };
            text += &format!("{separator}{user}");
        }
        if self.is_last {
            text.push(']');
            let fields = self.answer.as_object().into_iter().flatten();
            for (name, value) in fields.filter(|(name, _)| name.as_str() != "users") {
                text += &format!(",{}:{value}", json!(name));
            }
            text += "}\n";
        }
        text
    }

    fn users(&self) -> &[Value] {
        let users = self.answer["users"].as_array();
        users.map(Vec::as_slice).unwrap_or_default()
    }
}

/// Passes the parts of a list to `write`, up to `limit` users. `fetch` gets the cursor and the maximum size of a part.
/// Returns the number of users.
///
/// # Errors
/// `fetch` or `write` has failed.
pub fn for_each_part(
    limit: usize,
    fetch: impl Fn(Option<&str>, usize) -> Result<Value>,
    mut write: impl FnMut(&Part) -> Result<()>,
) -> Result<usize> {
    let mut earlier = 0;
    let mut previous = Value::Null;
    loop {
        let size = (limit - earlier).min(MAX_USERS_PER_IMPORT);
        let mut part = Part {
            answer: fetch(previous["next"].as_str(), size)?,
            earlier,
            is_first: previous.is_null(),
            is_last: false,
        };
        // Reports the version of the first part, so that `--if-version` also detects changes made between two parts.
        if let Some(version) = previous.get("version") {
            part.answer["version"] = version.clone();
        }
        earlier = part.end();
        part.is_last = part.answer["next"].is_null() || earlier >= limit;
        write(&part)?;
        if part.is_last {
            return Ok(earlier);
        }
        previous = part.answer;
    }
}

/// Returns the text to write for one of several tables that continue each other. Only the first keeps its header.
pub fn table_piece(table: &str, is_first: bool) -> &str {
    match table.split_once('\n') {
        Some((_, rows)) if !is_first => rows,
        _ => table,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_form_one_json_object() {
        let fetch = |after: Option<&str>, _: usize| -> Result<Value> {
            Ok(match after {
                None => json!({ "users": [], "next": "a", "version": 1 }),
                Some("a") => json!({ "users": [1, 2], "next": "b", "version": 2 }),
                Some(_) => json!({ "users": [3], "version": 3 }),
            })
        };
        let mut text = String::new();
        let count = for_each_part(usize::MAX, fetch, |part| {
            text += &part.json();
            Ok(())
        });
        assert_eq!(count, Ok(3));
        assert_eq!(text, "{\"users\":[1,2,3],\"version\":1}\n");
    }
}

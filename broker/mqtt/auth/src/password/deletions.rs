//! Comments in a password file that count how often a user name was deleted.
//!
//! Without them, a user that is deleted and added again between two reloads would look like a changed password, and
//! would get the sessions of its predecessor. They have the form `name:value`, which `mosquitto_passwd` requires of all
//! lines.

use crate::UserGeneration;

const PREFIX: &str = "# deleted user ";

/// Parses a `# deleted user NAME:COUNT` comment of a password file. Returns the name, and the generation that the next
/// user with this name gets.
pub(super) fn parse(line: &str) -> Option<(&str, UserGeneration)> {
    let (user, count) = line.trim().strip_prefix(PREFIX)?.split_once(':')?;
    Some((user, UserGeneration::new(count.parse().ok()?)))
}

/// Returns the text of a password file in which the `# deleted user` comment for `user` is added, or its count is
/// incremented.
pub(super) fn with_user_deletion_recorded(text: &str, user: &str) -> String {
    let (mut new, mut generation) = (String::new(), UserGeneration::default());
    for line in text.lines() {
        match parse(line) {
            Some((name, earlier)) if name == user => generation = generation.max(earlier),
            _ => new.extend([line, "\n"]),
        }
    }
    format!("{new}{PREFIX}{user}:{}\n", generation.next().get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_one_comment() {
        let text = with_user_deletion_recorded(
            &with_user_deletion_recorded(&with_user_deletion_recorded("eve:x\n", "ada"), "bob"),
            "ada",
        );
        assert_eq!(text, "eve:x\n# deleted user bob:1\n# deleted user ada:2\n");
    }
}

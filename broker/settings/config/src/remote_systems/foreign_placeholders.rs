//! Warns about placeholders in the syntax of other products, such as `${payload.t}` from EMQX or `{{payload.t}}` from
//! Mustache. They are valid in a template, but put a dollar sign or braces into the result.

use crate::schema::checker::Checker;
use crate::schema::freeform::FreeformTable;
use crate::schema::setting::Setting;
use crate::schema::tree::Value;

/// Names with which template placeholders begin, in Dunlin or in other products such as EMQX.
const PLACEHOLDER_NAMES: [&str; 14] = [
    "topic",
    "payload",
    "sparkplug",
    "timestamp",
    "message_id",
    "client_id",
    "clientid",
    "username",
    "qos",
    "retain",
    "content_type",
    "response_topic",
    "correlation_data",
    "property",
];

/// Warns if a template has a placeholder in another product's syntax. The warning doesn't quote the template, because
/// it may contain secrets.
pub fn check_text(text: &str, key: &str, checker: &mut Checker<'_>) {
    if let Some(warning) = find(text) {
        checker.report_warning(key, &warning);
    }
}

/// Checks all texts in a table, because only a plugin knows which of its settings are templates.
pub fn check_table(table: &FreeformTable, key: &str, checker: &mut Checker<'_>) {
    if let Some(value) = table.value() {
        check_value(&value, key, checker);
    }
}

fn check_value(value: &Value, key: &str, checker: &mut Checker<'_>) {
    match value {
        Value::Text(text) | Value::Raw(text) => check_text(text, key, checker),
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                check_value(&item.value, &format!("{key}[{index}]"), checker);
            }
        }
        Value::Table(entries) => {
            for (name, entry) in entries {
                check_value(&entry.value, &format!("{key}.{name}"), checker);
            }
        }
        _ => {}
    }
}

/// Returns the warning for the first placeholder in another product's syntax, such as `${payload}`.
pub fn find(text: &str) -> Option<String> {
    text.match_indices('{').find_map(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + 1..]);
        let (inside, rest) = after.split_once('}')?;
        let name = inside.trim().split(['.', '[', '|', ' ']).next()?;
        let name = PLACEHOLDER_NAMES.iter().find(|known| **known == name)?;
        // Pairs of braces are literal, so `{{{topic}}` is a brace and a placeholder.
        let braces_before = before.len() - before.trim_end_matches('{').len();
        if braces_before % 2 == 1 && rest.starts_with('}') {
            Some(format!(
                "{{{{{name}}}}} is not a placeholder and gives the text \"{{{name}}}}}\"; write single braces without spaces"
            ))
        } else if before.ends_with('$') {
            Some(format!(
                "${{{name}}} puts a \"$\" before the value; placeholders have no \"$\", so remove it unless you want it"
            ))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_placeholders_of_other_products_are_reported() {
        for (text, expected) in [
            (r#"{"t": "${payload.t}"}"#, Some("${payload} puts")),
            (r#"{"t": "{{payload.t}}"}"#, Some("{{payload}} is not")),
            ("{{ clientid }}", Some("{{clientid}} is not")),
            (r#"{"a": {"t": {payload.t}}}"#, None),
            ("{{{topic}} {{topic} {{a}} ${HOME} $ {topic} {", None),
        ] {
            let warning = find(text);
            assert_eq!(warning.is_some(), expected.is_some(), "{text}");
            let (warning, start) = (warning.unwrap_or_default(), expected.unwrap_or_default());
            assert!(warning.starts_with(start), "{warning}");
        }
    }
}

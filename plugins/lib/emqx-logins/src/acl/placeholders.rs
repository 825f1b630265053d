//! Topics of rules: the prefix `eq `, and placeholders such as `${clientid}`.
//!
//! Client ID and user name become `%c` and `%u`. The broker knows their final values, and doesn't let them add levels
//! or wildcards.

use dunlin_sdk::{log, topic};

use crate::attributes::Attributes;

/// Limits for one topic filter. The broker would count an invalid filter as a fault of the plugin.
const MAX_FILTER_BYTES: usize = 16 << 10;
const MAX_LEVELS: usize = 128;

/// Values of a client for placeholders.
pub(crate) struct PlaceholderValues<'a> {
    pub(crate) has_username: bool,
    pub(crate) common_name: Option<&'a str>,
    pub(crate) attributes: &'a Attributes<'a>,
}

/// Topic of a rule, for one client.
pub(super) struct Topic {
    /// Valid topic filter, in which `%c` and `%u` are placeholders.
    pub(super) filter: String,
    /// Whether the rule only matches a subscription to exactly this filter, which has wildcards.
    pub(super) is_exact_subscription: bool,
}

/// Replacement of a placeholder.
enum Replacement<'a> {
    /// Placeholder of the broker.
    Name(&'static str),
    Value(&'a str),
    Dollar,
    Missing,
}

impl Topic {
    /// Parses the topic of a rule. Returns `None` if the rule `allows` access, and the client has no usable value for
    /// a placeholder.
    pub(super) fn parse(
        text: &str,
        allows: bool,
        values: &PlaceholderValues<'_>,
    ) -> Result<Option<Self>, String> {
        if let Some(filter) = text.strip_prefix("eq ") {
            check_filter(filter, 0)?;
            return Ok(Some(Topic {
                filter: filter.into(),
                is_exact_subscription: filter.contains(['+', '#']),
            }));
        }
        let mut filter = String::new();
        let mut name_count = 0;
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}').ok_or("`${` needs a `}`")?;
            // With an empty value, the wildcard would become a level of its own.
            if before.ends_with(['+', '#']) || after.starts_with(['+', '#']) {
                return Err("a wildcard must be a whole level: add a `/`".into());
            }
            filter.push_str(before);
            rest = after;
            let fits = if allows && filter.is_empty() {
                topic::is_first_level
            } else {
                topic::is_level
            };
            match values.replacement(name)? {
                Replacement::Name(placeholder) => {
                    filter.push_str(placeholder);
                    name_count += 1;
                }
                Replacement::Dollar => filter.push('$'),
                Replacement::Value(value) if fits(value) => filter.push_str(value),
                Replacement::Value(_) | Replacement::Missing => {
                    let problem = format!("`${{{name:.64}}}` has no value that is one topic level");
                    if !allows {
                        return Err(format!("{problem}: provide one, or remove the rule"));
                    }
                    log::debug(format!(
                        "ignoring the allowed topic \"{text:.100}\": {problem}"
                    ));
                    return Ok(None);
                }
            }
            // The check below reports the length.
            if filter.len() > MAX_FILTER_BYTES {
                break;
            }
        }
        filter.push_str(rest);
        check_filter(&filter, name_count)?;
        Ok(Some(Topic {
            filter,
            is_exact_subscription: false,
        }))
    }
}

impl PlaceholderValues<'_> {
    fn replacement(&self, name: &str) -> Result<Replacement<'_>, String> {
        let value = match (name, name.strip_prefix("client_attrs.")) {
            ("$", _) => return Ok(Replacement::Dollar),
            ("clientid", _) => return Ok(Replacement::Name("%c")),
            ("username", _) if self.has_username => return Ok(Replacement::Name("%u")),
            ("username", _) => None,
            ("cert_common_name", _) => self.common_name,
            (_, Some(attribute)) => self.attributes.get(attribute).map(String::as_str),
            (_, None) => {
                return Err(format!(
                    "`${{{name:.64}}}` is not supported: use clientid, username, cert_common_name or client_attrs.NAME"
                ));
            }
        };
        Ok(value.map_or(Replacement::Missing, Replacement::Value))
    }
}

/// Returns the number of the broker's placeholders in a filter or level.
pub(super) fn count_names(text: &str) -> usize {
    text.matches("%c").count() + text.matches("%u").count()
}

/// Checks a filter into which `name_count` placeholders of the broker were inserted.
fn check_filter(filter: &str, name_count: usize) -> Result<(), String> {
    if filter.len() > MAX_FILTER_BYTES || filter.split('/').count() > MAX_LEVELS {
        let kib = MAX_FILTER_BYTES >> 10;
        return Err(format!(
            "the topic has more than {kib} KiB or {MAX_LEVELS} levels: shorten it"
        ));
    }
    if !topic::is_filter(filter) {
        return Err("not a topic filter: wildcards must be whole levels, and `#` the last".into());
    }
    // Counts in the result, because a value and the text next to it can form a placeholder together.
    if count_names(filter) != name_count {
        let problem = "the topic or an inserted value contains `%c` or `%u`, which only Dunlin would replace: \
                       write `${clientid}` or `${username}`, or change the value";
        return Err(problem.into());
    }
    Ok(())
}

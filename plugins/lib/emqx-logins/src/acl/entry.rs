//! Parser for the two forms of `acl`.

use serde_json::{Map, Value};

use super::condition::Condition;
use super::placeholders::{PlaceholderValues, Topic};

/// Limits for the topics of an `acl`, and for the resulting rules. The broker accepts 1,024 rules from a plugin.
const MAX_RULES: usize = 1024;
const MAX_RULES_BYTES: usize = 256 << 10;

/// Conditions of EMQX that a grant can't express, besides the regular expressions, whose names end in `_re`. EMQX ignores
/// unknown fields, because services return columns such as `id`.
const UNSUPPORTED_CONDITIONS: [&str; 3] = ["ipaddr", "zone", "listener"];

/// One topic of a rule.
pub(super) struct Entry {
    /// Name of the rule in errors, such as "rule 3".
    pub(super) name: String,
    pub(super) effect: Effect,
    pub(super) topic: Topic,
}

/// Decision of a rule, and the requests to which it applies.
#[derive(Clone, Copy)]
pub(super) struct Effect {
    pub(super) allows: bool,
    pub(super) publish: Condition,
    pub(super) subscribe: Condition,
}

/// Parser state: the entries so far, and the values for their placeholders.
pub(super) struct Entries<'a> {
    entries: Vec<Entry>,
    values: &'a PlaceholderValues<'a>,
}

impl Entry {
    /// Creates the last entry of a list for `no_match = "allow"`.
    pub(super) fn allow_everything() -> Self {
        Entry {
            name: "`no_match`".into(),
            effect: Effect::allow(Condition::ALWAYS, Condition::ALWAYS),
            topic: Topic {
                filter: "#".into(),
                is_exact_subscription: false,
            },
        }
    }
}

impl<'a> Entries<'a> {
    /// Parses an ordered list of rules.
    pub(super) fn from_list(
        rules: &[Value],
        values: &'a PlaceholderValues<'a>,
    ) -> Result<Vec<Entry>, String> {
        let entries = Vec::new();
        let mut parser = Entries { entries, values };
        for (number, rule) in (1..).zip(rules) {
            let name = format!("rule {number}");
            let (effect, topics) = parse_rule(rule).map_err(|error| format!("{name}: {error}"))?;
            parser.add(&name, effect, topics)?;
        }
        Ok(parser.entries)
    }

    /// Parses an object with lists of allowed topics.
    pub(super) fn from_object(
        lists: &Map<String, Value>,
        values: &'a PlaceholderValues<'a>,
    ) -> Result<Vec<Entry>, String> {
        let entries = Vec::new();
        let mut parser = Entries { entries, values };
        for (key, topics) in lists {
            let name = format!("`{key:.64}`");
            let effect = match key.as_str() {
                "pub" => Effect::allow(Condition::ALWAYS, Condition::NEVER),
                "sub" => Effect::allow(Condition::NEVER, Condition::ALWAYS),
                "all" => Effect::allow(Condition::ALWAYS, Condition::ALWAYS),
                _ => return Err(format!("{name} is unknown: use `pub`, `sub` or `all`")),
            };
            let topics = topics.as_array();
            let topics = topics.ok_or_else(|| format!("{name} must be a list of topics"))?;
            parser.add(&name, effect, topics)?;
        }
        Ok(parser.entries)
    }

    fn add(&mut self, name: &str, effect: Effect, topics: &[Value]) -> Result<(), String> {
        for topic in topics {
            let text = topic.as_str();
            let text = text.ok_or_else(|| format!("{name}: a topic must be a string"))?;
            let name = format!("{name} (\"{text:.100}\")");
            let topic = Topic::parse(text, effect.allows, self.values);
            if let Some(topic) = topic.map_err(|error| format!("{name}: {error}"))? {
                self.entries.push(Entry {
                    name,
                    effect,
                    topic,
                });
                check_size(self.entries.iter().map(|entry| &entry.topic.filter))?;
            }
        }
        Ok(())
    }
}

impl Effect {
    fn allow(publish: Condition, subscribe: Condition) -> Self {
        Effect {
            allows: true,
            publish,
            subscribe,
        }
    }
}

/// Checks the number and the total length of topic filters.
pub(super) fn check_size<'f>(
    filters: impl ExactSizeIterator<Item = &'f String>,
) -> Result<(), String> {
    if filters.len() > MAX_RULES || filters.map(String::len).sum::<usize>() > MAX_RULES_BYTES {
        let kib = MAX_RULES_BYTES >> 10;
        return Err(format!(
            "results in more than {MAX_RULES} rules or {kib} KiB of them: use wildcards"
        ));
    }
    Ok(())
}

fn parse_rule(rule: &Value) -> Result<(Effect, &[Value]), String> {
    let fields = rule.as_object().ok_or("must be an object")?;
    let mut present = fields.iter().filter(|(_, value)| !value.is_null());
    let is_condition = |name: &str| UNSUPPORTED_CONDITIONS.contains(&name) || name.ends_with("_re");
    if let Some((name, _)) = present.find(|(name, _)| is_condition(name)) {
        return Err(format!(
            "the field `{name:.64}` is not supported: remove it, and send each client only its own rules"
        ));
    }
    let allows = match rule["permission"].as_str() {
        Some("allow") => true,
        Some("deny") => false,
        _ => return Err("`permission` must be allow or deny".into()),
    };
    let qos = Condition::from_qos(&rule["qos"])?;
    let qos_and_retain = || qos.with_retain(&rule["retain"]);
    let (publish, subscribe) = match rule["action"].as_str() {
        Some("publish" | "pub") => (qos_and_retain()?, Condition::NEVER),
        Some("subscribe" | "sub") => (Condition::NEVER, qos),
        Some("all") => (qos_and_retain()?, qos),
        _ => return Err("`action` must be publish, subscribe or all".into()),
    };
    let topics = match (&rule["topic"], &rule["topics"]) {
        (topic @ Value::String(_), Value::Null) => std::slice::from_ref(topic),
        (Value::Null, Value::Array(topics)) => topics.as_slice(),
        _ => return Err("set either `topic` to a string or `topics` to a list".into()),
    };
    let effect = Effect {
        allows,
        publish,
        subscribe,
    };
    Ok((effect, topics))
}

//! Keys of rules in a [`Trie`](super::trie::Trie). Rules with the same key match the same topics.

use super::kind::InvalidNames;
use super::rule::{Part, Rule};
use super::trie::{CLIENT_ID, END_OF_FILTER_TOKEN, MULTI_LEVEL, SINGLE_LEVEL, USERNAME};

/// Returns the trie key of a rule, for clients whose client ID and user name are valid topic levels.
pub(super) fn key(rule: &Rule) -> Vec<u8> {
    let mut key = Vec::new();
    for part in rule.parts() {
        match part {
            Part::Text(text) => key.extend_from_slice(text.as_bytes()),
            Part::ClientId => key.push(CLIENT_ID),
            Part::Username => key.push(USERNAME),
            Part::Mixed(level) => push_level_with_placeholders(&mut key, level.as_bytes()),
            Part::SingleLevel => key.push(SINGLE_LEVEL),
            Part::MultiLevel => {
                key.push(MULTI_LEVEL);
                return key;
            }
        }
        key.push(b'/');
    }
    key.push(END_OF_FILTER_TOKEN);
    key
}

/// Converts the trie key of a deny rule for a client whose `names` are not valid topic levels: each level with a
/// placeholder for such a name becomes `+`. Returns `None` if the rule has no such level, or needs a user name that the
/// client lacks.
pub(super) fn key_with_invalid_names_as_wildcards(
    key: &[u8],
    names: InvalidNames,
) -> Option<Vec<u8>> {
    let is_invalid = |level: &[u8]| {
        names.has_client_id() && level.contains(&CLIENT_ID)
            || names.has_username() && level.contains(&USERNAME)
    };
    if !is_invalid(key) || names == InvalidNames::AnonymousClientId && key.contains(&USERNAME) {
        return None;
    }
    let levels = key.split(|byte| *byte == b'/');
    let levels = levels.map(|it| if is_invalid(it) { &[SINGLE_LEVEL] } else { it });
    Some(levels.collect::<Vec<_>>().join(&b'/'))
}

fn push_level_with_placeholders(key: &mut Vec<u8>, mut level: &[u8]) {
    loop {
        let (token, rest) = match level {
            [b'%', b'c', rest @ ..] => (CLIENT_ID, rest),
            [b'%', b'u', rest @ ..] => (USERNAME, rest),
            [byte, rest @ ..] => (*byte, rest),
            [] => return,
        };
        key.push(token);
        level = rest;
    }
}
